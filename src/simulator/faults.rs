//! Starts and ends faults, and ends all of them at the heal time. Nothing here is random, because the scenario specifies every
//! fault.

use super::delays::LINK_IDLE;
use super::fact::Fact;
use super::fault::{Fault, Unserving};
use super::frozen::Frozen;
use super::guard::STALL_MAX;
use super::membership::{member_request, passive_request, voters_request};
use super::node::Node;
use super::postgres::{Fit, Postgres, Process};
use super::queue::{Event, Happening};
use super::time::{HostClock, SimNanos};
use super::visibility::Sight;
use super::world::World;
use pgfo_core::{Nanos, Quorum};
use pgfo_events::{
    Actor, BootId, Fencing, Incarnation, LogFound, MemberId, Observation, OperatorRequest, PauseRequest,
    Readiness, ReadinessFinding, RequestId,
};
use pgfo_replay::Seq;
use std::sync::Arc;

/// The minimum delay before a process that died is restarted.
pub(super) const RESTART: Nanos = Nanos::from_millis(100);

impl World {
    pub(super) fn begin_fault(&mut self, i: usize) {
        let Some(timed) = self.scenario.faults.get(i).cloned() else { return };
        if self.healed {
            return;
        }
        self.fact(Fact::FaultBegan(timed.clone()));
        self.log_line(|_| format!("-- fault: {:?}", timed.fault));
        let (now, until) = (self.now(), self.scenario.end_of(&timed));
        match timed.fault {
            Fault::KillPostgres { member } => self.kill_postgres(member),
            Fault::StopPostgres { member, .. } => {
                if let Some(p) = self.node_mut(member).postgres.as_mut() {
                    p.stopped_until = until;
                    let run = p.run;
                    self.postgres_killed(member, run);
                    self.queue_start(member, until);
                }
            }
            Fault::FreezePostgres { member, .. } => {
                // An instance that is suspended twice resumes when the longer suspension ends. Its pending events wait until
                // then.
                self.at_postgres(member, |p| p.frozen.extend(now, until));
                self.queue.at(until, Event::Thaw(member));
            }
            Fault::TooManyClients { member, .. } => self.at_postgres(member, |p| p.crowded_until = until),
            Fault::LagStandby { member, .. } => self.at_postgres(member, |p| p.lags_until = until),
            Fault::KillDaemon { member, .. } => {
                self.crash_daemon(member);
                self.daemon_returns(member, until);
            }
            Fault::StopDaemon { member, .. } | Fault::FencingOff { member, .. } => {
                if matches!(timed.fault, Fault::FencingOff { .. }) {
                    self.node_mut(member).settings.fencing = Fencing::Off;
                }
                self.deliver_when_running(member, Observation::OperatorRequested(OperatorRequest::Stop));
                self.node_mut(member).daemon_down_until = until;
                self.daemon_returns(member, until);
            }
            Fault::FreezeDaemon { member, .. } => {
                if let Some(d) = self.node_mut(member).daemon.as_mut() {
                    d.frozen.extend(now, until);
                    d.thawed_at = d.frozen.until;
                }
            }
            Fault::Interrupt { .. } => self.interruptions.push(timed),
            Fault::KillGuard { member } => self.kill_guard(member),
            Fault::KillBoundGuard { member } => self.kill_bound_guard(member),
            Fault::KillHost { member, .. } => self.kill_host(member, until),
            Fault::FreezeHost { member, .. } => {
                let node = self.node_mut(member);
                node.frozen.extend(now, until);
                node.thawed_at = node.frozen.until;
                self.queue.at(until, Event::Thaw(member));
                self.queue.at(now, Event::LinkIdle(member, member));
            }
            Fault::PowerCut { .. } => self.scenario.ids().for_each(|id| self.kill_host(id, until)),
            Fault::Cut { from, to, .. } => {
                self.cut(&from, &to, true);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::Split { one, other, .. } => {
                self.cut(&one, &other, true);
                self.cut(&other, &one, true);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::Loss { permille, .. } => self.network.loss = (permille, until),
            Fault::Duplicate { permille, .. } => self.network.duplicate = (permille, until),
            Fault::Delay { up_to_ms, .. } => self.network.delay = (up_to_ms, until),
            Fault::SlowMember { member, by_ms, .. } => {
                self.network.slow(member, Nanos::from_millis(by_ms), until);
            }
            Fault::SlowDisk { member, flush_ms, .. } => self.node_mut(member).log.slow = (until, flush_ms),
            Fault::DiskFull { member, .. } => {
                // A disk that is filled twice has space again when the longer fault ends.
                let log = &mut self.node_mut(member).log;
                log.full_until = until.max(log.full_until);
                let why = "no space left on device".to_owned();
                self.deliver_when_running(member, Observation::LogStalled { why });
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::LoseLog { member } => {
                self.crash_daemon(member);
                self.lose_log(member);
                self.daemon_returns(member, now.plus(RESTART));
            }
            Fault::RollBackLog { member, records, noticed } => {
                self.crash_daemon(member);
                self.roll_back_log(member, records, noticed);
                self.daemon_returns(member, now.plus(RESTART));
            }
            Fault::Promotion { member, fault, .. } => {
                self.node_mut(member).promotion_fault = Some((fault, until));
            }
            Fault::FreezeUnobserved { member, .. } => self.node_mut(member).freeze_unseen_until = until,
            Fault::StubbornBackend { member, .. } => self.node_mut(member).stubborn_until = until,
            Fault::Adopt { at, member } => {
                if !self.would_spoil(member) {
                    self.asked(at, OperatorRequest::Adopt { member });
                }
            }
            Fault::SwitchOver { at, to, drain_ms } => {
                let drain = Nanos::from_millis(drain_ms);
                // Like `pgfo switchover`, determine the successor first and then request that member by name.
                let found = self.node(at).view().and_then(|view| view.successor_for(to).ok());
                self.asked(at, OperatorRequest::SwitchOver { to: found.or(to), drain });
            }
            Fault::Pause { at, for_ms } => {
                let request = PauseRequest {
                    lasts: Nanos::from_millis(for_ms),
                    by: "dba".to_owned(),
                    why: String::new(),
                };
                self.asked(at, OperatorRequest::Pause(Arc::new(request)));
            }
            Fault::Restart { at, member } => {
                let postmaster_started = self.node(member).postgres.as_ref().map_or(0, |p| p.name());
                self.asked(at, OperatorRequest::Restart { member, postmaster_started });
            }
            Fault::StrayTimeline { member, bytes } => self.follow_stray_timeline(member, bytes),
            Fault::Rejoin { at, member } => self.ask_for_rejoin(at, member),
            Fault::Resume { at } => self.asked(at, OperatorRequest::Resume { confirmed: false }),
            Fault::ResumeVouched { at } => {
                if !self.is_primary_left(None) {
                    self.asked(at, OperatorRequest::Resume { confirmed: true });
                }
            }
            Fault::ChangeVoters { at, voters } => {
                if let Some(view) = self.node(at).view() {
                    let list = voters_request(view, |member| voters.contains(&member));
                    self.asked(at, OperatorRequest::ChangeMembers(Arc::new(list)));
                }
            }
            Fault::SetPassive { at, locations } => {
                if let Some(view) = self.node(at).view() {
                    let list = passive_request(view, |it| locations.iter().any(|location| location == it));
                    self.asked(at, OperatorRequest::ChangeMembers(Arc::new(list)));
                }
            }
            Fault::SessionlessRecovery { running, for_ms } => self.withhold_sessions(running, for_ms),
            Fault::ArchiveWal => self.archive_wal(),
            Fault::Abandon { at } => {
                if let Some(view) = self.node(at).view() {
                    let mut list = passive_request(view, |it| Some(it) != view.settings.location(at));
                    list.extensions.takeover = view.term_above_takeovers();
                    self.asked(at, OperatorRequest::ChangeMembers(Arc::new(list)));
                }
            }
            Fault::TakeOver { member } => {
                let location = |id: MemberId| self.node(member).settings.location(id);
                let is_lost =
                    self.nodes.iter().all(|n| location(n.id) == location(member) || !n.runs(self.now()));
                if let Some(view) =
                    self.node(member).view().filter(|_| is_lost && !self.is_primary_left(None))
                {
                    let list = passive_request(view, |it| Some(it) != location(member));
                    self.asked(member, OperatorRequest::TakeOver(Arc::new(list)));
                }
            }
            Fault::Remove { at, member, back } => {
                if let Some(view) = self.node(at).view() {
                    let list = member_request(view, member, self.node(member).postgres.is_none(), !back);
                    self.asked(at, OperatorRequest::ChangeMembers(Arc::new(list)));
                }
            }
            Fault::StartFails { member, touched, .. } => {
                self.node_mut(member).start_fails = Some((touched, until));
            }
            Fault::OtherSystem { member, .. } => {
                // The postmaster that an election has frozen is the one that is promoted, and its system identifier cannot change.
                let is_frozen = self.node(member).view().is_some_and(|view| view.frozen_at().is_some());
                self.at_postgres(member, |p| p.of_other_system = p.in_recovery && !is_frozen);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::Foresee { member } => {
                let what = "archive_command fails".to_owned();
                let found = ReadinessFinding {
                    hint: false,
                    check: "archive".to_owned(),
                    what,
                    remedy: String::new(),
                };
                let readiness = Readiness { found: vec![found], ..Readiness::default() };
                self.deliver_when_running(member, Observation::ReadinessChecked(Arc::new(readiness)));
            }
            Fault::OthersAreGone { member } => {
                if let Some(view) = self.node(member).view().filter(|_| !self.is_primary_left(Some(member))) {
                    let list = Arc::new(member_request(view, member, false, false));
                    let request = match self.tracks_commits {
                        true => OperatorRequest::ForceWithLoss { list: Some(list), replace_history: false },
                        false => OperatorRequest::OthersAreGone { list, replace_history: false },
                    };
                    self.asked(member, request);
                }
            }
            Fault::ReplaceHistory { member } if self.tracks_commits => {
                self.asked(member, OperatorRequest::ForceWithLoss { list: None, replace_history: true });
            }
            Fault::ReplaceHistory { member } => self.asked(member, OperatorRequest::ReplaceHistory),
            Fault::AdoptVouched { at, member } => {
                if !self.is_primary_left(Some(member)) && !self.would_spoil(member) {
                    self.asked(at, OperatorRequest::AdoptConfirmed { member });
                }
            }
            Fault::OutOfSight { member, alone, .. } => {
                self.turn_sight(member, Sight::Hidden, alone);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::WrongDirectory { member, alone, .. } => {
                self.turn_sight(member, Sight::Elsewhere, alone);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::WrongPort { member, .. } => {
                self.turn_sight(member, Sight::OtherCluster, true);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::Unidentified { member, .. } => self.node_mut(member).unidentified_until = until,
            Fault::CloneHost { member, memory, same_address, .. } => {
                self.clone_host(member, memory, same_address, until)
            }
            Fault::RestoreSnapshot { .. } => self.take_snapshot(i, until),
            other => self.begin_disturbance(i, until, other),
        }
    }

    pub(super) fn end_fault(&mut self, i: usize) {
        let Some(timed) = self.scenario.faults.get(i).cloned() else { return };
        match timed.fault {
            Fault::Cut { from, to, .. } => {
                self.cut(&from, &to, false);
                self.log_line(|_| format!("-- link restored from {:?} to {:?}", from, to));
            }
            Fault::Split { one, other, .. } => {
                self.cut(&one, &other, false);
                self.cut(&other, &one, false);
                self.log_line(|_| format!("-- link restored between {one:?} and {other:?}"));
            }
            Fault::DiskFull { member, .. } if self.now() >= self.node(member).log.full_until => {
                self.deliver_when_running(member, Observation::LogRecovered);
            }
            // The instance whose shutdown hung finally exits.
            Fault::NotServing { member, how: Unserving::StopHangs, .. } => {
                let stopped = |p: &Postgres| p.unserved.is_some_and(|u| u.run == p.run) && p.is_writable();
                let run = self.node(member).postgres.as_ref().filter(|p| stopped(p)).map(|p| p.run);
                if let Some(run) = run {
                    self.postgres_killed(member, run);
                    self.queue_start(member, self.now().plus(Nanos::from_millis(1_000)));
                }
            }
            Fault::DamageWal { member, .. } => self.reach_damage(member),
            Fault::ClientLinkDown { member, .. } => self.report_client_link(member),
            Fault::RestoreSnapshot { .. } => self.restore_snapshot(i),
            Fault::Flap { one, other, every_ms, .. } => self.flap(i, one, other, every_ms),
            Fault::OtherSystem { member, .. } => self.at_postgres(member, |p| p.of_other_system = false),
            Fault::WrongPort { member, .. } => self.turn_sight(member, Sight::Whole, true),
            Fault::OutOfSight { member, alone, .. } | Fault::WrongDirectory { member, alone, .. } => {
                self.turn_sight(member, Sight::Whole, alone);
            }
            _ => {}
        }
    }

    /// Ends all faults that are still active, and starts every process that is down.
    pub(super) fn heal(&mut self) {
        self.healed = true;
        self.fact(Fact::Healed);
        self.log_line(|_| "-- all remaining faults end".to_owned());
        for id in self.scenario.ids() {
            if self.node(id).postgres.as_ref().is_some_and(|p| !p.lives()) {
                self.queue_start(id, self.now().plus(Nanos::from_millis(1_000)));
            }
            if self.node(id).view().is_some_and(|view| view.health.quarantined) {
                self.log_line(|_| {
                    format!("-- the operator restarts the daemon of m{} because a role is quarantined", id.0)
                });
                self.crash_daemon(id);
            }
            self.daemon_returns(id, self.now().plus(RESTART));
        }
    }

    /// Returns whether the PostgreSQL instance of any other member may accept writes, now or later. The operator checks this
    /// before confirming that a primary is gone.
    fn is_primary_left(&self, but: Option<MemberId>) -> bool {
        let now = self.now();
        self.nodes.iter().filter(|n| Some(n.id) != but).any(|n| {
            let leads = |p: &Postgres| !p.in_recovery && p.lives() || now < p.orphans_until;
            now < n.frozen.until || n.postgres.as_ref().is_some_and(leads)
        })
    }

    pub(super) fn cut(&mut self, from: &[MemberId], to: &[MemberId], cut: bool) {
        for a in from {
            for b in to {
                self.network.cut(*a, *b, cut);
                if cut && a != b {
                    self.queue.after(LINK_IDLE, Event::LinkIdle(*a, *b));
                }
            }
        }
    }

    /// Closes a silent link: first at the member that receives nothing, then at the other member.
    pub(super) fn link_idle(&mut self, one: MemberId, other: MemberId) {
        if one == other {
            return;
        }
        if self.network.reaches(one, other) {
            return;
        }
        let gone = |peer| Happening::Disconnected { peer, refused: false };
        self.for_daemon(other, Nanos(0), gone(one));
        self.for_daemon(one, Nanos(1_000_000), gone(other));
    }

    /// Kills the postmaster. A busy backend may outlive the postmaster and continue to write (D3).
    pub(super) fn kill_postgres(&mut self, id: MemberId) {
        let now = self.now();
        let outlives = self.takes_us(id, 0, 4_000_000);
        let node = self.node_mut(id);
        let Some(p) = node.postgres.as_mut() else { return };
        // Stopped backends stay stopped. Each has a session of its own, so the kernel sends it no SIGCONT as an orphan.
        let wrote = p.is_writable() && !p.suspended;
        let run = p.run;
        self.postgres_killed(id, run);
        let outlives = Some(outlives).filter(|o| wrote && o.0 < 2_300_000_000);
        if let (Some(p), Some(outlives)) = (self.node_mut(id).postgres.as_mut(), outlives) {
            p.orphans_until = now.plus(outlives);
        }
    }

    /// Delivers an observation to the daemon as soon as the daemon runs.
    pub(super) fn deliver_when_running(&mut self, id: MemberId, observation: Observation) {
        self.for_daemon(id, Nanos(0), Happening::Observed(Actor::Daemon, Box::new(observation)));
    }

    /// Submits an operator's command to the daemon of `at`. The time serves as the request's ID.
    pub(super) fn asked(&mut self, at: MemberId, command: OperatorRequest) {
        let id = RequestId(self.now().0 + 1);
        self.deliver_when_running(at, Observation::RequestSubmitted { id, command });
    }

    pub(super) fn at_postgres(&mut self, id: MemberId, change: impl FnOnce(&mut Postgres)) {
        if let Some(p) = self.node_mut(id).postgres.as_mut() {
            change(p);
        }
    }

    pub(super) fn queue_start(&mut self, id: MemberId, at: SimNanos) {
        if !std::mem::replace(&mut self.node_mut(id).start_queued, true) {
            self.queue.at(at, Event::StartPostgres(id));
        }
    }

    pub(super) fn daemon_returns(&mut self, id: MemberId, at: SimNanos) {
        self.queue.at(at, Event::StartDaemon(id));
    }

    pub(super) fn kill_host(&mut self, id: MemberId, until: SimNanos) {
        let node = self.node_mut(id);
        if !node.powered {
            return;
        }
        node.powered = false;
        self.crash_daemon(id);
        let fresh = self.fresh();
        let node = self.node_mut(id);
        node.guard.restart(fresh);
        node.start_queued = false;
        node.frozen = Frozen::default();
        if let Some(p) = node.postgres.as_mut() {
            p.end(fresh);
        }
        self.fact(Fact::WritabilityChanged);
        self.lose_streams(id);
        self.queue.at(until.max(self.now().plus(RESTART)), Event::BootHost(id));
    }

    pub(super) fn boot_host(&mut self, id: MemberId) {
        let now = self.now();
        if self.scenario.stays_down == Some(id) && now >= SimNanos::from_millis(self.scenario.heal_at_ms) {
            return;
        }
        let boot = BootId(u128::from(self.identity(id)));
        let ppm_draw = self.draws.draw(super::draw::Domain::Clock, &[u64::from(id.0), now.0]);
        let ppm = i64::try_from(ppm_draw.below(19_801)).unwrap_or(0) - 9_900;
        let postgres_first = ppm_draw.again().happens(500);
        let node = self.node_mut(id);
        if node.powered {
            return;
        }
        node.powered = true;
        node.boot_id = boot;
        node.clock = HostClock::new(now, ppm);
        self.log_line(|_| format!("m{} host boots", id.0));
        let (first, second) = (Nanos::from_millis(300), Nanos::from_millis(900));
        if self.node(id).postgres.is_some() {
            self.queue_start(id, now.plus(if postgres_first { first } else { second }));
        }
        self.daemon_returns(id, now.plus(if postgres_first { second } else { first }));
    }

    /// Resumes a suspended host. Its guard notices that the clocks have drifted apart.
    pub(super) fn thaw(&mut self, id: MemberId) {
        let now = self.now();
        self.fact(Fact::WritabilityChanged);
        let node = self.node(id);
        let host_thawed = node.thawed_at == now && node.powered;
        if host_thawed && node.guard.armed().is_some() && STALL_MAX.0 > 0 {
            let boot = node.boot(now);
            let late = node.guard.armed().is_some_and(|(_, until)| until <= boot);
            if late || self.frozen_long(id) {
                self.suspend_or_fence(id);
            }
        } else if host_thawed && self.frozen_long(id) {
            self.doubt_suspension(id);
        }
    }

    fn frozen_long(&self, id: MemberId) -> bool {
        // The fault that suspended the host specifies the duration.
        self.scenario.faults.iter().any(|f| {
            matches!(&f.fault, Fault::FreezeHost { member, for_ms }
                if *member == id
                    && self.scenario.fault_end(f.at_ms, *for_ms) == self.now()
                    && Nanos::from_millis(*for_ms) >= STALL_MAX)
        })
    }

    pub(super) fn postmaster_seen(&mut self, id: MemberId) {
        let sees = self.node(id).sight == Sight::Whole;
        let Some(p) = self.node(id).postgres.as_ref().filter(|p| p.lives() && sees) else { return };
        let seen = Observation::PostmasterSeen { pid: 1, sealed: p.signal };
        self.observe(id, Actor::PostgresController, seen);
        self.report_unit(id);
    }

    // ---- logs and rebuilding ----------------------------------------------------------------

    pub(super) fn lose_log(&mut self, id: MemberId) {
        let fresh = Incarnation(self.identity(id));
        let node = self.node_mut(id);
        node.log.records.clear();
        node.log.flushed = 0;
        node.log.incarnation = fresh;
        node.log.condition = LogFound::Fresh;
        self.fact(Fact::LogLost { member: id, noticed: true });
    }

    fn roll_back_log(&mut self, id: MemberId, records: u64, noticed: bool) {
        let fresh = Incarnation(self.identity(id));
        let node = self.node_mut(id);
        let head = Seq(node.log.records.len() as u64);
        let mut keep = node.log.records.len().saturating_sub(usize::try_from(records).unwrap_or(usize::MAX));
        while keep > 0 && node.log.records.get(keep).is_some_and(|r| r.cause.is_some()) {
            keep -= 1;
        }
        node.log.records.truncate(keep);
        node.log.flushed = keep;
        if noticed {
            node.log.condition = LogFound::TailLost { head };
            node.log.incarnation = fresh;
        }
        self.fact(Fact::LogLost { member: id, noticed });
    }

    pub(super) fn plan_rebuild(&mut self, id: MemberId) {
        let Some(ms) = self.scenario.rebuild_ms else { return };
        if !std::mem::replace(&mut self.node_mut(id).rebuild_queued, true) {
            // The operator lets an automatic rejoin go first.
            let patience =
                self.scenario.rejoin_settings().map_or(0, |_| super::automatic_rejoin::REJOIN_MAX.0);
            self.queue.after(Nanos(Nanos::from_millis(ms).0 + patience), Event::Rebuild(id));
        }
    }

    /// Returns whether another standby would corrupt its data by following `named` (E3). After every log was lost, no member
    /// knows which history a timeline number belongs to. The operator therefore compares the history files of the other members
    /// with those of `named`, and does not name that member if this function returns true. `pgfo adopt` itself refuses a standby
    /// of another cluster.
    pub(super) fn would_spoil(&self, named: MemberId) -> bool {
        let Some(source) = self.node(named).postgres.as_ref().filter(|_| self.every_log_lost) else {
            return false;
        };
        let others = self.nodes.iter().filter(|n| n.id != named).filter_map(|n| n.postgres.as_ref());
        let fit = |p: &Postgres| self.histories.fit(p.branch, p.lsn, source.branch, source.lsn);
        source.of_other_system || others.map(fit).any(|fit| fit == Fit::StreamsWrongly)
    }

    /// Returns whether the cluster can do without the log of `id`. Members are rebuilt one at a time: a new log grants no lease
    /// for some time (M1), and until then the primary's lease depends on the other members that it can reach. A quorum of the
    /// others has to register the new log, so with four voters, two new logs at once would never be registered. With two
    /// voters, the primary alone registers the log.
    pub(super) fn can_spare(&self, id: MemberId, primary: MemberId) -> bool {
        let now = self.now();
        let answers = |n: &Node| n.daemon_holds_until(now) <= now && self.network.both_ways(primary, n.id);
        let heard = |n: &&Node| n.id == primary || answers(n);
        let others = self.nodes.iter().filter(|n| n.id != id && n.settings.votes(n.id)).filter(heard);
        let grant =
            others.filter_map(|n| n.view()).filter(|view| view.registered() && view.silence_left().0 == 0);
        let quorum = Quorum::of(&self.node(id).settings);
        let enough = if quorum.voters > 2 { quorum.needed() } else { quorum.blocking() };
        !self.node(id).settings.votes(id) || grant.count() >= enough
    }

    /// Simulates the operator's rebuild of a member: a new base backup of the primary, together with a new log. With `rejoins`,
    /// the operator instead requests a rejoin until the standby streams and its daemon knows that no rejoin is needed.
    pub(super) fn rebuild(&mut self, id: MemberId) {
        let knows = self.node(id).view().is_some_and(|view| !view.needs_rejoin());
        let is_confirmed = self
            .node(id)
            .view()
            .is_some_and(|view| view.past_fork_bytes() == Some(0) && view.sender() != view.primary());
        let cascades = is_confirmed
            && self.writers().iter().any(|primary| *primary != id && self.streams_from(id, *primary));
        if self.scenario.rejoins && (self.has_rejoined(id) || cascades) && knows {
            return self.node_mut(id).rebuild_queued = false;
        }
        let (run, now) = (self.fresh(), self.now());
        let again = Nanos::from_millis(5_000);
        let source = self.writers().into_iter().find(|w| *w != id && self.network.both_ways(*w, id));
        let powered = self.node(id).powered;
        // The rejoin of a standby that streams changes no data.
        let is_harmless = self.scenario.rejoins && self.has_rejoined(id);
        let in_use = self.is_upstream(id) && !is_harmless;
        let leads = self.writers().contains(&id) || self.node(id).guard.armed().is_some();
        let source = source
            .filter(|s| is_harmless || self.scenario.rejoins && self.healed || self.can_spare(id, *s))
            .filter(|s| {
                // The source must be the announced primary, so that the operator never copies a stray primary.
                let term = self.node(*s).view().map(pgfo_core::MemberView::announced_term);
                self.node(*s).view().is_some_and(|view| {
                    view.primary() == Some(*s)
                        && (view.lease_is_valid()
                            || self.healed && self.scenario.rejoins && view.pause_protects())
                }) && self.nodes.iter().all(|n| n.view().map(pgfo_core::MemberView::announced_term) <= term)
            });
        let Some(source) = source.filter(|_| powered && !leads && !in_use) else {
            if leads {
                self.node_mut(id).rebuild_queued = false;
            } else {
                self.queue.after(again, Event::Rebuild(id));
            }
            return;
        };
        if self.scenario.rejoins {
            self.ask_for_rejoin(source, id);
            return self.queue.after(Nanos(2 * again.0), Event::Rebuild(id));
        }
        self.log_line(|_| format!("-- the operator rebuilds m{} from m{}", id.0, source.0));
        let place = self.node(source).postgres.as_ref().map(|p| (p.branch, p.lsn));
        self.crash_daemon(id);
        if self.narration.is_some() {
            let log = &mut self.node_mut(id).log;
            log.moved_away.push(log.records.clone());
        }
        self.lose_log(id);
        self.lose_streams(id);
        let node = self.node_mut(id);
        (node.rebuild_queued, node.rebuilt_at) = (false, Some(now));
        node.guard.restart(run);
        if let (Some(p), Some((branch, lsn))) = (node.postgres.as_mut(), place) {
            p.process = Process::Down;
            p.run = run;
            p.signal = true;
            p.receiver = None;
            p.held = false;
            p.spoilt = false;
            p.upstream = Some(source);
            p.orphans_until = SimNanos(0);
            (p.branch, p.lsn, p.damage) = (branch, lsn, None);
        }
        self.copy_setting(id, source);
        self.compare_data(id, pgfo_events::DataVerdict::Unrefuted);
        self.queue_start(id, self.now().plus(Nanos::from_millis(500)));
        self.daemon_returns(id, self.now().plus(Nanos::from_millis(1_000)));
    }
}
