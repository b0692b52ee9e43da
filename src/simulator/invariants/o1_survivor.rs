//! O1: a member continues alone only while it cannot reach a quorum.

use super::{Fact, Invariant, REST, loses_log};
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
            settings.votes(n.id) && n.daemon.is_some() && connected
        });
        let reached = reached.count();
        // Members with new logs do not form a quorum (M1).
        if reached >= Quorum::of(settings).needed() && !loses_log(world) {
            return Err(format!("m{} continues alone although it can reach {reached} voters", member.0));
        }
        Ok(())
    })
}
