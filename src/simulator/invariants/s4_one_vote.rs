//! S4: a member votes at most once per term, even across crashes and lost logs, as long as any log remembers a term.

use super::memory::Memory;
use super::{Fact, Invariant, REST};
use pgfo_events::{Decision, Event, LeaseAsk, Message, Record};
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
        // No rule can honor a vote after the candidate and all of its voters have lost their records of it.
        let is_first = |earlier: &LeaseAsk| earlier.term == ask.term && earlier.process.nonce == first.1;
        let records_first = |record: &Record| match &record.event {
            Event::Decided(Decision::VoteRequested(earlier)) => is_first(&earlier.ask),
            Event::Decided(Decision::VoteGranted { ask: earlier, .. }) => is_first(earlier),
            _ => false,
        };
        if !world.nodes.iter().any(|node| node.log.records.iter().any(records_first)) {
            votes.insert((*from, ask.term), vote);
            return Ok(());
        }
        Err(format!("m{} voted twice in term {}: for candidacies {first:?} and {vote:?}", from.0, ask.term))
    })
}
