//! L14: a suspended primary is resumed only after a blocking set has granted requests that it sent during the suspension.

use super::{Fact, Hearing, Invariant};
use pgfo_events::{Decision, MemberId, Message};

pub(super) fn invariant() -> Invariant {
    let mut grants = std::collections::BTreeMap::new();
    let says = "a suspended primary is resumed only under grants that it requested during the suspension";
    Invariant::new("L14", &[Hearing::Grant, Hearing::Rest], says, move |world, fact| {
        match fact {
            Fact::Sent { from, to, message: Message::LeaseGranted(ask) } => {
                let newest = grants.entry((*to, ask.process.nonce, *from)).or_insert(ask.sent_at);
                *newest = ask.sent_at.max(*newest);
            }
            Fact::Decided { member, decision: Decision::ResumptionOrdered { since, .. } } => {
                let Some(view) = world.node(*member).view() else { return Ok(()) };
                let has_granted = |voter: MemberId| {
                    voter == *member || grants.get(&(*member, view.process.nonce, voter)) >= Some(since)
                };
                if !view.is_blocking(has_granted) {
                    return Err(format!("m{} ordered its resumption without enough new grants", member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
