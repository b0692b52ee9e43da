//! The Witness reports what this member sees. It sends heartbeats, answers pre-votes and passes on information that other
//! members missed. None of its messages is binding, and it never votes.

use crate::{BootNanos, Change, MemberView, Nanos, ViewRole};
use alloc::sync::Arc;
use pgfo_events::loss::{Count, LostCommits};
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, Deadline, Decision, Event, FlushedMark, GuardReport, Heartbeat, HeartbeatExtensions,
    MemberId, Message, NoSwitchover, Observation, OperatorRequest, PreVoteResponse, ProbeReport, Record,
    RequestEnvelope, RequestId, RequestRefusal, Settings, SyncDecision, Verdict,
};
use pgfo_replay::Machine;
use serde::{Deserialize, Serialize};

/// The Witness's state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Witness {
    #[serde(rename = "ledger")]
    view: Box<MemberView>,
}

impl Witness {
    /// Creates the witness of a member with an empty log.
    pub fn new(settings: Settings) -> Self {
        Self { view: Box::new(MemberView::new(settings)) }
    }

    /// Returns this role's view.
    pub fn view(&self) -> &MemberView {
        &self.view
    }

    fn heartbeat(&self) -> Event {
        let view = &self.view;
        let lease_left = view
            .lease_is_valid()
            .then_some(view.leadership.lease)
            .flatten()
            .map(|e| Nanos(e.until.nanos_since(view.now)));
        // E8: an announcement is flushed before it is sent. The verdict must refer to the announcement that is sent.
        let announced = view.reportable_winner().copied();
        let verdict = if announced.map(|a| a.term) == view.announced().map(|a| a.term) {
            view.primary_status.verdict
        } else {
            Verdict::Unknown
        };
        Event::Decided(Decision::HeartbeatSent(Arc::new(Heartbeat {
            announced,
            verdict,
            term_seen: view.term_seen(),
            roster_number: view.membership.roster.number,
            incarnation: view.process.incarnation,
            flushed: FlushedMark { incarnation: view.process.incarnation, seq: view.reported(view.flushed) },
            heard_flushed: view.peers.iter().map(|p| p.flushed).collect(),
            postgres: view.postgres_state(),
            electable: view.electable_in_heartbeat(),
            priority: view.settings.priority,
            able: view.ability(),
            paused: view.pauses.paused,
            resumed: view.pauses.resumed,
            lease_left,
            extensions: HeartbeatExtensions {
                location_rank: view.location_rank(),
                sync: view.sync_standing(),
                replays_late: view.replays_late(view.me()),
                reach: view.own_reach(),
                failed_in: view.failed_in(view.me()),
                missing_slots: view.data.missing_slots,
                primary_is_slow: view.finds_primary_slow(),
                storage_stalls: view.has_stalled_storage(view.me()),
                is_stopping: view.is_stopping(view.me()),
                may_stop: view.approved_stops().to_vec(),
                primary_fault: view.primary_fault_of(view.me()),
                keeps_role: view.keeps_role(),
                is_suspended: view.suspended().is_some(),
                can_resume: view.can_resume(),
                holds_elections: view.holds_elections(),
                confirmed_gone: view.confirmed_gone(),
                known_end: view.known_end(),
                opened_timelines: view.elected_timelines().to_vec(),
                interval_ms: view.named_interval_ms(),
                data_verdict: view.data.verdict,
                ..HeartbeatExtensions::default()
            },
        })))
    }

    /// E1: responds to a pre-vote with the verdict, the valid promise, the ability to vote and the approximate position.
    fn answer_pre_vote(&self, to: MemberId, nonce: u64, number: u64) -> Event {
        let view = &self.view;
        let response = PreVoteResponse {
            nonce,
            number,
            about: view.announced_term(),
            verdict: view.primary_status.verdict,
            promise: view.valid_promise().map(|p| (p.holder, Nanos(p.until.nanos_since(view.now)))),
            able: view.ability(),
            term_seen: view.term_seen(),
            position: view.reported_position(),
            electable: view.electable(),
            priority: view.settings.priority,
            roster_number: view.membership.roster.number,
        };
        Event::Decided(Decision::PreVoteAnswered { to, response: Box::new(response) })
    }

    fn send_readiness(&self, to: Option<MemberId>, out: &mut Vec<Event>) {
        if let Some(readiness) = self.view.health.readiness.clone() {
            out.push(Event::Decided(Decision::ReadinessSent { to, readiness }));
        }
    }

    /// R5: each member derives the uncounted losses from the announcements that it sees. A list of only those is an advisory
    /// report for a member that was away, and waits for the first readiness check.
    fn share_losses(&self, to: Option<MemberId>, out: &mut Vec<Event>) {
        let view = &self.view;
        let is_due = |loss: &LostCommits| {
            loss.count != Count::Uncounted || loss.acknowledged || view.health.readiness.is_some()
        };
        if view.winners.losses.iter().any(is_due) {
            out.push(Event::Decided(Decision::LossesShared {
                to,
                losses: Arc::new(view.winners.losses.clone()),
            }));
        }
    }

    /// E7: returns whether this primary has failed to serve, and is being frozen. A candidate fetches the newest timeline only from a
    /// member whose heartbeat shows a running standby on it, so that heartbeat must precede the response.
    fn offers_timeline(&self) -> bool {
        let view = &self.view;
        let is_freezing = view.voting.freeze.as_ref().is_some_and(|freeze| freeze.outcome.is_none());
        is_freezing && view.primary() == Some(view.me()) && view.failed_to_serve(view.me())
    }

    /// Forwards a request to its target, or refuses it if the target is unreachable.
    fn forward(&self, request: RequestEnvelope, out: &mut Vec<Event>) {
        let (me, id, member) = (self.view.me(), request.id, request.target);
        if !self.view.reaches(member) {
            // `pgfo status` reports a refused switchover.
            if matches!(
                request.command,
                OperatorRequest::SwitchOver { .. } | OperatorRequest::SwitchOverWithDifference { .. }
            ) {
                let why = NoSwitchover::NotPrimary;
                out.push(Event::Decided(Decision::SwitchoverRefused { why, to: None }));
            }
            if id != RequestId::NONE {
                let answer = Err(RequestRefusal::Unreachable { member });
                out.push(Event::Decided(Decision::RequestAnswered { id, origin: me, answer }));
            }
            return;
        }
        // The operator got an answer based on this member's own state, so the primary must know that state too.
        if matches!(request.command, OperatorRequest::SwitchOver { to, .. } | OperatorRequest::SwitchOverWithDifference { to, .. } if to == Some(me))
        {
            out.push(self.heartbeat());
        }
        out.push(Event::Decided(Decision::RequestForwarded(Arc::new(request))));
    }

    fn learn(&self, winner: &Announcement, out: &mut Vec<Event>) {
        let member = usize::from(winner.primary.0) < self.view.settings.members.len();
        if member
            && !self.view.abandons_winner(winner)
            && !self.view.winners.history.iter().any(|a| a.term == winner.term)
        {
            out.push(Event::Decided(Decision::AnnouncementAdopted(*winner)));
        }
    }

    /// E3: a member that learned of the newest winner first is not sent the earlier winners unless it asks. Without them it
    /// cannot determine whether its data is on their timeline history.
    fn ask_for_history(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        if view.misses_winners() {
            out.push(Event::Decided(Decision::HistoryRequested));
        }
    }

    fn share_history(&self, to: MemberId, out: &mut Vec<Event>) {
        let view = &self.view;
        if !view.misses_winners()
            && view.reportable_winner() == view.announced()
            && !view.winners.history.is_empty()
        {
            out.push(Event::Decided(Decision::HistoryShared { to, history: view.winners.history.clone() }));
        }
    }

    fn hear_heartbeat(&self, from: MemberId, h: &Heartbeat, out: &mut Vec<Event>) {
        let view = &self.view;
        if let Some(winner) = &h.announced
            && winner.term > view.announced_term()
        {
            self.learn(winner, out);
        }
        // L14: the request for the lease follows the heartbeat.
        if view.can_resume() && view.has_just_reconnected() {
            out.push(self.heartbeat());
        }
        // M3: the end of a pause is sent again to a member that missed it, after that end has been flushed.
        if let Some(pause) =
            h.paused.filter(|p| p.primary == view.me() && view.pauses.resumed.is_some_and(|r| r >= *p))
        {
            out.push(Event::Decided(Decision::ResumeRepeated { to: from, pause }));
        }
        let behind = h.announced.map_or(0, |a| a.term.0) < view.announced_term().0;
        if behind && view.primary() == Some(view.me()) {
            out.push(Event::Decided(Decision::HistoryShared {
                to: from,
                history: view.winners.history.clone(),
            }));
        }
        if let Some(state) = &view.quorum_commit.state
            && h.extensions.sync.version < state.version
        {
            let state = Arc::clone(state);
            out.push(Event::Decided(Decision::QuorumCommit(SyncDecision::Shared { to: from, state })));
        }
        if h.roster_number < view.membership.roster.number {
            out.push(Event::Decided(match &view.membership.listed {
                Some(listed) => Decision::MembersShared { to: from, listed: Arc::clone(listed) },
                None => Decision::RosterShared { to: from, roster: view.membership.roster.clone() },
            }));
        }
    }
}

impl ViewRole for Witness {
    fn view_slot(&mut self) -> &mut Box<MemberView> {
        &mut self.view
    }

    fn evolve_own(&mut self, _: &Record) {}
}

impl Machine for Witness {
    type Event = Event;
    type Deadline = Deadline;

    fn evolve(&mut self, record: &Record) {
        self.view.evolve(record);
        self.evolve_own(record);
    }

    fn decide(&self, record: &Record, out: &mut Vec<Event>) {
        match &record.event {
            // A peer that has just connected need not wait for the next heartbeat, because a lease may depend on it.
            Event::Observed(
                seen @ (Observation::HeartbeatDue { .. } | Observation::PeerConnected { .. }),
            ) => {
                out.push(self.heartbeat());
                match seen {
                    Observation::PeerConnected { member, .. } => {
                        self.send_readiness(Some(*member), out);
                        self.share_losses(Some(*member), out);
                    }
                    _ => {
                        self.ask_for_history(out);
                        out.extend(self.view.confirm_undone_promotion());
                    }
                }
            }
            // The end of the fence follows, and causes a heartbeat.
            Event::Observed(Observation::WalEndRead { end: Some(_) })
                if self.view.voting.freeze.is_none() => {}
            // E14: a candidate must receive the end of the WAL before it receives this member's response to its freeze
            // request.
            Event::Observed(Observation::WalEndRead { .. } | Observation::PostgresLeft { .. })
                if self.view.instance.outage.is_some() =>
            {
                out.push(self.heartbeat());
            }
            Event::Observed(Observation::ReadinessChecked(_)) => {
                self.send_readiness(None, out);
                self.share_losses(None, out);
            }
            Event::Observed(Observation::DivergenceMeasured { .. }) => self.share_losses(None, out),
            // E17: the other members must not use the new roster for an election of their own.
            Event::Decided(Decision::RosterCommitted(_) | Decision::MembersCommitted(_))
                if self.view.holds_elections() =>
            {
                out.push(self.heartbeat())
            }
            // Other members wait for this information to reach a quorum.
            Event::Decided(Decision::VerdictChanged { .. } | Decision::PrimaryAnnounced(_)) => {
                out.push(self.heartbeat());
            }
            // E5, G6: the other members rank this member by its last heartbeat, and report the reason for its switchover.
            Event::Observed(
                Observation::ReachChecked(_)
                | Observation::SlotsCompared { .. }
                | Observation::DataCompared { .. },
            )
            | Event::Decided(Decision::SwitchoverNeeded { .. }) => {
                out.push(self.heartbeat());
            }
            Event::Decided(Decision::FreezePromised { .. }) if self.offers_timeline() => {
                out.push(self.heartbeat())
            }
            // D5, L14, M12: the primary's lease depends on what these heartbeats say.
            Event::Decided(
                Decision::StopAnnounced | Decision::StopApproved { .. } | Decision::SuspensionKept { .. },
            )
            | Event::Observed(Observation::GuardReported(GuardReport::Resumed { .. })) => {
                out.push(self.heartbeat())
            }
            Event::Observed(Observation::ProbeCompleted { .. })
                if self.view.has_just_found_primary_slow() =>
            {
                out.push(self.heartbeat());
            }
            Event::Observed(Observation::ProbeCompleted {
                target, report: ProbeReport::Answered(_), ..
            }) if *target == self.view.me()
                && self.offers_timeline()
                && self.view.applies(Change::FailedWinnerOffersTimelineInTime) =>
            {
                out.push(self.heartbeat());
            }
            // E10: the voters would adopt a standby for as long as the last heartbeat shows this instance as stopped.
            Event::Observed(Observation::ProbeCompleted { .. }) if self.view.has_returned_unled() => {
                out.push(self.heartbeat());
            }
            Event::Observed(Observation::RestartNoticed(notice)) => {
                out.push(Event::Decided(Decision::RestartNoticeSent(Arc::clone(notice))));
            }
            // I4: the other members report a primary that does not serve as soon as its own daemon does.
            Event::Observed(Observation::ServiceSeen { .. }) if self.view.has_just_stopped_serving() => {
                out.push(self.heartbeat());
            }
            Event::Observed(Observation::RejoinReported(report)) => {
                out.push(Event::Decided(Decision::RejoinReportSent(Arc::clone(report))));
            }
            Event::Observed(
                submitted @ (Observation::OperatorRequested(_)
                | Observation::RequestSubmitted { .. }
                | Observation::RequestSubmittedInTerm { .. }),
            ) => match self.view.request_in(submitted) {
                Some(request) if request.target != self.view.me() => self.forward(request, out),
                Some(RequestEnvelope { command: OperatorRequest::AcknowledgeLosses(_), .. }) => {
                    self.share_losses(None, out);
                }
                _ => {}
            },
            Event::Observed(Observation::MessageReceived { from, message, .. }) => match message {
                Message::Heartbeat(h) => self.hear_heartbeat(*from, h, out),
                Message::PrimaryAnnounced(winner) => self.learn(winner, out),
                Message::HistoryRequested => self.share_history(*from, out),
                Message::PreVoteAsked { nonce, number, .. } => {
                    out.push(self.answer_pre_vote(*from, *nonce, *number))
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn deadlines(&self, _: &mut Vec<(Deadline, BootNanos)>) {}
}
