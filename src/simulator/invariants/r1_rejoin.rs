//! R1: a rejoin stops PostgreSQL, so no rejoin is ordered on the primary.

use super::{Fact, Invariant, REST};
use pgfo_events::Decision;

pub(super) fn invariant() -> Invariant {
    Invariant::new(
        "R1",
        REST,
        "no rejoin is ordered on a member that accepts writes under a lease",
        |world, fact| {
            let (member, term) = match fact {
                Fact::Decided { member, decision: Decision::RejoinOrdered(request) } => {
                    (member, request.term)
                }
                Fact::Decided { member, decision: Decision::AutomaticRejoinOrdered { term, .. } } => {
                    (member, *term)
                }
                _ => return Ok(()),
            };
            let (node, past) = (world.node(*member), world.past.of(*member));
            // A member with a new log does not know that it has won. The command asks the other members.
            if node.writes(world.now()) && node.guard.armed().is_some() && past.log_lost_at <= past.won_at {
                return Err(format!(
                    "m{} is the primary, but was ordered to rejoin the primary of term {}",
                    member.0, term
                ));
            }
            Ok(())
        },
    )
}
