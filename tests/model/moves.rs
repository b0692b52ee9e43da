//! Applies an action to the daemons and to their environment.

use super::actions::Action;
use super::bounds::FRESH;
use super::judge::{LOST, RESTARTED};
use super::state::{Host, Postgres, State, Task};
use super::steps::ClusterModel;
use pgfo_core::{CORE_REVISION, Effect, Nanos, Plant, planted};
use pgfo_events::rejoin::{RejoinRequest, RunId};
use pgfo_events::{
    BootId, GuardReport, Incarnation, LogFound, MemberId, Message, Observation, OperatorRequest,
    PauseRequest, ProbeFailure, ProbeKind, ProbeReport, ProcessIdentity, ProcessStart, Term,
};
use pgfo_replay::Seq;
use pgfo_simulator::Guard;
use pgfo_simulator::voters_request;
use std::sync::Arc;

impl ClusterModel {
    pub(super) fn act(&self, s: &mut State, action: &Action) {
        match action {
            Action::Arrives(e) => self.arrive(s, e),
            Action::Deadline(id, d) => {
                let boot = self.boot(s, *id);
                let host = &mut s.hosts[usize::from(id.0)];
                let due = host.mind.deadlines.iter().find(|e| e.0 == *d).map_or(boot, |e| e.1);
                host.ahead += due.nanos_since(boot);
                self.observe(s, *id, &Observation::DeadlinePassed(*d));
            }
            Action::Early(id, d) => self.observe(s, *id, &Observation::DeadlinePassed(*d)),
            Action::Beats(id) => {
                let now = s.now;
                let host = &mut s.hosts[usize::from(id.0)];
                let already = if host.beats.0 == now { host.beats.1 } else { 0 };
                self.observe(s, *id, &Observation::HeartbeatDue { flushed: Seq(0) });
                if s.touched {
                    let limited = self.bounds.beats > 0;
                    s.hosts[usize::from(id.0)].beats = if limited { (now, already + 1) } else { (0, 0) };
                }
            }
            Action::Hears(id, from) => {
                let beat = self.peek(s, *from, &Observation::HeartbeatDue { flushed: Seq(0) });
                for effect in &beat.effects {
                    if let Effect::Send { to, message: Message::Heartbeat(h) } = effect
                        && to == id
                    {
                        let mut h = (**h).clone();
                        // The flushed marks of M1 need sequence numbers of the log, which a state does not contain.
                        h.heard_flushed.clear();
                        h.flushed.seq = Seq(0);
                        self.receive(s, *id, *from, Message::Heartbeat(h.into()));
                        break;
                    }
                }
            }
            Action::IsAnswered(id) => {
                for by in self.there(s).filter(|b| b != id) {
                    self.answer(s, *id, by);
                }
            }
            Action::LosesSight(id) => self.lose_sight(s, *id),
            Action::AllLoseSight => {
                s.spent.outages += 1;
                for id in self.there(s).filter(|id| super::Bounds::within(self.bounds.blind, *id)) {
                    self.lose_sight(s, id);
                }
            }
            Action::Sees(id) => {
                let target = s.hosts[usize::from(id.0)].mind.view().primary().unwrap_or(MemberId(0));
                if let Some(p) = s.hosts[usize::from(target.0)].postgres {
                    let report = ProbeReport::Answered(p.answer(&s.lines));
                    self.observe(s, *id, &Self::probe(target, ProbeKind::Heartbeat, report));
                }
            }
            Action::ProbesOwn(id) => self.check_own_postgres(s, *id),
            Action::Does(id, task) => self.work(s, *id, *task),
            Action::Fails(id, term, mishap) => self.promote(s, *id, *term, Some(*mishap)),
            Action::Streams(id) => self.stream(s, *id),
            Action::Writes(id) => {
                s.spent.writes += 1;
                s.touched = true;
                if let Some(p) = &mut s.hosts[usize::from(id.0)].postgres {
                    p.lsn += 1;
                }
            }
            Action::PostmasterDies(id) => {
                s.spent.deaths += 1;
                Self::go_down(s, *id, false);
            }
            Action::PostgresStarts(id) => {
                s.spent.starts += 1;
                self.start(s, *id);
            }
            Action::Crashes { member, keeps_all, host } => {
                s.spent.crashes += 1;
                self.restart(s, *member, *keeps_all, *host, None);
            }
            Action::LosesLog(id) => {
                s.spent.log_losses += 1;
                let lost =
                    LogFound::PutAside { path: String::new(), why: "the file could not be read".to_owned() };
                self.restart(s, *id, true, false, Some(lost));
            }
            Action::Reloads(id) => {
                s.spent.reloads += 1;
                let mut settings = s.hosts[usize::from(id.0)].mind.view().settings.clone();
                settings.lease_duration.0 /= 2;
                let (settings, configuration_digest) = (settings.into(), String::new());
                self.observe(s, *id, &Observation::SettingsChanged { settings, configuration_digest });
            }
            Action::ChangesVoters(id) => {
                let voters = self
                    .bounds
                    .voter_requests
                    .get(usize::from(s.spent.voter_requests))
                    .copied()
                    .unwrap_or_default();
                s.spent.voter_requests += 1;
                let view = s.hosts[usize::from(id.0)].mind.view();
                let list = voters_request(view, |member| super::Bounds::within(voters, member));
                let asked = OperatorRequest::ChangeMembers(Arc::new(list));
                self.observe(s, *id, &Observation::OperatorRequested(asked));
            }
            Action::SwitchesOver(id) => {
                s.spent.switchovers += 1;
                let asked = OperatorRequest::SwitchOver { to: None, drain: Nanos(0) };
                self.observe(s, *id, &Observation::OperatorRequested(asked));
            }
            Action::Pauses(id) => {
                s.spent.pauses += 1;
                let request = PauseRequest { lasts: FRESH, by: String::new(), why: String::new() };
                self.observe(
                    s,
                    *id,
                    &Observation::OperatorRequested(OperatorRequest::Pause(Arc::new(request))),
                );
            }
            Action::Resumes(id) => {
                self.observe(
                    s,
                    *id,
                    &Observation::OperatorRequested(OperatorRequest::Resume { confirmed: false }),
                );
            }
            Action::WantsRejoin { at, member } => {
                s.spent.rejoins += 1;
                let (run, term) =
                    (RunId(s.spent.rejoins.into()), s.hosts[usize::from(at.0)].mind.view().announced_term());
                let request = RejoinRequest { run, term, dry_run: false, rebuild: false, timeout: Nanos(0) };
                let asked = OperatorRequest::Rejoin { member: *member, request };
                self.observe(s, *at, &Observation::OperatorRequested(asked));
            }
            Action::Synchronizes(id, mishap) => self.synchronize(s, *id, *mishap),
            Action::Excludes { at, member } => {
                s.spent.exclusions += 1;
                let excluded = &s.hosts[usize::from(at.0)].mind.view().quorum_commit.standbys.excluded;
                let ends = excluded.get(member).is_some_and(|until| *until > self.boot(s, *at));
                let asked = OperatorRequest::ExcludeFromSync {
                    member: *member,
                    lasts: if ends { Nanos(0) } else { FRESH },
                };
                self.observe(s, *at, &Observation::OperatorRequested(asked));
            }
            Action::LosesHost(id) => self.lose_host(s, *id),
            Action::TimePasses => self.pass_time(s),
        }
    }

    /// Nothing of a lost host matters any more, except for the messages that it has sent.
    fn lose_host(&self, s: &mut State, id: MemberId) {
        s.touched = true;
        s.spent.lost_hosts |= 1 << id.0;
        let host = &mut s.hosts[usize::from(id.0)];
        let stopped = |p| Postgres { up: false, receiver: None, opened_at: 0, ..p };
        (host.mind, host.durable, host.guard) = (self.blank(id), None, Guard::new(0));
        (host.postgres, host.replication, host.beats) = (host.postgres.map(stopped), None, (0, 0));
        host.tasks.clear();
        s.network.retain(|e| e.to != id);
        let ticks = s.spent.ticks;
        self.let_promises_expire(s);
        s.spent.ticks = ticks;
        for other in self.there(s) {
            self.observe(s, other, &Observation::PeerDisconnected { member: id, refused: false });
            self.lose_sight(s, other);
        }
    }

    /// Advances the clock until no member has a valid promise.
    pub(super) fn let_promises_expire(&self, s: &mut State) {
        let is_bound = |s: &State, id: MemberId| {
            let promise = s.hosts[usize::from(id.0)].mind.view().voting.promise;
            promise.is_some_and(|p| p.until > self.boot(s, id))
        };
        while self.bounds.ids().any(|id| is_bound(s, id)) {
            self.pass_time(s);
        }
    }

    fn lose_sight(&self, s: &mut State, id: MemberId) {
        let target = s.hosts[usize::from(id.0)].mind.view().primary().unwrap_or(MemberId(0));
        let report = ProbeReport::Failed(ProbeFailure::TimedOut);
        self.observe(s, id, &Self::probe(target, ProbeKind::Heartbeat, report));
    }

    pub(super) fn receive(&self, s: &mut State, to: MemberId, from: MemberId, message: Message) {
        s.hosts[usize::from(to.0)].count_grant(from, &message);
        self.observe(s, to, &Observation::MessageReceived { from, sent_by: Seq(0), message });
    }

    pub(super) fn peek(
        &self,
        s: &State,
        id: MemberId,
        observation: &Observation,
    ) -> Arc<super::member::Thought> {
        self.thinker.think(&s.hosts[usize::from(id.0)].mind, self.boot(s, id), observation)
    }

    /// E1: a pre-vote response binds no member, so the request and the response are one action.
    pub(super) fn answer(&self, s: &mut State, id: MemberId, by: MemberId) {
        let host = &s.hosts[usize::from(id.0)];
        let Some((number, about)) = host.asking else { return };
        let nonce = host.mind.view().process.nonce;
        let message = Message::PreVoteAsked { nonce, number, about };
        let asked = Observation::MessageReceived { from: id, sent_by: Seq(0), message };
        let thought = self.peek(s, by, &asked);
        let said = thought.effects.iter().find_map(|e| match e {
            Effect::Send { to, message: m @ Message::PreVoteAnswered(_) } if *to == id => Some(m.clone()),
            _ => None,
        });
        if let Some(message) = said {
            self.receive(s, id, by, message);
        }
    }

    pub(super) fn check_own_postgres(&self, s: &mut State, id: MemberId) {
        let Some(p) = s.hosts[usize::from(id.0)].postgres else { return };
        let report = if p.up {
            ProbeReport::Answered(p.answer(&s.lines))
        } else {
            ProbeReport::Failed(ProbeFailure::Refused)
        };
        self.observe(s, id, &Self::probe(id, ProbeKind::Heartbeat, report));
        if let Some(fork) = s.hosts[usize::from(id.0)].mind.view().history_fork(&s.lines.history_file(p.line))
        {
            self.observe(s, id, &Observation::HistoryChecked(pgfo_events::HistoryCheck::Forked(fork)));
        }
    }

    // ---- PostgreSQL, hosts, time ------------------------------------------------------------

    pub(super) fn go_down(s: &mut State, id: MemberId, seal: bool) {
        s.touched = true;
        let host = &mut s.hosts[usize::from(id.0)];
        let Some(p) = &mut host.postgres else { return };
        p.sealed |= seal;
        if std::mem::take(&mut p.suspended) {
            host.guard.begin_fence();
            host.guard.fencing = false;
        }
        p.receiver = None;
        if std::mem::replace(&mut p.up, false) {
            host.tasks.insert(Task::ReportGone);
        }
    }

    /// Starts PostgreSQL. L9: the instance starts unsealed only with a valid lease from this boot, or during a pause.
    pub(super) fn start(&self, s: &mut State, id: MemberId) {
        s.touched = true;
        let boot = self.boot(s, id);
        let host = &mut s.hosts[usize::from(id.0)];
        let view = host.mind.view();
        let is_valid = view
            .leadership
            .tenure
            .zip(view.leadership.lease)
            .is_some_and(|(t, lease)| lease.term == t && boot < lease.until);
        // Q8: with quorum commit, a valid lease does not suffice.
        let may = is_valid && host.guard.armed().is_some() && view.sync_state().is_none()
            || view.pause_protects() && view.leadership.tenure.is_some();
        let Some(p) = &mut host.postgres else { return };
        p.up = true;
        p.started += 1;
        p.sealed |= !(p.in_recovery || may || planted(Plant::StartsUnsealed));
        p.in_recovery |= p.sealed;
        let sealed = p.sealed;
        if let Some(own) = host.replication.as_mut().map(Arc::make_mut) {
            own.reload();
            p.opened_at = if p.in_recovery { 0 } else { p.lsn };
        }
        host.tasks.remove(&Task::ReportGone);
        self.observe(s, id, &Observation::PostmasterSeen { pid: 1, sealed });
        self.check_own_postgres(s, id);
    }

    /// Restarts a daemon in one step. Its downtime is modeled by the time in which no action happens on it.
    pub(super) fn restart(
        &self,
        s: &mut State,
        id: MemberId,
        keeps_all: bool,
        host_too: bool,
        lost: Option<LogFound>,
    ) {
        let bit = 1_u8 << id.0;
        // L14: the guard kills a suspended primary whose daemon exits.
        if host_too || s.hosts[usize::from(id.0)].guard.suspended().is_some() {
            Self::go_down(s, id, false);
        }
        let host = &mut s.hosts[usize::from(id.0)];
        s.touched = true;
        let left = host.durable.take().filter(|_| !keeps_all);
        if let Some(left) = left {
            host.mind = left;
            self.pass(LOST);
        }
        if s.ghosts.votes.iter().any(|v| v.voter == id) {
            self.pass(RESTARTED);
        }
        let host = &mut s.hosts[usize::from(id.0)];
        if lost.is_some() {
            host.mind = self.blank(id);
            host.logs += 1;
            s.ghosts.forgot |= bit;
        }
        let host = &mut s.hosts[usize::from(id.0)];
        host.runs += 1;
        // A rejoin runs in a separate process.
        host.tasks.retain(|task| matches!(task, Task::PutBack(_)) && !host_too);
        if let Some(own) = host.replication_mut() {
            own.restart();
        }
        host.asking = None;
        host.beats = (0, 0);
        host.granted = (Term(0), 0);
        if host_too {
            host.guard.restart(host.runs);
        }
        let start = self.start_of(s, id, host_too, lost);
        self.observe(s, id, &start);
        if s.ghosts.forgot & bit == 0 {
            s.judge_memory(id);
        }
        let host = &s.hosts[usize::from(id.0)];
        let (armed, fenced) = (host.guard.armed(), host.guard.fenced());
        if let Some(p) = host.postgres {
            self.observe(s, id, &Observation::GuardReported(GuardReport::Present { armed }));
            if let Some(term) = fenced {
                self.observe(s, id, &Observation::GuardReported(GuardReport::Fenced { term }));
            }
            if p.up {
                self.observe(s, id, &Observation::PostmasterSeen { pid: 1, sealed: p.sealed });
                self.check_own_postgres(s, id);
            } else {
                self.observe(s, id, &Observation::PostmasterGone { sealed: p.sealed });
            }
        }
        self.report_store(s, id);
        // After a log was lost, the heartbeats are received later, as separate actions.
        if self.bounds.prompt && s.hosts[usize::from(id.0)].runs > 1 {
            for from in self.there(s).filter(|f| *f != id) {
                self.act(s, &Action::Hears(id, from));
            }
        }
    }

    /// Returns the observation that a process records when it starts. `runs` is the number of the process.
    pub(super) fn start_of(
        &self,
        s: &State,
        id: MemberId,
        host_too: bool,
        lost: Option<LogFound>,
    ) -> Observation {
        let host = &s.hosts[usize::from(id.0)];
        let number = u64::from(id.0 + 1) * 1_000;
        let old_boot = host.mind.view().process.boot_id.0;
        let boot = if host_too || old_boot == 0 { u128::from(number + host.runs) } else { old_boot };
        let process = ProcessIdentity {
            incarnation: Incarnation(number + host.logs),
            boot_id: BootId(boot),
            nonce: number + host.runs,
        };
        Observation::ProcessStarted(Box::new(ProcessStart {
            version: String::new(),
            core_revision: CORE_REVISION,
            settings: self.settings(id).clone(),
            configuration_digest: String::new(),
            process,
            log: lost.unwrap_or(LogFound::Intact),
        }))
    }

    /// Advances the clock. L6: the guard fences at its deadline, whatever the daemon does.
    pub(super) fn pass_time(&self, s: &mut State) {
        let Some(next) = self.next_moment(s) else { return };
        s.now = next;
        s.spent.ticks += 1;
        s.touched = true;
        for host in &mut s.hosts {
            host.ahead = 0;
        }
        for id in self.bounds.ids() {
            let boot = s.hosts[usize::from(id.0)].boot(s.now);
            let Host { guard, postgres, tasks, .. } = &mut s.hosts[usize::from(id.0)];
            if planted(Plant::WritesWithoutLease) || planted(Plant::GuardForgets) {
                continue;
            }
            let Some((term, _)) = guard.armed().filter(|(_, until)| *until <= boot) else { continue };
            if let Some(p) = postgres.as_mut().filter(|p| self.bounds.suspends && p.writes() && !p.sealed) {
                guard.suspend(boot);
                (p.suspended, p.sealed) = (true, true);
                tasks.insert(Task::ReportSuspended(term, boot));
            } else {
                guard.begin_fence();
                guard.fencing = false;
                Self::go_down(s, id, true);
            }
        }
    }
}
