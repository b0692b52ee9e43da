//! R1: a rejoin stops PostgreSQL, so none is ordered where the primary runs.

use super::{Fact, Invariant, REST, loses_log};
use crate::events::Decision;

pub(super) fn invariant() -> Invariant {
    Invariant::new("R1", REST, "no rejoin is ordered at a member that writes under a lease", |world, fact| {
        let Fact::Decided { member, decision: Decision::RejoinOrdered(wish) } = fact else { return Ok(()) };
        let node = world.node(*member);
        // A new log knows nothing of its win; the command asks the others.
        if node.writes(world.now()) && node.guard.armed().is_some() && !loses_log(world) {
            return Err(format!("m{} leads, and is to rejoin the primary of term {}", member.0, wish.term));
        }
        Ok(())
    })
}
