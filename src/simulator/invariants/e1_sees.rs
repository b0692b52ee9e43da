//! E1: visibility is a veto of the voter who sees.

use super::{Fact, Invariant, REST};
use crate::events::{CandidacyKind, Decision};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // The failover candidacies, and the last vote of each member.
    let (mut candidacies, mut votes) = (BTreeSet::new(), BTreeMap::new());
    let says = "who does not hold the primary down votes for no other";
    Invariant::new("E1", REST, says, move |_, fact| {
        let Fact::Decided { member, decision } = fact else { return Ok(()) };
        match decision {
            Decision::CandidacyOpened { term, kind: CandidacyKind::Failover, .. } => {
                candidacies.insert((*member, *term));
            }
            Decision::VoteGranted { candidate, ask, verdict, .. } => {
                // The same vote may be repeated when the winner is known already.
                let repeated = votes.insert(*member, (*candidate, **ask)) == Some((*candidate, **ask));
                if !repeated && candidacies.contains(&(*candidate, ask.term)) && !verdict.is_down() {
                    let sees = format!("m{} holds the primary {verdict:?}", member.0);
                    return Err(format!("{sees}, and votes for m{} in term {}", candidate.0, ask.term));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
