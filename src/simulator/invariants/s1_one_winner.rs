//! S1: at most one member wins the election of a term, as long as any log remembers a term.

use super::memory::Memory;
use super::{Fact, Invariant, REST, World};
use pgfo_events::{Decision, Event, MemberId, Record, Term};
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
            first if is_forgotten(world, term, first) => {
                winners.insert(term, member);
                Ok(())
            }
            first => Err(format!("term {term} was won by both m{} and m{}", first.0, member.0)),
        }
    })
}

/// Returns whether a winner and all of its voters have lost their records of its election. Only the operator can then register
/// enough logs for another election (E17).
fn is_forgotten(world: &World, term: Term, winner: MemberId) -> bool {
    let recalls = |record: &Record| match &record.event {
        Event::Decided(Decision::VoteGranted { candidate, ask, .. }) => {
            (ask.term, *candidate) == (term, winner)
        }
        Event::Decided(Decision::AnnouncementAdopted(known)) => (known.term, known.primary) == (term, winner),
        _ => false,
    };
    world.past.of(winner).log_lost_at.is_some()
        && !world.nodes.iter().any(|node| node.log.records.iter().any(recalls))
}
