//! S7: no member is promoted without the votes of a quorum of registered voters.

use super::{Fact, Invariant, REST};
use crate::core::Quorum;
use crate::events::{Decision, MemberId, Message, Term};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // The members that voted, by term and candidate.
    let mut votes: BTreeMap<(Term, MemberId), BTreeSet<MemberId>> = BTreeMap::new();
    let says = "no member is promoted without the votes of a quorum of registered voters";
    Invariant::new("S7", REST, says, move |world, fact| {
        match fact {
            Fact::Sent { from, to, message: Message::VoteGranted(ask) } => {
                votes.entry((ask.term, *to)).or_default().insert(*from);
            }
            Fact::Decided { member, decision: Decision::VoteGranted { candidate, ask, .. } }
                if candidate == member =>
            {
                votes.entry((ask.term, *member)).or_default().insert(*member);
            }
            Fact::PromotionSent { member, term } => {
                let node = world.node(*member);
                let voters = votes.get(&(*term, *member)).into_iter().flatten();
                let count = voters.clone().filter(|m| node.settings.votes(**m)).count();
                // M6: during a change of voters, the previous voters count as well.
                let before = node.view().map_or(&[][..], |l| l.listed_before());
                let of_before = voters.filter(|m| before.contains(m)).count();
                let too_few = !before.is_empty() && of_before <= before.len() / 2;
                if count < Quorum::of(&node.settings).needed() || too_few {
                    return Err(format!(
                        "m{} started a promotion in term {term} with only {count} votes",
                        member.0
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
