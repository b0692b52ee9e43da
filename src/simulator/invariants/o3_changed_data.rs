//! O3: after its pause, a member does not remain the primary with a history other than the one that it announced.

use super::{ALL, Fact, Fault, Invariant};
use crate::postgres::BranchId;
use pgfo_events::{Decision, Message, Term};
use std::collections::BTreeMap;

pub(super) fn invariant() -> Invariant {
    let mut announced: BTreeMap<Term, BranchId> = BTreeMap::new();
    let says =
        "after its pause, no member remains the primary with a history other than the one that it announced";
    Invariant::new("O3", ALL, says, move |world, fact| {
        match fact {
            Fact::Decided { member, decision: Decision::PrimaryAnnounced(a) } => {
                announced.extend(world.node(*member).postgres.as_ref().map(|p| (a.term, p.branch)));
            }
            Fact::Sent { from, message: Message::RenewalRequested(ask), .. } => {
                let node = world.node(*from);
                let writes = node.postgres.as_ref().filter(|p| p.lives() && !p.in_recovery);
                let changed = writes.zip(announced.get(&ask.term)).is_some_and(|(p, was)| p.branch != *was);
                // Only a manual promotion changes a simulated history without an election.
                let by_hand =
                    || world.scenario.faults.iter().any(|f| matches!(f.fault, Fault::ManualPromotion { .. }));
                if changed && by_hand() && node.view().is_some_and(|view| view.pauses.paused.is_none()) {
                    return Err(format!(
                        "m{} is the primary of term {} with a history that it did not announce",
                        from.0, ask.term
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
