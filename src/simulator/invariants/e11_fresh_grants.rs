//! E11: a promotion is ordered only under fresh grants for its own term. The process that orders it must have requested the
//! grants, and they must be valid when it wins. This includes E6: a candidacy ends with its process.

use super::{Fact, GRANTS, Invariant};
use pgfo_core::Quorum;
use pgfo_events::{Decision, MemberId, Message, Term};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // The members that granted, by holder, term and requesting process.
    let mut grants: BTreeMap<(MemberId, Term, u64), BTreeSet<MemberId>> = BTreeMap::new();
    let says = "a promotion is ordered only under valid grants that the same process requested";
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
                    let promotes = format!("m{} started a promotion in term {term}", member.0);
                    return Err(format!(
                        "{promotes} with {count} grants that its process requested, but needs {needed}"
                    ));
                }
            }
            Fact::Decided { member, decision: Decision::ElectionWon { term, until, .. } }
                if world.node(*member).view().is_some_and(|view| view.now >= *until) =>
            {
                return Err(format!(
                    "m{} won term {term} after the lease from its votes had expired",
                    member.0
                ));
            }
            _ => {}
        }
        Ok(())
    })
}
