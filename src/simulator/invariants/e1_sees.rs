//! E1: a voter that can reach the primary does not vote for another member.

use super::{Fact, Invariant, REST};
use pgfo_events::{CandidacyKind, Decision};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // The failover candidacies, and the last vote of each member.
    let (mut candidacies, mut votes) = (BTreeSet::new(), BTreeMap::new());
    let says = "a member that does not consider the primary down votes for no other member";
    Invariant::new("E1", REST, says, move |_, fact| {
        let Fact::Decided { member, decision } = fact else { return Ok(()) };
        match decision {
            Decision::CandidacyOpened { term, kind: CandidacyKind::Failover, .. } => {
                candidacies.insert((*member, *term));
            }
            // A member that has lost its log may use a term again.
            Decision::CandidacyOpened { term, .. } => _ = candidacies.remove(&(*member, *term)),
            Decision::VoteGranted { candidate, ask, verdict, .. } => {
                // The same vote may be repeated after the winner is known.
                let repeated = votes.insert(*member, (*candidate, **ask)) == Some((*candidate, **ask));
                if !repeated && candidacies.contains(&(*candidate, ask.term)) && !verdict.is_down() {
                    let sees = format!("m{} considers the primary {verdict:?}", member.0);
                    return Err(format!("{sees}, but voted for m{} in term {}", candidate.0, ask.term));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
