//! Owns what no decision may ever be, whatever the roles conclude: the cheap ones of the invariants, looked at once more
//! before a decision is stored and acted upon. It must never decide anything, nor keep a state of its own.
//!
//! The simulator and the model checker judge the whole cluster from outside; this is what one member can see of it.

use super::{MemberView, Quorum};
use crate::events::{CandidacyKind, Decision, Term};
use crate::prelude::*;
use core::fmt::Arguments;

/// A decision that breaks an invariant: the code that made it is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant}: {how}")]
pub struct Forbidden {
    /// The invariant's name, as `docs/protocol.md` and the simulator have it.
    pub invariant: &'static str,
    pub how: String,
}

/// Looks at a decision with what the member knew before it.
///
/// # Errors
/// The invariant that it breaks. Nothing of its batch may be stored or done.
pub fn assert_allowed(view: &MemberView, decision: &Decision) -> Result<(), Forbidden> {
    match decision {
        Decision::VoteGranted { candidate, ask, .. } => {
            let (of, term) = ((*candidate, ask.process.nonce), ask.term);
            let Some(v) = view.voted.as_ref() else { return remembers(view, "a vote", term) };
            rule(
                term >= v.ask.term,
                "S3",
                format_args!("a vote in term {term} after one in term {}", v.ask.term),
            )?;
            let same = term > v.ask.term || (v.candidate, v.ask.process.nonce) == of;
            rule(same, "S4", format_args!("a second vote in term {term}"))?;
            // It is told again: nobody is bound anew.
            if v.ask == **ask { Ok(()) } else { remembers(view, "a vote", term) }
        }
        Decision::LeaseGranted { ask, .. } => remembers(view, "a lease", ask.term),
        Decision::LeaseReleased { term, .. } => {
            rule(term.0 > 0, "L8", format_args!("the release of a tenure that nobody can have had"))
        }
        Decision::ElectionWon { term, voters, kind, until, .. } => {
            let stands = !view.leases() || *until > view.now;
            rule(stands, "E8", format_args!("term {term} won with votes that are no lease any more"))?;
            let needed = Quorum::of(&view.settings).needed();
            let votes = view.settings.ids().filter(|m| view.settings.votes(*m) && voters.contains(m)).count();
            let before = view.voters_before();
            let before_voted = before.iter().filter(|m| voters.contains(m)).count();
            let enough = votes >= needed && (before.is_empty() || before_voted > before.len() / 2);
            rule(enough, "S7", format_args!("term {term} won with {votes} votes, {needed} are needed"))?;
            let may = *kind != CandidacyKind::Failover || view.paused.is_none();
            rule(may, "S9", format_args!("term {term} won within a pause"))
        }
        Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => {
            let leads = view.tenure == Some(*term) && view.lease_stands();
            rule(leads, "E11", format_args!("a promotion in term {term} without its lease"))
        }
        Decision::PrimaryAnnounced(a) => {
            let second = view.history.iter().any(|w| w.term == a.term && w.primary != view.me());
            rule(!second, "S1", format_args!("a second winner of term {}", a.term))
        }
        _ => Ok(()),
    }
}

fn remembers(view: &MemberView, what: &str, term: Term) -> Result<(), Forbidden> {
    rule(!view.forgetful, "S8", format_args!("{what} in term {term} by a log that may have forgotten"))
}

fn rule(holds: bool, invariant: &'static str, how: Arguments<'_>) -> Result<(), Forbidden> {
    if holds { Ok(()) } else { Err(Forbidden { invariant, how: how.to_string() }) }
}
