//! S7: no member is promoted without the votes of a quorum of registered voters.

use super::{Fact, Invariant, REST, World};
use pgfo_core::Quorum;
use pgfo_events::{Decision, MemberId, Message, Term};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // The members that voted, by term and candidate.
    let mut votes: BTreeMap<(Term, MemberId), BTreeSet<MemberId>> = BTreeMap::new();
    let mut elected = BTreeSet::new();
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
            // M6: the voters may change between the election and the promotion.
            Fact::Decided { member, decision: Decision::ElectionWon { term, .. } }
                if is_quorum(world, *member, votes.get(&(*term, *member))) =>
            {
                elected.insert((*term, *member));
            }
            Fact::PromotionSent { member, term } if !elected.contains(&(*term, *member)) => {
                let voters = votes.get(&(*term, *member));
                if !is_quorum(world, *member, voters) {
                    let count = voters.map_or(0, BTreeSet::len);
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

/// Returns whether `voters` form a quorum under a candidate's current member list.
fn is_quorum(world: &World, candidate: MemberId, voters: Option<&BTreeSet<MemberId>>) -> bool {
    let (node, voters) = (world.node(candidate), voters.into_iter().flatten());
    let count = voters.clone().filter(|m| node.settings.votes(**m)).count();
    // M6: during a change of voters, the previous voters count as well.
    let before = node.view().map_or(&[][..], |l| l.listed_before());
    let of_before = voters.filter(|m| before.contains(m)).count();
    count >= Quorum::of(&node.settings).needed() && (before.is_empty() || of_before > before.len() / 2)
}
