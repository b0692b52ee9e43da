//! S4: a member votes at most once per term, even across crashes and lost logs, as long as any log remembers a term.

use super::memory::Memory;
use super::{Fact, Invariant, REST};
use pgfo_events::Message;
use std::collections::BTreeMap;

pub(super) fn invariant() -> Invariant {
    let (mut votes, mut memory) = (BTreeMap::new(), Memory::default());
    let says = "a member votes at most once per term, even across crashes and lost event logs";
    Invariant::new("S4", REST, says, move |world, fact| {
        if memory.note(world, fact) {
            votes.clear();
        }
        let Fact::Sent { from, to, message: Message::VoteGranted(ask) } = fact else { return Ok(()) };
        let vote = (*to, ask.process.nonce);
        let first = *votes.entry((*from, ask.term)).or_insert(vote);
        if first == vote {
            return Ok(());
        }
        Err(format!("m{} voted twice in term {}: for candidacies {first:?} and {vote:?}", from.0, ask.term))
    })
}
