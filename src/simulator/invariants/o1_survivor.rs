//! O1: a member continues alone only while it cannot reach a quorum.

use super::{Fact, Invariant, REST};
use pgfo_core::Quorum;
use pgfo_events::Decision;

pub(super) fn invariant() -> Invariant {
    Invariant::new("O1", REST, "no member continues alone while it can reach a quorum", |world, fact| {
        let Fact::Decided { member, decision: Decision::OthersDeclaredGone { .. } } = fact else {
            return Ok(());
        };
        let settings = &world.node(*member).settings;
        let reached = world.nodes.iter().filter(|n| {
            let connected = n.id == *member || world.network.both_ways(n.id, *member);
            // Members with new logs do not form a quorum (M1).
            let is_registered = |log| world.past.of(n.id).log_lost_at.is_none() || n.is_on_roster(log);
            settings.votes(n.id) && n.view().is_some_and(is_registered) && connected
        });
        let reached = reached.count();
        if reached >= Quorum::of(settings).needed() {
            return Err(format!("m{} continues alone although it can reach {reached} voters", member.0));
        }
        Ok(())
    })
}
