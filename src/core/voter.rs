//! The Voter makes the decisions that bind this member: grants (L1 to L5), freeze promises (E2), votes (E6), pauses (M3) and
//! rosters (M1, M2). It never runs for election and never promotes.

mod ballots;
mod freeze;
mod grants;
mod isolation;
mod pause;
mod projection;
mod quorum_commit;
mod rosters;

use crate::{BootNanos, Change, MemberView, Plant, ViewRole, freeze_overdue, planted, report_overdue};
use isolation::Isolation;
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Deadline, Decision, Event, GuardReport, LogFound, Lsn, MemberId, Message, Observation,
    OperatorRequest, Position, Record, Settings, SyncDecision, SyncObservation, Term, Verdict, VoteAsk,
};
use pgfo_replay::Machine;
use serde::{Deserialize, Serialize};

/// The Voter's state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Voter {
    #[serde(rename = "ledger")]
    view: Box<MemberView>,
    /// A vote request that waits for this member's freeze to be observed.
    pending: Option<(MemberId, VoteAsk)>,
    /// A freeze request that was refused for a reason that may disappear at any moment.
    refused_freeze: Option<FreezeAsk>,
    /// The operator asked this daemon to stop, so its own pause must outlive the process.
    stopping: bool,
    /// This role was rebuilt without a record that may have reported how far the log is flushed. The next heartbeat reports
    /// that again.
    flush_unknown: bool,
    /// Whether a freeze was ordered and has not ended yet.
    freezing: bool,
    /// When the unfinished freeze or catch-up was ordered, or the catch-up last made progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ordered_at: Option<BootNanos>,
    /// The start time of the postmaster under which the last freeze was observed (E2).
    frozen_in: Option<i64>,
    /// The missing WAL is being streamed (E7), so the WAL receiver may run in the meantime.
    catching_up: bool,
    /// The received and the replayed position that the catch-up has reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    caught_up_to: Option<(Option<Lsn>, Option<Lsn>)>,
    /// The member from which missing WAL was last streamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    caught_up_from: Option<MemberId>,
    /// The previous process found that this log was rolled back, and exited before the log got a new incarnation (M1).
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    renewal_owed: bool,
    /// Whether the guard holds a deadline that this process gave it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    guard_armed: bool,
    /// The basis of the vote in the highest term.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cast_on: Option<CastOn>,
    /// The last period in which no peer was connected (M7).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    isolation: Option<Isolation>,
}

/// The basis of a vote. A repeated vote reports the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct CastOn {
    own: Option<Position>,
    loss_bytes: u64,
}

/// A request to freeze.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct FreezeAsk {
    from: MemberId,
    term: Term,
    nonce: u64,
    roster_number: u32,
}

impl Voter {
    /// Creates the voter of a member with an empty log.
    pub fn new(settings: Settings) -> Self {
        Self {
            view: Box::new(MemberView::new(settings)),
            pending: None,
            refused_freeze: None,
            stopping: false,
            flush_unknown: false,
            freezing: false,
            ordered_at: None,
            frozen_in: None,
            catching_up: false,
            caught_up_to: None,
            caught_up_from: None,
            renewal_owed: false,
            guard_armed: false,
            cast_on: None,
            isolation: None,
        }
    }

    /// Returns this role's view.
    pub fn view(&self) -> &MemberView {
        &self.view
    }

    fn hear(&self, from: MemberId, message: &Message, out: &mut Vec<Event>) {
        match message {
            Message::LeaseRequested(ask) => self.grant_or_refuse(from, ask, false, out),
            Message::RenewalRequested(ask) => self.grant_or_refuse(from, ask, true, out),
            Message::FreezeRequested { term, nonce, roster_number } => {
                self.freeze_for(from, *term, *nonce, *roster_number, out);
            }
            Message::VoteRequested(ask) => self.vote(from, ask, out),
            Message::PauseRequested(pause) => self.agree_to_pause(from, *pause, out),
            Message::Resumed(pause) if pause.primary == from => self.hear_resumed(*pause, out),
            Message::PausePlanned(planned) => self.note_planned(from, planned, out),
            Message::PauseDeclaredOver(pause) => self.hear_pause_declared_over(*pause, out),
            Message::RosterProposed(roster) => self.accept_roster(from, roster, out),
            Message::RosterCommitted(roster) if self.view.may_replace_kept(from, 0) => {
                self.adopt_roster(roster, out)
            }
            Message::MembersProposed(listed) => self.accept_members(from, listed, out),
            Message::MembersCommitted(listed) if self.view.may_replace_kept(from, listed.list.edition) => {
                self.adopt_members(listed, out)
            }
            Message::LeaseReleased { term, .. } => {
                self.end_pause_of_released(from, *term, out);
                self.freeze_after_all(out);
            }
            Message::QuorumCommit(message) => self.hear_sync(from, message, out),
            Message::CandidacyEnded { .. } => self.freeze_after_all(out),
            Message::Heartbeat(h) => {
                self.detect_rollback(from, h, out);
                self.hear_of_pauses(from, h.resumed, out);
                self.answer_pause(h.paused, out);
            }
            _ => {}
        }
    }

    /// M1: peers remember how far this log was flushed. Once a rollback is detected, it is reported again until the log has a
    /// new incarnation, because the log is never registered under the old one.
    fn detect_rollback(&self, peer: MemberId, h: &pgfo_events::Heartbeat, out: &mut Vec<Event>) {
        let view = &self.view;
        let Some(mark) = h.heard_flushed.get(usize::from(view.me().0)) else { return };
        let is_unsent =
            view.is_unsent(mark.seq) || self.isolation.is_some_and(|period| period.contains(mark.seq));
        let found = !view.membership.forgetful
            && !self.flush_unknown
            && mark.incarnation == view.process.incarnation
            && (mark.seq > view.flushed || is_unsent);
        if found || self.renewal_owed {
            out.push(Event::Decided(Decision::RollbackDetected {
                peer,
                remembered: mark.seq,
                own: view.flushed,
            }));
        }
    }
}

impl ViewRole for Voter {
    fn view_slot(&mut self) -> &mut Box<MemberView> {
        &mut self.view
    }

    fn evolve_own(&mut self, record: &Record) {
        if !self.view.applies(Change::IsolationOutlastsCrash) {
            self.isolation = Isolation::after(self.isolation, &self.view, record);
        }
        match &record.event {
            Event::Observed(Observation::ProcessStarted(start)) => {
                self.renewal_owed = self.view.membership.forgetful && start.log == LogFound::Intact;
                self.pending = None;
                self.refused_freeze = None;
                self.stopping = false;
                self.flush_unknown = false;
                self.freezing = false;
                self.ordered_at = None;
                self.frozen_in = None;
                self.catching_up = false;
                self.guard_armed = false;
            }
            Event::Observed(Observation::GuardReported(report)) => {
                self.guard_armed = matches!(report, GuardReport::Armed { .. });
            }
            Event::Decided(Decision::PauseConfirmed { .. }) => self.guard_armed = false,
            Event::Observed(Observation::FreezeCompleted { .. }) => {
                self.freezing = false;
                self.frozen_in = Some(self.view.local.last_started);
            }
            Event::Observed(Observation::CatchUpCompleted { .. } | Observation::FenceCompleted(_)) => {
                self.freezing = false;
                self.catching_up = false;
            }
            Event::Decided(Decision::CatchUpOrdered { from, .. }) => {
                self.freezing = false;
                self.catching_up = true;
                (self.caught_up_from, self.caught_up_to) = (Some(*from), None);
                self.ordered_at = Some(self.view.now);
            }
            // E7: another freeze would abort the catch-up, so its report is not overdue while it makes progress.
            Event::Observed(Observation::ProbeCompleted { target, .. })
                if self.catching_up && *target == self.view.me() =>
            {
                let reached = self.view.answer().map(|answer| (answer.received, answer.replayed));
                if reached > self.caught_up_to {
                    (self.caught_up_to, self.ordered_at) = (reached, Some(self.view.now));
                }
            }
            // The actor performs one operation at a time, so starting an operation ends the previous one.
            Event::Decided(
                Decision::FollowOrdered { .. }
                | Decision::PromotionOrdered { .. }
                | Decision::PromotionOrderedOf { .. },
            ) => {
                self.freezing = false;
                self.catching_up = false;
            }
            Event::Observed(Observation::HeartbeatDue { .. }) => {
                self.flush_unknown = false;
                // Any report may be lost. The freeze is then ordered and observed again.
                self.freezing &= !freeze_overdue(&self.view, self.ordered_at);
                if report_overdue(&self.view, self.ordered_at) {
                    self.ordered_at = None;
                    self.freezing = false;
                    self.catching_up = false;
                }
            }
            Event::Decided(Decision::RollbackDetected { .. }) => self.renewal_owed = false,
            Event::Decided(Decision::RoleFailed { role, .. }) => {
                self.flush_unknown |= *role == pgfo_events::Actor::Voter.number();
            }
            Event::Observed(Observation::OperatorRequested(pgfo_events::OperatorRequest::Stop)) => {
                self.stopping = true;
            }
            Event::Decided(Decision::StopRefused { .. }) => self.stopping = false,
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::VoteRequested(ask),
                ..
            }) => {
                self.pending = Some((*from, (**ask).clone()));
            }
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::FreezeRequested { term, nonce, roster_number },
                ..
            }) => {
                self.refused_freeze = Some(FreezeAsk {
                    from: *from,
                    term: *term,
                    nonce: *nonce,
                    roster_number: *roster_number,
                });
            }
            Event::Decided(Decision::FreezePromised { .. }) => {
                self.refused_freeze = None;
                self.freezing = self.view.settings.has_postgres();
                self.ordered_at = Some(self.view.now);
                self.catching_up = false;
            }
            Event::Decided(Decision::VoteGranted { own, loss_bytes, .. }) => {
                self.pending = None;
                self.cast_on = Some(CastOn { own: *own, loss_bytes: *loss_bytes });
            }
            Event::Decided(Decision::VoteRefused { .. }) => self.pending = None,
            _ => {}
        }
    }
}

impl Machine for Voter {
    type Event = Event;
    type Deadline = Deadline;

    fn evolve(&mut self, record: &Record) {
        self.view.evolve(record);
        self.evolve_own(record);
    }

    fn decide(&self, record: &Record, out: &mut Vec<Event>) {
        let me = self.view.me();
        match &record.event {
            Event::Observed(Observation::MessageReceived { from, message, .. }) => {
                self.hear(*from, message, out)
            }
            Event::Observed(Observation::FreezeCompleted { term, .. }) => {
                self.report_sync_position(*term, out);
                self.after_freeze(*term, out);
            }
            Event::Observed(Observation::QuorumCommit(SyncObservation::WalStoreChanged(store))) => {
                if let Some(term) = store.stopped_for {
                    self.report_sync_position(term, out);
                }
            }
            Event::Decided(Decision::QuorumCommit(SyncDecision::Proposed { state, roster_number })) => {
                self.accept_sync_state(me, state, *roster_number, out);
            }
            Event::Observed(Observation::HeartbeatDue { .. }) => {
                out.extend(self.view.confirm_undone_promotion())
            }
            // Requests from this member's own promoter are handled like those of any other member.
            Event::Decided(Decision::LeaseRequested(ask)) => self.grant_or_refuse(me, ask, false, out),
            Event::Decided(Decision::RenewalRequested(ask)) => self.grant_or_refuse(me, ask, true, out),
            Event::Observed(Observation::ProbeCompleted { target, .. }) if *target == me => {
                self.freeze_again(out);
                self.end_pause_without_leases(out);
            }
            Event::Decided(Decision::CandidacyOpened { term, kind: CandidacyKind::Failover, .. }) => {
                let nonce = self.view.process.nonce;
                self.freeze_for(me, *term, nonce, self.view.membership.roster.number, out);
            }
            Event::Decided(Decision::VoteRequested(ask)) => self.vote(me, ask, out),
            Event::Decided(Decision::PauseRequested(pause)) => self.agree_to_pause(me, *pause, out),
            Event::Observed(observation)
                if let Some(request) = self.view.request_in(observation)
                    && request.command == (OperatorRequest::Resume { confirmed: true }) =>
            {
                self.declare_pause_over(out);
            }
            Event::Decided(Decision::PauseDeclaredOver(pause)) => self.hear_pause_declared_over(*pause, out),
            // M3: this primary's daemon is back, and holds its lease with grants that it requested itself.
            Event::Observed(Observation::GuardReported(GuardReport::Armed { term, until }))
                if !self.stopping
                    && (!self.view.holds_planned_pause() || planted(Plant::OperatorsPauseEnds))
                    && self.view.leadership.tenure == Some(*term)
                    && *until > self.view.now =>
            {
                self.end_held_pause(out);
            }
            Event::Decided(Decision::LeaseReleased { term, .. }) => {
                self.end_pause_of_released(me, *term, out)
            }
            Event::Decided(Decision::VerdictChanged { to, .. }) => {
                // M5: an operator who restarts PostgreSQL during the operator's own pause does not want a new primary.
                let down = *to == Verdict::ConfirmedDown && !self.view.holds_planned_pause();
                if down || planted(Plant::PauseEndsBySilence) {
                    self.end_held_pause(out);
                }
                self.freeze_after_all(out);
            }
            Event::Decided(Decision::RosterProposed(roster)) => self.accept_roster(me, roster, out),
            Event::Decided(Decision::RosterCommitted(roster)) => self.adopt_roster(roster, out),
            Event::Decided(Decision::MembersProposed(listed)) => self.accept_members(me, listed, out),
            Event::Decided(Decision::MembersCommitted(listed)) => self.adopt_members(listed, out),
            _ => {}
        }
    }

    fn deadlines(&self, _: &mut Vec<(Deadline, BootNanos)>) {}
}
