//! S1: at most one member wins the election of a term, as long as any log remembers a term.

use super::memory::Memory;
use super::{Fact, Invariant, REST};
use pgfo_events::Decision;
use std::collections::BTreeMap;

pub(super) fn invariant() -> Invariant {
    let (mut winners, mut memory) = (BTreeMap::new(), Memory::default());
    Invariant::new("S1", REST, "at most one member wins the election of a term", move |world, fact| {
        if memory.note(world, fact) {
            winners.clear();
        }
        let (term, member) = match fact {
            Fact::Decided { member, decision: Decision::ElectionWon { term, .. } } => (*term, *member),
            Fact::Decided { member, decision: Decision::PrimaryAnnounced(a) } => (a.term, *member),
            _ => return Ok(()),
        };
        match *winners.entry(term).or_insert(member) {
            first if first == member => Ok(()),
            first => Err(format!("term {term} was won by both m{} and m{}", first.0, member.0)),
        }
    })
}
