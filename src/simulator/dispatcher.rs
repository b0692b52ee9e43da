//! Simulates the I/O actors of a member: heartbeats, probes, messages, and the daemon's operations on its PostgreSQL instance.
//! These actors make no decisions.

use super::delays::SLOW_PROMOTION;
use super::draw::Domain;
use super::fact::Fact;
use super::fault::{PromotionFault, Rejection};
use super::operation_slot::Turn;
use super::postgres::Process;
use super::queue::{Event, Happening, Probe};
use super::role_faults::coarse;
use super::slab::Parcel;
use super::time::SimNanos;
use super::visibility::Sight;
use super::world::World;
use pgfo_core::{DEADLINE_AGAIN, Nanos};
use pgfo_events::{
    Actor, Event as LogEvent, FenceOutcome, FollowOutcome, FreezeOutcome, MemberId, Message, Observation,
    ProbeFailure, ProbeKind, ProbeReport, PromotionOutcome, Term,
};
use pgfo_replay::Seq;

/// How often a message is retransmitted over a cut link. TCP does the same until the connection times out.
const TRIES_MAX: u8 = 20;
/// The interval between two retransmissions.
const TRY_AGAIN: Nanos = Nanos::from_millis(200);
/// The interval at which the daemon checks whether a standby follows its new upstream.
pub(super) const POLL: Nanos = Nanos::from_millis(100);
/// How long a WAL receiver may report "streaming" without making progress before the standby counts as diverged.
const LOOPS_MAX: Nanos = Nanos::from_millis(1_000);

impl World {
    /// Handles an event at a running daemon.
    pub(super) fn happen(&mut self, id: MemberId, happening: Happening) {
        let hand = Actor::PostgresController;
        match happening {
            Happening::Heartbeat => {
                self.heartbeat(id);
                self.check_guard(id);
            }
            Happening::Deadline(deadline, at) => {
                let armed =
                    |w: &Self| w.node(id).daemon.as_ref().is_some_and(|d| d.armed.contains(&(deadline, at)));
                if armed(self) {
                    self.observe(id, Actor::Clock, Observation::DeadlinePassed(deadline));
                    if armed(self) {
                        self.for_daemon(id, DEADLINE_AGAIN, Happening::Deadline(deadline, at));
                    }
                }
            }
            Happening::StrayDeadline(deadline) => self.fire_stray(id, deadline),
            Happening::ProbeArrives(probe, number) => self.probe_arrives(id, probe, number),
            Happening::ProbeEnds(probe, report) => self.probe_ends(id, probe, report),
            Happening::Delivery { from, message, tries } => self.deliver(id, from, message, tries),
            Happening::Flushed { upto } => self.flushed(id, upto),
            Happening::Connected { peer, peer_run } => self.connected(id, peer, peer_run),
            Happening::Disconnected { peer, refused } => self.disconnected(id, peer, refused),
            Happening::GuardReplied(report) => self.observe(id, hand, Observation::GuardReported(report)),
            Happening::GuardFound => self.guard_found(id),
            Happening::FencesAlone => self.fence(id, false),
            Happening::FenceEnded(outcome) => {
                if outcome.nothing_left {
                    self.report_shutdown(id);
                    self.report_wal_end(id);
                }
                self.observe(id, hand, Observation::FenceCompleted(*outcome));
            }
            Happening::FreezeEnded { turn, .. }
            | Happening::PromotionEnded { turn, .. }
            | Happening::FollowPoll { turn, .. }
            | Happening::FollowEnded { turn, .. }
            | Happening::RepointPoll { turn, .. }
            | Happening::ReplayPoll { turn, .. }
            | Happening::SalvageEnds { turn, .. }
            | Happening::CatchUpPoll { turn, .. }
                if !self.has_turn(id, turn) => {}
            Happening::FreezeEnded { turn, term, outcome } => {
                self.freeze_ended(id, turn, term, outcome.map(|o| *o));
            }
            Happening::PromotionEnded { term, outcome, .. } => {
                if matches!(*outcome, PromotionOutcome::Promoted { .. }) {
                    self.report_sessions(id, None);
                }
                self.promotion_ended(id, term, *outcome);
            }
            Happening::FollowPoll { turn, term, primary, started } => {
                self.follow_poll(id, turn, term, primary, started);
            }
            Happening::FollowEnded { term, outcome, .. } => {
                let outcome = *outcome;
                if matches!(outcome, FollowOutcome::Diverged { .. }) {
                    self.plan_rebuild(id);
                }
                self.observe(id, hand, Observation::FollowCompleted { term, outcome, commands: vec![] });
            }
            Happening::CatchUpPoll { turn, term, from, until, started } => {
                self.catch_up_poll(id, turn, (term, from, until), started);
            }
            Happening::RepointPoll { turn, upstream, started } => {
                self.repoint_poll(id, turn, upstream, started)
            }
            Happening::SalvageEnds { term, .. } => self.end_salvage(id, term),
            Happening::ReplayPoll { turn, term, until } => self.replay_poll(id, turn, term, until),
            Happening::RejoinPoll { term, run, started } => self.rejoin_poll(id, term, run, started),
            Happening::SyncPoll { started, session } => self.sync_poll(id, started, session),
            Happening::StoreTended => self.tend_wal_store(id),
            Happening::StoreReceives(stream) => self.store_receives(id, stream),
            // A daemon that never saw the postmaster does not report its exit either.
            Happening::PostmasterGone if self.node(id).sight != Sight::Whole => {}
            Happening::PostmasterGone => {
                let sealed = self.node(id).postgres.as_ref().is_some_and(|p| p.signal);
                self.observe(id, hand, Observation::PostmasterGone { sealed });
                self.report_remains(id);
            }
            Happening::RemainsRead { clean_shutdown, end } => self.read_remains(id, clean_shutdown, end),
            Happening::ReceiverEnded => self.observe(id, hand, Observation::ReceiverEnded),
            Happening::Observed(actor, observation) => self.observe(id, actor, *observation),
            Happening::DaemonStops => {
                self.crash_daemon(id);
                // The operator who stopped the daemon starts it again, even if the stop took longer than expected.
                let soon = self.now().plus(Nanos::from_millis(2_000));
                self.queue.at(soon.max(self.node(id).daemon_down_until), Event::StartDaemon(id));
            }
        }
    }

    fn heartbeat(&mut self, id: MemberId) {
        let flushed = Seq(self.node(id).log.flushed as u64);
        let due = LogEvent::Observed(Observation::HeartbeatDue { flushed });
        self.observe_event(id, Actor::Clock, due);
        self.flush_for_snapshot(id);
        self.tend_wal_store(id);
        let node = self.node(id);
        let primary = node.daemon.as_ref().and_then(|d| d.watch.primary());
        let has_postgres = node.postgres.is_some();
        if has_postgres {
            self.probe(id, id, ProbeKind::Heartbeat);
        }
        if let Some(primary) = primary.filter(|p| *p != id) {
            self.probe(id, primary, ProbeKind::Heartbeat);
        }
        let open: Vec<MemberId> = match self.node(id).daemon.as_ref() {
            Some(d) => {
                self.scenario.ids().filter(|p| *p != id && d.connected[usize::from(p.0)].is_none()).collect()
            }
            None => return,
        };
        for peer in open {
            self.connect(id, peer);
        }
        let every = self.node(id).settings.heartbeat_interval;
        let now = self.now();
        let due = coarse(self.node(id).grain, now, now.plus(every));
        self.for_daemon(id, due.since(now), Happening::Heartbeat);
    }

    // ---- probes -----------------------------------------------------------------------------

    pub(super) fn probe(&mut self, id: MemberId, target: MemberId, kind: ProbeKind) {
        let started = self.now();
        let number = self.network.number(id, target);
        let latency = if id == target {
            Nanos(self.draws.draw(Domain::Probe, &[u64::from(id.0), number]).between(300, 2_000) * 1_000)
        } else {
            self.network.latency(started, id, target, number)
        };
        let probe = Probe { target, kind, started };
        let timeout = Nanos::from_millis(self.scenario.timings.probe_ms);
        // The prober's timeout does not wait for a congested link.
        if latency > timeout && self.scenario.clogged_probes_time_out {
            let report = self.reports.put(ProbeReport::Failed(ProbeFailure::TimedOut));
            return self.for_daemon(id, timeout, Happening::ProbeEnds(probe, report));
        }
        self.for_daemon(id, latency, Happening::ProbeArrives(probe, number));
    }

    fn probe_arrives(&mut self, id: MemberId, probe: Probe, number: u64) {
        let (now, target) = (self.now(), probe.target);
        let asking = self.node(id);
        if now < asking.no_descriptors_until || id != target && now < asking.names_fail_until {
            let report = self.reports.put(ProbeReport::Failed(ProbeFailure::NotAsked));
            return self.for_daemon(id, Nanos(0), Happening::ProbeEnds(probe, report));
        }
        let there = self.node(target);
        let reached = there.runs(now) && self.network.connects(now, id, target);
        let rejected = there.rejects.filter(|(_, until)| id != target && now < *until);
        let found = match &there.postgres {
            Some(_) if reached && rejected.is_some() => rejected.map(|(how, _)| turned_away(how)),
            Some(p) if id == target && there.sight == Sight::OtherCluster => {
                Some(ProbeReport::Answered(p.other_primary(&self.histories)))
            }
            Some(p) if reached => {
                p.probed(now, &self.histories).map(|it| p.unless_sessionless(it, id == target))
            }
            _ => None,
        };
        let deadline = probe.started.plus(Nanos::from_millis(self.scenario.timings.probe_ms));
        let timed_out = ProbeReport::Failed(ProbeFailure::TimedOut);
        let back = if id == target { Nanos(1_000) } else { self.network.latency(now, target, id, number) };
        let slow = if now < there.slow_answers.1 { there.slow_answers.0 } else { Nanos(0) };
        let back = Nanos(back.0 + slow.0);
        let (at, report) = match found {
            Some(report) if now.plus(back) < deadline => (now.plus(back), report),
            Some(ProbeReport::Answered(_)) if slow > Nanos(0) && !self.scenario.slow_is_unreachable => {
                (deadline, ProbeReport::Failed(ProbeFailure::Unanswered))
            }
            _ => (deadline, timed_out),
        };
        if let Some(run) = self.node(id).daemon_run() {
            let report = self.reports.put(report);
            self.queue.at(at, Event::Daemon(id, run, Happening::ProbeEnds(probe, report)));
        }
    }

    fn probe_ends(&mut self, id: MemberId, Probe { target, kind, started }: Probe, report: Parcel) {
        let now = self.now();
        let report = self.reports.take(report);
        let node = self.node(id);
        let thawed = node.daemon.as_ref().map_or(node.thawed_at, |d| d.thawed_at.max(node.thawed_at));
        // D4: a prober that was suspended during its probe reports the stall.
        let stalled = if thawed > started { now.since(started) } else { Nanos(0) };
        let took = now.since(started);
        if target == id {
            if let ProbeReport::Answered(answer) = report {
                self.report_sessions(id, Some(answer.postmaster_started));
            }
            self.report_identity(id, &report);
        }
        if target == id && matches!(report, ProbeReport::Answered(a) if a.receiver) {
            self.report_sender(id);
        }
        let observed = Observation::ProbeCompleted { target, kind, report, took, stalled };
        self.observe_event(id, Actor::HeartbeatProber, LogEvent::Observed(observed));
        if id == target && matches!(report, ProbeReport::Answered(_)) {
            self.read_history_file(id);
            self.read_first_record(id);
            self.check_history(id);
        }
        if id == target
            && kind == ProbeKind::Heartbeat
            && !matches!(report, ProbeReport::Failed(why) if why != ProbeFailure::Unanswered)
        {
            self.check_service(id);
        }
    }

    /// Reports the member that the WAL receiver streams from whenever it changes, as the prober does from
    /// `pg_stat_wal_receiver`.
    fn report_sender(&mut self, id: MemberId) {
        let node = self.node_mut(id);
        let sender = node.postgres.as_ref().and_then(|p| p.receiver.map(|r| (p.run, r.source)));
        let (Some(daemon), Some((run, source))) = (node.daemon.as_mut(), sender) else { return };
        if daemon.reported_sender.replace((run, source)) != Some((run, source)) {
            self.observe(id, Actor::HeartbeatProber, Observation::ReceiverSeen { from: Some(source) });
        }
    }

    // ---- messages ---------------------------------------------------------------------------

    /// Sends a message. The message is moved out of `message`.
    pub(super) fn send(&mut self, id: MemberId, to: MemberId, sent_by: Seq, message: &mut Message) {
        let run = self.node(id).daemon.as_ref().and_then(|d| d.connected[usize::from(to.0)]);
        let is_judged = matches!(
            message,
            Message::VoteGranted(_) | Message::LeaseGranted(_) | Message::RenewalRequested(_)
        );
        if self.reports_facts && is_judged {
            self.fact(Fact::Sent { from: id, to, message: message.clone() });
        }
        let Some(run) = run else { return };
        let now = self.now();
        let number = self.network.number(id, to);
        let copies = self.network.copies(&self.draws, now, id, to, number);
        for copy in 0..u64::from(copies) {
            let last = copy + 1 == u64::from(copies);
            let latency = self.network.latency(now, id, to, number + copy * 1_000_000_007);
            let message =
                if last { std::mem::replace(message, Message::HistoryRequested) } else { message.clone() };
            let received = Observation::MessageReceived { from: id, sent_by, message };
            let message = self.messages.put(LogEvent::Observed(received));
            let delivery = Happening::Delivery { from: id, message, tries: 0 };
            self.queue.after(latency, Event::Daemon(to, run, delivery));
        }
    }

    fn deliver(&mut self, id: MemberId, from: MemberId, message: Parcel, tries: u8) {
        let open = self.node(id).daemon.as_ref().is_some_and(|d| d.connected[usize::from(from.0)].is_some());
        if !self.network.reaches(from, id) || !open {
            if tries < TRIES_MAX {
                let again = Happening::Delivery { from, message, tries: tries + 1 };
                self.for_daemon(id, if open { TRY_AGAIN } else { Nanos(1_000_000) }, again);
            } else {
                drop(self.messages.take(message));
            }
            return;
        }
        let received = self.messages.take(message);
        self.observe_event(id, Actor::PeerLink, received);
    }

    // ---- freezing, promoting, following -----------------------------------------------------

    pub(super) fn freeze(&mut self, id: MemberId, term: Term) {
        let now = self.now();
        let turn = self.begin_turn(id, None);
        let unseen_until = self.node(id).freeze_unseen_until;
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        // Only a running instance receives the order. An instance that starts later starts its WAL receiver as it was
        // configured.
        let reported = p.process == Process::Up && !p.is_halted(now);
        // While replay is paused, the WAL receiver keeps streaming for some time after the order.
        p.freezes = reported && now < unseen_until && p.receiver.is_some();
        p.held |= reported && !p.freezes;
        let had = reported && !p.freezes && p.receiver.take().is_some();
        let run = p.run;
        if p.freezes {
            self.queue.at(unseen_until, Event::FreezeBites(id, run));
        }
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        let conninfo = p.upstream.map_or(String::new(), |u| format!("host=node{}", u.0 + 1));
        if had {
            self.for_daemon(id, Nanos(1_000_000), Happening::ReceiverEnded);
        }
        let recorded = Observation::UpstreamRecorded { primary_conninfo: conninfo };
        self.observe(id, Actor::PostgresController, recorded);
        let takes = self.takes_us(id, 5_000, 60_000);
        self.for_daemon(id, takes, Happening::FreezeEnded { turn, term, outcome: None });
    }

    fn freeze_ended(&mut self, id: MemberId, turn: Turn, term: Term, outcome: Option<FreezeOutcome>) {
        let now = self.now();
        let node = self.node(id);
        let Some(p) = &node.postgres else { return };
        let unseen = |why: &str| FreezeOutcome::NotObserved { why: why.to_owned() };
        let late = Nanos(node.settings.freeze_timeout.0.saturating_sub(100_000_000));
        let checked = match p.process {
            _ if outcome.is_some() => outcome.clone(),
            _ if now < node.freeze_unseen_until || p.is_halted(now) => None,
            Process::Down => Some(FreezeOutcome::NothingRuns),
            Process::Starting => None,
            Process::Up if !p.in_recovery || p.receiver.is_some() || !p.held => None,
            Process::Up => Some(p.frozen_outcome(&self.histories)),
        };
        match checked {
            Some(outcome) => {
                if outcome == FreezeOutcome::NothingRuns {
                    self.report_wal_end(id);
                }
                let observed = Observation::FreezeCompleted { term, outcome };
                self.observe(id, Actor::PostgresController, observed);
            }
            None => {
                let outcome = Some(Box::new(unseen("the check timed out")));
                self.for_daemon(id, late, Happening::FreezeEnded { turn, term, outcome });
            }
        }
    }

    /// E14: reads where the WAL of the announced primary ends.
    fn report_wal_end(&mut self, id: MemberId) {
        let node = self.node(id);
        if node.view().is_some_and(|view| view.primary() == Some(id)) {
            let end = node.postgres.as_ref().map(|p| p.lsn);
            self.observe(id, Actor::PostgresController, Observation::WalEndRead { end });
        }
    }

    pub(super) fn promote(&mut self, id: MemberId, term: Term, named: Option<i64>) {
        let now = self.now();
        self.fact(Fact::PromotionSent { member: id, term });
        let turn = self.begin_turn(id, Some(term));
        let repeated = self.note_attempt(id, term);
        let mut takes = self.takes_us(id, 20_000, 250_000);
        let later = self.takes_us(id, 500_000, 4_000_000);
        let histories = self.histories.clone();
        let node = self.node_mut(id);
        let fault = node.promotion_fault.filter(|(_, until)| now < *until).map(|(f, _)| f);
        let run = node.daemon_run().unwrap_or_default();
        let Some(p) = node.postgres.as_mut() else { return };
        let unknown = || PromotionOutcome::Unknown { why: "PostgreSQL did not answer in time".to_owned() };
        // A repeated promotion may already have taken effect, so it is not reported as failed.
        let unless_repeated = |outcome| if repeated { unknown() } else { outcome };
        let failed = |why: &str| unless_repeated(PromotionOutcome::Failed { why: why.to_owned() });
        let ended = |outcome| Happening::PromotionEnded { turn, term, outcome: Box::new(outcome) };
        let promoted = Event::PostgresPromoted(id, p.run);
        // The promotion is not validated for an instance that has already left recovery.
        let writes = p.process == Process::Up && !p.in_recovery;
        if let Some(asked) = named.filter(|asked| p.lives() && !writes && *asked != p.name()) {
            let outcome = unless_repeated(PromotionOutcome::Refused { asked, found: p.name() });
            return self.for_daemon(id, takes, ended(outcome));
        }
        match fault {
            Some(PromotionFault::Vetoed | PromotionFault::Failed | PromotionFault::DoneThenUnknown)
                if writes => {}
            Some(PromotionFault::Vetoed) => {
                let why = "validation_command refused the promotion".to_owned();
                let outcome = unless_repeated(PromotionOutcome::Vetoed { why });
                return self.for_daemon(id, takes, ended(outcome));
            }
            Some(PromotionFault::Failed) => {
                return self.for_daemon(id, takes, ended(failed("PostgreSQL refused the promotion")));
            }
            Some(PromotionFault::UnknownNotDone) => return self.for_daemon(id, later, ended(unknown())),
            Some(PromotionFault::UnknownDoneLater) => {
                self.queue.after(Nanos(later.0 + takes.0), promoted);
                return self.for_daemon(id, takes, ended(unknown()));
            }
            Some(PromotionFault::DoneThenUnknown) => {
                self.queue.after(takes, promoted);
                return self.for_daemon(id, Nanos(takes.0 + later.0), ended(unknown()));
            }
            Some(PromotionFault::ReportLost) => return self.queue.after(takes, promoted),
            Some(PromotionFault::DoneThenCrash) => {
                let dies = Event::PostgresKilled(id, p.run);
                self.queue.after(takes, promoted);
                return self.queue.after(Nanos(takes.0 + 1_000_000), dies);
            }
            Some(PromotionFault::HalfDoneThenCrash) => {
                let dies = Event::PostgresHalfPromoted(id, p.run);
                node.promoting = Some((term, run, turn));
                return self.queue.after(takes, dies);
            }
            Some(PromotionFault::Slow) => takes = Nanos(takes.0 + SLOW_PROMOTION.0),
            None => {}
        }
        if p.process != Process::Up {
            return self.for_daemon(id, takes, ended(failed("PostgreSQL is not running")));
        }
        if !p.in_recovery {
            let branch = histories.get(p.branch);
            let switched_at = branch.parent.map_or(p.lsn, |(_, at)| at);
            let outcome = PromotionOutcome::Promoted {
                timeline: branch.timeline,
                switched_at,
                system_id: p.system_id(),
            };
            return self.for_daemon(id, takes, ended(outcome));
        }
        if !node.guard.reached {
            // E8: the guard is checked last, just before PostgreSQL receives the order.
            return self.for_daemon(id, takes, ended(failed("no guard is connected")));
        }
        node.promoting = Some((term, run, turn));
        self.queue.after(takes, promoted);
    }

    pub(super) fn follow(&mut self, id: MemberId, term: Term, primary: MemberId) {
        let turn = self.begin_turn(id, None);
        self.point_at(id, primary);
        let started = self.now();
        self.for_daemon(id, POLL, Happening::FollowPoll { turn, term, primary, started });
    }

    pub(super) fn point_at(&mut self, id: MemberId, source: MemberId) {
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        p.held = false;
        p.freezes = false;
        p.upstream = Some(source);
        p.receiver = None;
        let run = p.run;
        self.queue.after(Nanos(5_000_000), Event::ReceiverStarts(id, run));
    }

    fn follow_poll(&mut self, id: MemberId, turn: Turn, term: Term, primary: MemberId, started: SimNanos) {
        let elapsed = self.now().since(started);
        let limit = self.node(id).settings.follow_timeout;
        self.repair_wal(id, primary);
        let Some(p) = &self.node(id).postgres else { return };
        let source = self.node(primary).postgres.as_ref();
        let outcome = match (p.receiver, p.process) {
            _ if p.upstream != Some(primary) || p.held => return,
            (_, Process::Down) => Some(FollowOutcome::Failed { why: "PostgreSQL is not running".to_owned() }),
            (Some(r), _) if r.source == primary && r.loops && elapsed > LOOPS_MAX => {
                Some(FollowOutcome::Diverged {
                    why: "the standby reports streaming, but replay makes no progress".to_owned(),
                })
            }
            (Some(r), _) if r.source == primary && !r.loops => {
                source.filter(|s| s.branch == p.branch).map(|s| FollowOutcome::Streaming {
                    timeline: self.histories.get(s.branch).timeline,
                    lsn: Some(p.lsn),
                })
            }
            _ => None,
        };
        match outcome {
            Some(outcome) => {
                let outcome = Box::new(outcome);
                self.for_daemon(id, Nanos(1_000), Happening::FollowEnded { turn, term, outcome });
            }
            None if elapsed > limit => {
                let outcome =
                    Box::new(FollowOutcome::Failed { why: "streaming did not start in time".to_owned() });
                self.for_daemon(id, Nanos(1_000), Happening::FollowEnded { turn, term, outcome });
            }
            None => self.for_daemon(id, POLL, Happening::FollowPoll { turn, term, primary, started }),
        }
    }

    /// Returns the outcome of a complete fence.
    pub(super) fn fenced(killed: u32, took: Nanos) -> FenceOutcome {
        FenceOutcome { sealed: true, nothing_left: true, killed, took, trouble: None }
    }
}

/// Returns the report of a probe whose connection is rejected by the network.
const fn turned_away(how: Rejection) -> ProbeReport {
    ProbeReport::Failed(match how {
        Rejection::Refused => ProbeFailure::Refused,
        Rejection::Reset => ProbeFailure::Reset,
        Rejection::Unreachable => ProbeFailure::Unreachable,
    })
}
