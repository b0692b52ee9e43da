//! The EscalationTracker forms one member's verdict about the primary (D1 to D5). It orders heart massages, and declares
//! *confirmed down* only for its own node. It never votes.

mod projection;

use crate::{BootNanos, MemberView, Plant, ViewRole, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Deadline, Decision, Event, MemberId, Message, Observation, ProbeFailure, ProbeKind, ProbeReport, Record,
    Settings, Term, Unelectable, Verdict,
};
use pgfo_replay::Machine;
use serde::{Deserialize, Serialize};

/// The maximum number of massages that are repeated because the prober itself stalled (D4). More would let a slow observer hide
/// a dead primary.
const DISCOUNTED_MAX: u8 = 3;

/// A series of heart massages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Escalation {
    ordered: u8,
    failed: u8,
    discounted: u8,
    next_at: BootNanos,
}

/// The EscalationTracker's state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EscalationTracker {
    #[serde(rename = "ledger")]
    view: Box<MemberView>,
    escalation: Option<Escalation>,
    sign_since: Option<BootNanos>,
    /// The start time of the postmaster that was confirmed down. A late answer from that postmaster is not a sign of life.
    confirmed_started: Option<i64>,
}

/// How a probe's report is classified.
enum Class {
    Up,
    Down(ProbeReport),
    /// A sign of life that is still within its time limit.
    Bearable,
    /// The report gives no information about the primary.
    Unseen,
}

impl EscalationTracker {
    /// Creates the tracker of a member with an empty log.
    pub fn new(settings: Settings) -> Self {
        let view = Box::new(MemberView::new(settings));
        Self { view, escalation: None, sign_since: None, confirmed_started: None }
    }

    /// Returns this role's view.
    pub fn view(&self) -> &MemberView {
        &self.view
    }

    fn subject(&self) -> Option<(MemberId, Term)> {
        self.view.announced().map(|a| (a.primary, a.term))
    }

    /// D1, D2: classifies a report about the announced primary.
    fn classify(&self, target: MemberId, report: ProbeReport) -> Class {
        match report {
            // L14: this verdict keeps the member from voting or reporting a position before it has killed the instance.
            ProbeReport::Failed(_) if target == self.view.me() && self.view.suspended().is_some() => {
                Class::Bearable
            }
            // I4: PostgreSQL may answer the probe, but it does not serve clients.
            _ if target == self.view.me() && self.view.fails_to_serve() => {
                Class::Down(ProbeReport::Failed(ProbeFailure::NotServing))
            }
            ProbeReport::Answered(a) if self.view.system_id().is_some_and(|id| id != a.system_id) => {
                Class::Down(ProbeReport::Failed(ProbeFailure::OtherSystem(a.system_id)))
            }
            // D1: a PostgreSQL instance in recovery counts as a primary that is down. Otherwise a sealed instance would veto
            // elections forever.
            ProbeReport::Answered(a) if a.in_recovery && !planted(Plant::RecoveryIsUp) => {
                Class::Down(ProbeReport::Failed(ProbeFailure::InRecovery))
            }
            ProbeReport::Answered(a)
                if self.view.primary_status.verdict == Verdict::ConfirmedDown
                    && self.confirmed_started == Some(a.postmaster_started) =>
            {
                Class::Down(report)
            }
            ProbeReport::Answered(_) => Class::Up,
            ProbeReport::Failed(ProbeFailure::NotAsked) => self.by_word_of_its_daemon(target, report),
            ProbeReport::Failed(ProbeFailure::Unanswered)
                if !self.is_over()
                    && self.view.is_only_slow(target)
                    && !self.is_reported_in_recovery(target) =>
            {
                Class::Bearable
            }
            // D3, L8: an instance that starts after its primary was confirmed down comes back sealed.
            ProbeReport::Alive(_) if self.is_over() => Class::Down(report),
            ProbeReport::Alive(_) if self.is_reported_in_recovery(target) => {
                Class::Down(ProbeReport::Failed(ProbeFailure::InRecovery))
            }
            ProbeReport::Alive(_) if self.sign_of_life_counts(target) => Class::Bearable,
            ProbeReport::Alive(_) | ProbeReport::Failed(_) => Class::Down(report),
        }
    }

    /// I3: a member that could not probe relies on the primary's own daemon, which knows the state. If that daemon sends no
    /// heartbeats while other members do, it is down or cut off. If no member's heartbeats arrive, the state is unknown.
    fn by_word_of_its_daemon(&self, target: MemberId, report: ProbeReport) -> Class {
        let view = &self.view;
        if planted(Plant::NotAskedIsDown) {
            return Class::Down(report);
        }
        // The kernel reports on the local postmaster process.
        if target == view.me() {
            return Class::Unseen;
        }
        match view.heartbeat(target).and_then(|h| h.postgres) {
            Some(p) if p.alive => Class::Bearable,
            Some(_) => Class::Down(report),
            None if view.settings.others().any(|m| view.heartbeat(m).is_some()) => Class::Down(report),
            None => Class::Unseen,
        }
    }

    /// Returns whether the announced primary's tenure is known to have ended.
    fn is_over(&self) -> bool {
        self.view.primary_status.verdict == Verdict::ConfirmedDown
            || self.view.voting.released >= self.view.announced_term()
    }

    /// D1, E21: only its own daemon sees that a former primary is in recovery if it grants no session.
    fn is_reported_in_recovery(&self, target: MemberId) -> bool {
        self.view.heartbeat(target).is_some_and(|h| {
            h.announced.is_some_and(|it| it.term == self.view.announced_term())
                && match h.electable {
                    Err(Unelectable::PostgresNotShown) => false,
                    // A late answer may be from before the promotion.
                    Err(Unelectable::Primary | Unelectable::PrimaryNotServing) => h.verdict.is_down(),
                    _ => true,
                }
                && h.postgres.is_some_and(|p| p.in_recovery == Some(true))
        })
    }

    /// L14: returns whether the primary's message says that it lacks only its lease. A suspension explains the failed probes.
    fn can_resume(&self, message: &Message, term: Term) -> bool {
        matches!(message, Message::Heartbeat(h) if h.extensions.can_resume && h.term_seen == term)
            && self.view.term_seen() == term
            && !self.is_over()
    }

    fn sign_of_life_counts(&self, target: MemberId) -> bool {
        let confirmed = target == self.view.me()
            || self.view.heartbeat(target).is_some_and(|h| {
                // I2: a daemon cannot confirm that an unidentified instance is alive, because it would not fence that
                // instance.
                h.electable != Err(Unelectable::PostgresNotShown) && h.postgres.is_some_and(|p| p.alive)
            });
        confirmed || self.sign_since.is_none_or(|since| self.view.now < self.sign_ends(since))
    }

    fn sign_ends(&self, since: BootNanos) -> BootNanos {
        since.plus_nanos(self.view.settings.sign_of_life_max.0)
    }

    fn massages_needed(&self, e: &Escalation) -> u8 {
        self.view.settings.escalation_attempts.saturating_add(e.discounted)
    }

    fn change(&self, to: Verdict, evidence: Option<ProbeReport>, out: &mut Vec<Event>) {
        let Some((primary, term)) = self.subject() else { return };
        if self.view.primary_status.verdict != to {
            let from = self.view.primary_status.verdict;
            out.push(Event::Decided(Decision::VerdictChanged { primary, term, from, to, evidence }));
        }
    }

    /// Returns whether all massages were ordered and the last result is long overdue. Either the result was lost, or the
    /// configured number of massages has been lowered since.
    fn overdue(&self, e: &Escalation) -> bool {
        let patience = 2 * self.view.settings.heartbeat_interval.0;
        e.ordered >= self.massages_needed(e) && self.view.now.nanos_since(e.next_at) > patience
    }

    fn escalate_again(&self, evidence: ProbeReport, out: &mut Vec<Event>) {
        let Some((primary, term)) = self.subject() else { return };
        out.push(Event::Decided(Decision::SuspicionRaised { primary, term, evidence }));
    }

    fn suspect(&self, evidence: ProbeReport, out: &mut Vec<Event>) {
        let Some((primary, term)) = self.subject() else { return };
        if matches!(self.view.primary_status.verdict, Verdict::Unknown | Verdict::Reachable) {
            out.push(Event::Decided(Decision::SuspicionRaised { primary, term, evidence }));
        }
    }

    fn judge_probe(
        &self,
        target: MemberId,
        kind: ProbeKind,
        report: ProbeReport,
        stalled: bool,
        out: &mut Vec<Event>,
    ) {
        match self.classify(target, report) {
            Class::Up | Class::Bearable => self.change(Verdict::Reachable, Some(report), out),
            // The previous verdict remains until evidence contradicts it.
            Class::Unseen if self.view.primary_status.verdict == Verdict::Suspect => {
                self.change(Verdict::Unknown, Some(report), out);
            }
            Class::Unseen => {}
            Class::Down(evidence) => match (kind, &self.escalation) {
                // D4: a probe that failed while the prober itself stalled does not count.
                (ProbeKind::Heartbeat, _) if stalled => {}
                (ProbeKind::Heartbeat, Some(e)) if self.overdue(e) => self.escalate_again(evidence, out),
                (ProbeKind::Heartbeat, _) => self.suspect(evidence, out),
                (ProbeKind::Massage(_), Some(e)) if e.failed >= self.view.settings.escalation_attempts => {
                    self.change(Verdict::Unreachable, Some(evidence), out);
                }
                (ProbeKind::Massage(_), _) => {}
            },
        }
    }

    /// D3: the daemon confirms its own PostgreSQL instance down, once no process of it is left.
    fn confirm_own(&self, out: &mut Vec<Event>) {
        let Some((primary, term)) = self.subject() else { return };
        if primary != self.view.me() || self.view.primary_status.verdict == Verdict::ConfirmedDown {
            return;
        }
        let boot_id = self.view.process.boot_id;
        let postmaster_started = self.view.local.last_started;
        out.push(Event::Decided(Decision::DownConfirmed { term, boot_id, postmaster_started }));
        self.change(Verdict::ConfirmedDown, None, out);
    }

    fn order_massage(&self, attempt: u8, out: &mut Vec<Event>) {
        if let Some((target, _)) = self.subject() {
            out.push(Event::Decided(Decision::MassageOrdered { target, attempt }));
        }
    }
}

impl ViewRole for EscalationTracker {
    fn view_slot(&mut self) -> &mut Box<MemberView> {
        &mut self.view
    }

    fn evolve_own(&mut self, record: &Record) {
        let now = self.view.now;
        match &record.event {
            Event::Observed(Observation::ProcessStarted(_)) => {
                self.escalation = None;
                self.sign_since = None;
                self.confirmed_started = None;
            }
            Event::Observed(Observation::ProbeCompleted { target, kind, report, stalled, .. })
                if self.subject().map(|s| s.0) == Some(*target) =>
            {
                self.sign_since = match report {
                    ProbeReport::Alive(_) => self.sign_since.or(Some(now)),
                    // D2: only a real answer resets the time limit for signs of life.
                    ProbeReport::Failed(_) => self.sign_since,
                    ProbeReport::Answered(_) => None,
                };
                let down = matches!(self.classify(*target, *report), Class::Down(_));
                if let (Some(e), ProbeKind::Massage(_), true) = (&mut self.escalation, kind, down) {
                    if stalled.0 > 0 && e.discounted < DISCOUNTED_MAX {
                        e.discounted += 1;
                    } else {
                        e.failed = e.failed.saturating_add(1);
                    }
                }
            }
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::ConfirmedDown { term, postmaster_started, .. },
                ..
            }) if self.subject() == Some((*from, *term)) && !self.view.may_be_clone(*from) => {
                self.confirmed_started = Some(*postmaster_started);
            }
            Event::Decided(Decision::DownConfirmed { postmaster_started, .. }) => {
                self.confirmed_started = Some(*postmaster_started);
            }
            Event::Decided(Decision::SuspicionRaised { .. }) => {
                self.escalation = Some(Escalation { ordered: 0, failed: 0, discounted: 0, next_at: now });
            }
            Event::Decided(Decision::MassageOrdered { attempt, .. }) => {
                let next_at = now.plus_nanos(self.view.settings.escalation_interval.0);
                if let Some(e) = &mut self.escalation {
                    e.ordered = *attempt;
                    e.next_at = next_at;
                }
            }
            Event::Decided(
                Decision::VerdictChanged { .. }
                | Decision::PrimaryAnnounced(_)
                | Decision::AnnouncementAdopted(_),
            ) if self.view.primary_status.verdict != Verdict::Suspect => {
                self.escalation = None;
                if let Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) =
                    &record.event
                    && self.subject() == Some((a.primary, a.term))
                {
                    self.sign_since = None;
                }
            }
            _ => {}
        }
    }
}

impl Machine for EscalationTracker {
    type Event = Event;
    type Deadline = Deadline;

    fn evolve(&mut self, record: &Record) {
        self.view.evolve(record);
        self.evolve_own(record);
    }

    fn decide(&self, record: &Record, out: &mut Vec<Event>) {
        let Some((primary, term)) = self.subject() else { return };
        let me = self.view.me();
        match &record.event {
            Event::Observed(Observation::ProbeCompleted { target, kind, report, stalled, .. })
                if *target == primary =>
            {
                self.judge_probe(*target, *kind, *report, stalled.0 > 0, out);
            }
            Event::Observed(Observation::ReceiverEnded)
                if primary != me && self.view.voting.freeze.is_none() =>
            {
                self.suspect(ProbeReport::Failed(ProbeFailure::ReceiverLost), out);
            }
            Event::Observed(Observation::ServiceSeen { .. })
                if primary == me && self.view.fails_to_serve() =>
            {
                self.change(Verdict::Unreachable, Some(ProbeReport::Failed(ProbeFailure::NotServing)), out);
            }
            // The kernel reported the exit, and no massage can bring a process back.
            Event::Observed(Observation::PostmasterGone { .. })
                if primary == me && self.view.primary_status.verdict != Verdict::ConfirmedDown =>
            {
                let seen = ProbeReport::Failed(ProbeFailure::PostmasterGone);
                self.change(Verdict::Unreachable, Some(seen), out);
                if planted(Plant::ConfirmedWithoutScan) {
                    self.confirm_own(out);
                }
            }
            Event::Observed(Observation::FenceCompleted(o)) if self.view.is_complete(o) => {
                self.confirm_own(out)
            }
            Event::Observed(Observation::MessageReceived { from, message, .. })
                if *from == primary && *from != me && !self.view.may_be_clone(primary) =>
            {
                let confirmed = match message {
                    // D3: the confirmation is void once a later term is known.
                    Message::ConfirmedDown { term: t, .. } => *t == term,
                    Message::Heartbeat(h) => {
                        h.verdict == Verdict::ConfirmedDown && h.announced.is_some_and(|a| a.term == term)
                    }
                    _ => false,
                };
                if confirmed {
                    self.change(Verdict::ConfirmedDown, None, out);
                } else if self.can_resume(message, term) {
                    self.change(Verdict::Reachable, None, out);
                } else if self.view.primary_unanswered_for().is_some()
                    && !self.is_over()
                    && self.view.is_only_slow(primary)
                {
                    // D5: the next probe may end too late for the lease.
                    self.change(Verdict::Reachable, Some(ProbeReport::Failed(ProbeFailure::Unanswered)), out);
                } else if matches!(message, Message::Heartbeat(h) if self.view.is_losing_standbys(h))
                    && self.view.primary_status.verdict == Verdict::Reachable
                {
                    // Q11: the small packets of a persistent connection may pass a link that drops large ones.
                    self.order_massage(1, out);
                }
            }
            // D5: the primary's persistent connection does not show that new ones are slow.
            Event::Observed(Observation::MessageReceived { message: Message::Heartbeat(heard), .. })
                if primary == me
                    && heard.extensions.primary_is_slow
                    && self.view.primary_status.verdict == Verdict::Reachable
                    && !self.view.finds_primary_slow() =>
            {
                self.order_massage(1, out);
            }
            Event::Observed(Observation::DeadlinePassed(Deadline::MassageDue)) => {
                if let Some(e) = &self.escalation
                    && (self.view.now >= e.next_at || planted(Plant::DeadlineActsEarly))
                    && e.ordered < self.massages_needed(e)
                {
                    self.order_massage(e.ordered + 1, out);
                }
            }
            Event::Decided(Decision::SuspicionRaised { .. }) => self.order_massage(1, out),
            _ => {}
        }
    }

    fn deadlines(&self, out: &mut Vec<(Deadline, BootNanos)>) {
        if let Some(e) = &self.escalation
            && e.ordered < self.massages_needed(e)
        {
            out.push((Deadline::MassageDue, e.next_at));
        }
    }
}
