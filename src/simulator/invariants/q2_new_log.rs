//! Q2: a log that replaces a lost one is registered only after it has flushed a synchronous state. The lost log may have been the
//! only one in a later quorum that knew the state in force.

use super::ledger::has_sync_state;
use super::{Fact, Invariant, REST};
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    // The members that lost their log while quorum commit was on.
    let mut lost = BTreeSet::new();
    let says = "with quorum commit, a new log is registered only after it has flushed a synchronous state";
    Invariant::new("Q2", REST, says, move |world, fact| {
        let is_on = |member| world.node(member).view().is_some_and(|view| view.sync_state().is_some());
        match fact {
            Fact::LogLost { member, .. } if world.scenario.ids().any(is_on) => {
                lost.insert(*member);
            }
            Fact::Decided { member, decision } => {
                let Some(roster) = decision.committed_roster() else { return Ok(()) };
                for (node, registered) in world.nodes.iter().zip(&roster.incarnations) {
                    let is_new = *registered == Some(node.log.incarnation) && lost.remove(&node.id);
                    let flushed = &node.log.records[..node.log.flushed];
                    let is_override = world.past.of(*member).is_named(world.now()) || roster.number == 1;
                    if is_new && is_on(*member) && !is_override && !has_sync_state(flushed) {
                        return Err(format!("m{} registered the log of m{}", member.0, node.id.0));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    })
}
