//! O3: a primary does not lead beyond its pause with another history than the one that it announced.

use super::{ALL, Fact, Fault, Invariant};
use crate::events::{Decision, Message, Term};
use crate::simulator::postgres::BranchId;
use std::collections::BTreeMap;

pub(super) fn invariant() -> Invariant {
    let mut announced: BTreeMap<Term, BranchId> = BTreeMap::new();
    let says = "no primary leads beyond its pause with another history than it announced";
    Invariant::new("O3", ALL, says, move |world, fact| {
        match fact {
            Fact::Decided { member, decision: Decision::PrimaryAnnounced(a) } => {
                announced.extend(world.node(*member).postgres.as_ref().map(|p| (a.term, p.branch)));
            }
            Fact::Sent { from, message: Message::RenewalRequested(ask), .. } => {
                let node = world.node(*from);
                let writes = node.postgres.as_ref().filter(|p| p.lives() && !p.in_recovery);
                let changed = writes.zip(announced.get(&ask.term)).is_some_and(|(p, was)| p.branch != *was);
                // Only a promotion by hand changes a simulated history without an election.
                let by_hand =
                    || world.scenario.faults.iter().any(|f| matches!(f.fault, Fault::ManualPromotion { .. }));
                if changed && by_hand() && node.view().is_some_and(|view| view.paused.is_none()) {
                    return Err(format!("m{} leads term {} with another history", from.0, ask.term));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
