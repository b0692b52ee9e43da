//! Running for election: when a candidacy is opened, what advances it, and what ends it (E1, E2, E5 to E10).

use super::candidate::Phase;
use super::{Promoter, decided, guard_said};
use crate::{BootNanos, Plant, Vote, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Deadline, Decision, Event, GuardReport, MemberId, Message, NoElection, Observation,
    Refusal, SyncMessage, Term, Unelectable, Verdict,
};

impl Promoter {
    pub(super) fn decide_election(&self, observation: &Observation, out: &mut Vec<Event>) {
        if let Some(GuardReport::Armed { .. }) = guard_said(observation) {
            self.go_on_promoting(out);
        }
        match observation {
            Observation::HeartbeatDue { .. } => {
                self.give_up_unguarded(out);
                self.go_on_as_before(out);
                self.adopt_first(out);
                self.open(out);
                self.run_in_higher_term(out);
            }
            Observation::DeadlinePassed(Deadline::ElectionDue) => self.open(out),
            Observation::DeadlinePassed(Deadline::PreVoteEnds) if !self.is_pre_vote_timer_early() => {
                self.plan_when_answered(out)
            }
            Observation::DeadlinePassed(Deadline::CandidacyDue) => self.run_for_election(out),
            Observation::DeadlinePassed(Deadline::FreezeEnds) if self.has_waited_for_freezes() => {
                self.ask_for_votes(out);
            }
            Observation::DeadlinePassed(Deadline::CandidacyEnds) => self.end_candidacy(out),
            Observation::FreezeCompleted { .. } => self.ask_for_votes(out),
            Observation::CatchUpCompleted { .. } => self.open(out),
            Observation::ProbeCompleted { target, .. } if *target == self.view.me() => {
                if self.view.has_ordered_replay() {
                    self.promote_if_due(out)
                } else {
                    self.go_on_promoting(out)
                }
            }
            Observation::ReplayCompleted { term, outcome } => self.after_replay(*term, outcome, out),
            Observation::SalvageReported { .. } => self.promote_if_due(out),
            Observation::PromotionCompleted { term, outcome, .. } => self.announce(*term, outcome, out),
            Observation::GuardReported(GuardReport::Refused { term }) => self.guard_refused(*term, out),
            Observation::SettingsChanged { .. } => {
                self.abandon_if_forbidden(out);
            }
            Observation::PeerDisconnected { .. } => {
                self.plan_when_answered(out);
                self.ask_for_votes(out);
            }
            Observation::MessageReceived { message, .. } => match message {
                Message::PreVoteAnswered(_) => self.plan_when_answered(out),
                Message::FreezeReported { .. }
                | Message::QuorumCommit(SyncMessage::PositionReported { .. }) => self.ask_for_votes(out),
                Message::FreezeRefused { .. } => {
                    self.ask_for_votes(out);
                    self.lose(out);
                }
                Message::VoteGranted(_) => self.win(out),
                Message::VoteRefused(..) => self.lose(out),
                Message::CandidacyYielded { .. } | Message::ConfirmedDown { .. } => self.open(out),
                Message::LeaseReleased { .. } | Message::CandidacyEnded { .. } => self.replan(out),
                _ => {}
            },
            _ => {}
        }
    }

    pub(super) fn answer_election(&self, decision: &Decision, out: &mut Vec<Event>) {
        let me = self.view.me();
        match decision {
            Decision::VerdictChanged { to, .. } if to.is_down() => self.open(out),
            Decision::VerdictChanged { to, .. } => self.abandon_if_back(*to, out),
            Decision::CandidacyOpened { term, kind, .. } if *kind != CandidacyKind::Failover => {
                self.ask_as_primary(*term, *kind, out);
            }
            Decision::FreezeRefused { to, .. } if *to == me => self.ask_for_votes(out),
            Decision::ElectionAbandoned { term: Some(term), .. }
            | Decision::CandidacyYielded { term, .. }
            | Decision::CatchUpOrdered { term, .. } => self.close_candidacy(*term, out),
            Decision::AnnouncementAdopted(_)
            | Decision::LeaseReleased { .. }
            | Decision::FreezePromised { .. } => self.close_superseded(out),
            Decision::VoteGranted { candidate, .. } if *candidate == me => self.win(out),
            Decision::VoteRefused { candidate, .. } if *candidate == me => self.lose(out),
            Decision::ElectionWon { term, .. } => self.answer_win(*term, out),
            // E11: after a restart, a promotion continues only with fresh grants for its own term.
            Decision::LeaseExtended { .. } => self.go_on_promoting(out),
            _ => {}
        }
    }

    pub(super) fn open_candidacy(&self, term: Term, kind: CandidacyKind, out: &mut Vec<Event>) {
        if self.view.is_overruled() {
            return self.abandon(None, NoElection::NotElectable(Unelectable::AdoptionUnderWay), out);
        }
        let roster_number = self.view.membership.roster.number;
        out.push(decided(Decision::CandidacyOpened { term, kind, roster_number }));
    }

    pub(super) fn abandon(&self, term: Option<Term>, why: NoElection, out: &mut Vec<Event>) {
        out.push(decided(Decision::ElectionAbandoned { term, why }));
    }

    /// Returns this member's vote for another candidate in `term` or a later term.
    pub(super) fn vote_for_another(&self, term: Term) -> Option<Vote> {
        self.view.voting.voted.filter(|v| v.candidate != self.view.me() && v.ask.term >= term)
    }

    /// Abandons the candidacy because a member, possibly this one, blocks it before any vote was requested.
    pub(super) fn abandon_refused(&self, term: Term, by: MemberId, why: Refusal, out: &mut Vec<Event>) {
        let needed = self.view.quorum().needed_u8();
        let refused = vec![(by, why)];
        self.abandon(Some(term), NoElection::TooFewVotes { granted: vec![], refused, needed }, out);
    }

    /// L8, for a candidacy: notifies the voters, so that they need not wait for the promises that came with their votes to
    /// expire. This is skipped while the member holds a lease, because the lease's grants are the same voters' promises (E9).
    fn close_candidacy(&self, term: Term, out: &mut Vec<Event>) {
        if self.view.leadership.tenure.is_none() || planted(Plant::ClosedUnderItsLease) {
            let nonce = self.view.process.nonce;
            out.push(decided(Decision::CandidacyClosed { term, nonce }));
        }
    }

    /// L8: closes a candidacy that was ended by another member's win, by a freeze for another candidate's higher term (which
    /// only happens to a non-voter), or by the end of the tenure that sought re-election. Otherwise its voters would keep
    /// refusing other requests, including the winner's lease.
    fn close_superseded(&self, out: &mut Vec<Event>) {
        let over = |asked: &Term| {
            self.candidate.open_candidacy_term() != Some(*asked) && !planted(Plant::SupersededUntold)
        };
        if let Some(term) = self.candidate.asked_in.filter(over) {
            self.close_candidacy(term, out);
        }
    }

    fn under_way(&self) -> Option<Option<Term>> {
        match &self.candidate.phase {
            Phase::Asking { .. } | Phase::Planned { .. } => Some(None),
            _ => self.candidate.open_candidacy_term().map(Some),
        }
    }

    fn abandon_if_back(&self, verdict: Verdict, out: &mut Vec<Event>) {
        let kind_needs_down = !matches!(&self.candidate.phase, Phase::AwaitingVotes { kind, .. } if *kind != CandidacyKind::Failover);
        if let (Some(term), true) = (self.under_way(), kind_needs_down) {
            self.abandon(term, NoElection::PrimaryBack(verdict), out);
        }
    }

    /// S9: abandons a failover if the operator has forbidden it or a pause has begun. Returns whether it was abandoned.
    pub(super) fn abandon_if_forbidden(&self, out: &mut Vec<Event>) -> bool {
        let term = match &self.candidate.phase {
            Phase::Freezing { term, .. } => *term,
            Phase::AwaitingVotes { ask, kind: CandidacyKind::Failover, .. } => ask.term,
            _ => return false,
        };
        let Some(why) = self.forbidden() else { return false };
        self.abandon(Some(term), NoElection::NotElectable(why), out);
        true
    }

    // ---- terms ----------------------------------------------------

    pub(super) fn next_term(&self) -> Term {
        let seen = self.view.term_heard().max(self.candidate.term_asked()).max(self.view.voting.released);
        // Q2: the synchronous state can outlast every record of its election.
        let highest =
            seen.max(self.candidate.opened.unwrap_or_default()).max(self.view.quorum_commit.version().term);
        Term(highest.0.saturating_add(1))
    }

    fn run_for_election(&self, out: &mut Vec<Event>) {
        let Phase::Planned { at, .. } = &self.candidate.phase else { return };
        if self.now() < *at && !planted(Plant::DeadlineActsEarly) {
            return;
        }
        if let Err(why) = self.eligibility() {
            return self.abandon(None, NoElection::NotElectable(why), out);
        }
        let term = self.next_term();
        self.open_candidacy(term, CandidacyKind::Failover, out);
    }

    pub(super) fn election_deadlines(&self, out: &mut Vec<(Deadline, BootNanos)>) {
        match &self.candidate.phase {
            Phase::Idle => {
                let waits =
                    self.view.primary_status.verdict.is_down() && self.view.leadership.tenure.is_none();
                if waits && self.candidate.retry_at > self.now() {
                    out.push((Deadline::ElectionDue, self.candidate.retry_at));
                }
            }
            Phase::Asking { ends_at, .. } => out.push((Deadline::PreVoteEnds, *ends_at)),
            Phase::Planned { at, .. } => out.push((Deadline::CandidacyDue, *at)),
            Phase::Freezing { ends_at, .. } => out.push((Deadline::FreezeEnds, *ends_at)),
            Phase::AwaitingVotes { ends_at, .. } => out.push((Deadline::CandidacyEnds, *ends_at)),
            Phase::Promoting { .. } => {}
            Phase::CatchingUp { ends_at, .. } => out.push((Deadline::ElectionDue, *ends_at)),
        }
    }
}
