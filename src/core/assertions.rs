//! Checks the cheap invariants once more before a decision is stored and acted on, regardless of what the roles concluded. This
//! module must not decide anything or keep state.
//!
//! The simulator and the model checker check the whole cluster from outside. This module checks the part that one member can
//! see.

use super::{MemberView, Quorum};
use core::fmt::Arguments;
use pgfo_events::prelude::*;
use pgfo_events::{CandidacyKind, Decision, SyncDecision, Term};

/// A decision or a state that breaks an invariant. It indicates a bug in the code that produced it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant}: {how}")]
pub struct Forbidden {
    /// The invariant's name, as used in `docs/protocol.md` and in the simulator.
    pub invariant: &'static str,
    pub how: String,
}

/// Checks a decision against the member's state before that decision.
///
/// # Errors
/// Returns the invariant that the decision breaks. No part of its batch may then be stored or performed.
pub fn assert_allowed(view: &MemberView, decision: &Decision) -> Result<(), Forbidden> {
    match decision {
        Decision::VoteGranted { candidate, ask, .. } => {
            let (of, term) = ((*candidate, ask.process.nonce), ask.term);
            let Some(v) = view.voting.voted.as_ref() else { return remembers(view, "a vote", term) };
            rule(
                term >= v.ask.term,
                "S3",
                format_args!("a vote in term {term} after a vote in term {}", v.ask.term),
            )?;
            let same = term > v.ask.term || (v.candidate, v.ask.process.nonce) == of;
            rule(same, "S4", format_args!("a second vote in term {term}"))?;
            // The same vote is only sent again, so it creates no new promise.
            if v.ask == **ask { Ok(()) } else { remembers(view, "a vote", term) }
        }
        Decision::LeaseGranted { ask, .. } => remembers(view, "a lease", ask.term),
        Decision::LeaseReleased { term, .. } => rule(
            term.0 > 0,
            "L8",
            format_args!("a lease release for term 0, in which no member can have been the primary"),
        ),
        Decision::ElectionWon { term, voters, kind, until, .. } => {
            let is_valid = !view.leases() || *until > view.now;
            rule(
                is_valid,
                "E8",
                format_args!("term {term} was won after the lease from its votes had expired"),
            )?;
            let needed = Quorum::of(&view.settings).needed();
            let votes = view.settings.ids().filter(|m| view.settings.votes(*m) && voters.contains(m)).count();
            let before = view.voters_before();
            let before_voted = before.iter().filter(|m| voters.contains(m)).count();
            let enough = votes >= needed && (before.is_empty() || before_voted > before.len() / 2);
            rule(
                enough,
                "S7",
                format_args!("term {term} was won with {votes} votes, but {needed} are needed"),
            )?;
            let may = *kind != CandidacyKind::Failover || view.pauses.paused.is_none();
            rule(may, "S9", format_args!("term {term} was won during a pause"))
        }
        Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => {
            let leads = view.leadership.tenure == Some(*term) && view.lease_is_valid();
            rule(leads, "E11", format_args!("a promotion in term {term} without a valid lease for that term"))
        }
        Decision::PrimaryAnnounced(a) => {
            let second = view.winners.history.iter().any(|w| w.term == a.term && w.primary != view.me());
            rule(!second, "S1", format_args!("a second winner of term {}", a.term))
        }
        Decision::QuorumCommit(SyncDecision::Proposed { state, .. }) => {
            let known = view.quorum_commit.state.as_ref();
            let is_new = known.is_none_or(|known| known.version != state.version || known == state);
            rule(is_new, "Q2", format_args!("two synchronous states have the same version"))
        }
        _ => Ok(()),
    }
}

/// S13: checks that the parts of a view agree with each other. The rules rely on that without checking it.
///
/// # Errors
/// Returns the first two parts that contradict each other.
pub fn assert_consistent(view: &MemberView) -> Result<(), Forbidden> {
    let (tenure, leased) = (view.leadership.tenure, view.leadership.lease.map(|lease| lease.term));
    rule(tenure == leased, "S13", format_args!("the tenure is {tenure:?}, but the lease is for {leased:?}"))?;
    let (frozen, highest) = (view.voting.freeze.as_ref().map(|freeze| freeze.term), view.voting.term_frozen);
    rule(
        frozen.is_none_or(|term| term <= highest),
        "S13",
        format_args!("a freeze promise is above term {highest}, which counts as the highest one"),
    )?;
    let is_ordered = view.winners.history.is_sorted_by(|earlier, later| earlier.term < later.term);
    rule(is_ordered, "S13", format_args!("the winners are not ordered by term"))?;
    rule(
        view.unannounced_count() == 0 || view.promotion_ordered().is_some(),
        "S13",
        format_args!("an unannounced promotion has no order"),
    )
}

fn remembers(view: &MemberView, what: &str, term: Term) -> Result<(), Forbidden> {
    rule(
        !view.membership.forgetful,
        "S8",
        format_args!(
            "{what} was granted in term {term} by a member whose event log may have been lost or rolled back"
        ),
    )
}

fn rule(holds: bool, invariant: &'static str, how: Arguments<'_>) -> Result<(), Forbidden> {
    if holds { Ok(()) } else { Err(Forbidden { invariant, how: how.to_string() }) }
}
