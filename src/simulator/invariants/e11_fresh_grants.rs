//! E11: a promotion is ordered only under fresh grants of its own term, asked by the very process that
//! orders it, and that stand when it wins; with E6: a candidacy dies with its process.

use super::{Fact, GRANTS, Invariant};
use crate::core::Quorum;
use crate::events::{Decision, MemberId, Message, Term};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // Who granted what, by holder, term and the process that asked.
    let mut grants: BTreeMap<(MemberId, Term, u64), BTreeSet<MemberId>> = BTreeMap::new();
    let says = "a promotion is ordered only under grants that the same process asked for, and that stand";
    Invariant::new("E11", GRANTS, says, move |world, fact| {
        match fact {
            Fact::Sent { from, to, message: Message::LeaseGranted(ask) | Message::VoteGranted(ask) } => {
                grants.entry((*to, ask.term, ask.process.nonce)).or_default().insert(*from);
            }
            Fact::PromotionSent { member, term } => {
                let node = world.node(*member);
                let Some(daemon) = node.daemon.as_ref() else { return Ok(()) };
                let granted = grants.get(&(*member, *term, daemon.process.nonce)).into_iter().flatten();
                let count = granted.chain([member]).filter(|m| node.settings.votes(**m)).count();
                let needed = Quorum::of(&node.settings).blocking();
                if count < needed {
                    let promotes = format!("m{} promotes in term {term}", member.0);
                    return Err(format!(
                        "{promotes} under {count} grants of its own asking; {needed} are needed"
                    ));
                }
            }
            Fact::Decided { member, decision: Decision::ElectionWon { term, until, .. } }
                if world.node(*member).view().is_some_and(|l| l.now >= *until) =>
            {
                return Err(format!("m{} won term {term} when its votes were no lease any more", member.0));
            }
            _ => {}
        }
        Ok(())
    })
}
