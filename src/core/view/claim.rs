//! E18: received WAL is only a claim until it has been replayed. This module tracks the position with which this member asked for
//! votes, how far its replay is known to have come, and damage in its WAL.

use super::MemberView;
use crate::{Plant, Transition, planted};
use pgfo_events::{
    CandidacyKind, Decision, Event, FollowOutcome, FreezeOutcome, Lsn, Observation, Position, ProbeReport,
    PromotionOutcome, ReplayOutcome, Term,
};
use serde::{Deserialize, Serialize};

/// What the local standby claims to have, and what its replay has shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// The term and the position of the last vote request, until that candidacy or its promotion ends.
    asked: Option<(Term, Lsn)>,
    order: ReplayOrder,
    /// A position that the running postmaster was seen to reach by a freeze or an ordered replay.
    replayed: Option<Lsn>,
    /// The position at which replay has stopped.
    damaged_at: Option<Lsn>,
    /// The end of the damaged WAL. It is kept until replay has reached it, because PostgreSQL forgets it in a restart.
    damaged_until: Option<Position>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum ReplayOrder {
    #[default]
    None,
    Running,
    Ended,
}

impl Claim {
    fn see_replayed(&mut self, replayed: Option<Lsn>) {
        self.damaged_at.take_if(|at| replayed > Some(*at));
        self.damaged_until.take_if(|end| replayed >= Some(end.lsn));
    }
}

impl MemberView {
    /// Returns the position that the winner of this term still has to reach before it may be promoted.
    pub(crate) fn unreplayed_claim(&self, term: Term) -> Option<Lsn> {
        let (claimed, answer) = self.claimed_in(term).zip(self.answer())?;
        let is_pending = answer.in_recovery && !self.may_have_promoted_in(term);
        (is_pending && self.data.claim.replayed.max(answer.replayed) < Some(claimed)).then_some(claimed)
    }

    /// Returns whether a promotion forked before the position with which its term was won. The position 0 is an unknown fork.
    pub(crate) fn forked_short(&self, term: Term, fork: Lsn) -> bool {
        fork > Lsn(0) && self.claimed_in(term).is_some_and(|claimed| fork < claimed)
    }

    pub(crate) fn claimed_in(&self, term: Term) -> Option<Lsn> {
        let (asked_in, lsn) = self.data.claim.asked?;
        // This check would also hide the other two bugs.
        let is_disabled =
            [Plant::ReceivedCountsAsReplayed, Plant::PromotesRestartedWinner, Plant::TornRecordCounts]
                .into_iter()
                .any(planted);
        (asked_in == term && !is_disabled).then_some(lsn)
    }

    /// Returns whether this winner has had to wait for its replay.
    pub fn has_ordered_replay(&self) -> bool {
        self.data.claim.order != ReplayOrder::None
    }

    pub(crate) fn awaits_replay(&self) -> bool {
        self.data.claim.order == ReplayOrder::Running
    }

    /// Returns how much of the local WAL up to `end` is not known to be damaged.
    pub(crate) fn intact_until(&self, end: Lsn) -> Lsn {
        self.data.claim.damaged_at.map_or(end, |at| at.min(end))
    }

    /// Returns the end of the local WAL, if replay has stopped before it. The standby may have confirmed commits up to there.
    pub fn damaged_until(&self) -> Option<Position> {
        let Claim { damaged_at, damaged_until, .. } = self.data.claim;
        damaged_until.filter(|end| !damaged_at.is_some_and(|at| self.is_torn_end(at, *end)))
    }

    /// Returns whether a fetch up to this position only replaces local WAL that cannot be replayed.
    pub(super) fn is_repair(&self, until: Lsn) -> bool {
        self.data.claim.damaged_until.is_some_and(|end| until <= end.lsn)
    }

    /// Folds a record that the rest of the view has folded already.
    pub(super) fn fold_claim(&mut self, event: &Event) {
        match event {
            Event::Observed(observation) => self.observe_claim(observation),
            Event::Decided(Decision::VoteRequested(ask)) => {
                // The operator may have chosen an earlier point for a new history. An unannounced promotion has forked already.
                let is_checked = ask.kind != CandidacyKind::NewHistory
                    && !self.is_writable()
                    && !self.diverged()
                    && !self.settings.is_shadow();
                let asked = ask.position.map(|at| (ask.ask.term, at.lsn));
                self.data.claim.asked = if is_checked { asked } else { None };
            }
            Event::Decided(Decision::ReplayOrdered { .. }) => self.data.claim.order = ReplayOrder::Running,
            Event::Decided(Decision::LeaseReleased { term, .. } | Decision::CandidacyClosed { term, .. }) => {
                if self.data.claim.asked.take_if(|(asked_in, _)| asked_in == term).is_some() {
                    self.data.claim.order = ReplayOrder::None;
                }
            }
            Event::Decided(Decision::FreezePromised { .. } | Decision::FollowOrdered { .. }) => {
                self.data.claim.replayed = None
            }
            Event::Decided(Decision::PrimaryAnnounced(_)) => self.data.claim = Claim::default(),
            Event::Decided(Decision::LineageConfirmed(lineage)) => {
                if self.data.claim.damaged_until.is_none_or(|end| end.lineage != *lineage) {
                    (self.data.claim.damaged_at, self.data.claim.damaged_until) = (None, None);
                }
            }
            Event::Decided(_) => {}
        }
    }

    fn observe_claim(&mut self, observation: &Observation) {
        let (me, claim) = (self.me(), &mut self.data.claim);
        match observation {
            Observation::ProcessStarted(_) => (claim.replayed, claim.order) = (None, ReplayOrder::None),
            Observation::PostmasterSeen { .. } | Observation::PostmasterGone { .. } => claim.replayed = None,
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(answer), .. }
                if *target == me =>
            {
                claim.see_replayed(answer.replayed);
            }
            // Streamed WAL may not have been replayed yet, so only the next replay shows whether the damage is repaired.
            Observation::CatchUpCompleted { outcome: FollowOutcome::Streaming { .. }, .. } => {
                claim.damaged_at = None
            }
            Observation::FreezeCompleted { term, outcome } => {
                claim.replayed =
                    outcome.frozen().filter(|frozen| frozen.settled).and_then(|frozen| frozen.lsn);
                claim.see_replayed(claim.replayed);
                if let FreezeOutcome::Damaged { replayed, end, .. } = *outcome {
                    claim.damaged_at = Some(replayed);
                    let end = self.frozen_position(*term).map(|at| Position { lsn: end, ..at });
                    self.data.claim.damaged_until = self.data.claim.damaged_until.max(end);
                }
            }
            Observation::ReplayCompleted { term, outcome } => {
                let Some((_, claimed)) = claim.asked.filter(|(asked_in, _)| asked_in == term) else { return };
                claim.order = ReplayOrder::Ended;
                match outcome {
                    ReplayOutcome::Reached => claim.replayed = Some(claimed),
                    ReplayOutcome::Stopped { at } => claim.damaged_at = Some(*at),
                    ReplayOutcome::Unknown { .. } => {}
                }
            }
            Observation::PromotionCompleted {
                term,
                outcome: PromotionOutcome::Promoted { switched_at, .. },
                ..
            } if self.forked_short(*term, *switched_at) => self.data.state.apply(Transition::ForkedShort),
            _ => {}
        }
    }
}
