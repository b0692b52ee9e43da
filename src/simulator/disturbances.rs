//! Injects faults that change a behavior temporarily: clocks, links, responses, and the point at which a daemon dies. Nothing
//! here is random, because the scenario specifies every fault.

use super::fact::Fact;
use super::fault::{CrashPoint, Fault, is_set_forward};
use super::faults::RESTART;
use super::node::Node;
use super::postgres::{Postgres, Process};
use super::queue::{Event, Happening, Run};
use super::role_faults::Poison;
use super::serving::Unserved;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, Deadline, Decision, Event as LogEvent, LogFound, MemberId, Observation};

impl World {
    pub(super) fn begin_disturbance(&mut self, i: usize, until: SimNanos, fault: Fault) {
        match fault {
            Fault::Reload { member, lease_ms } => {
                let node = self.node_mut(member);
                node.settings.lease_duration = Nanos::from_millis(lease_ms);
                let settings = Box::new(node.settings.clone());
                let changed = Observation::SettingsChanged { settings, configuration_digest: String::new() };
                self.deliver_when_running(member, changed);
            }
            Fault::StrayDeadlines { member, .. } => self.node_mut(member).stray_until = until,
            Fault::Clog { from, to, .. } => {
                for a in &from {
                    for b in to.iter().filter(|b| *b != a) {
                        self.network.clog(*a, *b, until);
                    }
                }
            }
            Fault::Flap { one, other, every_ms, .. } => {
                self.cut(&[one], &[other], true);
                self.cut(&[other], &[one], true);
                self.queue.after(Nanos::from_millis(every_ms.max(1)), Event::FaultEnds(i));
            }
            Fault::SlowPostgres { member, by_ms, .. } => {
                self.node_mut(member).slow_answers = (Nanos::from_millis(by_ms), until);
            }
            Fault::RefuseLogins { member, .. } => self.at_postgres(member, |p| p.locked_until = until),
            Fault::WallStep { member, by_s } => {
                self.node_mut(member).wall_off += by_s.saturating_mul(1_000_000_000);
                if is_set_forward(by_s) {
                    self.wall_set_forward(member);
                }
            }
            Fault::ReceiverDies { member } => {
                let stream = self.node(member).postgres.as_ref().and_then(|p| p.receiver).map(|r| r.run);
                if let Some(stream) = stream {
                    self.receiver_lost(member, stream);
                }
            }
            Fault::CrashAt { member, point, .. } => self.node_mut(member).crash_at = Some((point, until)),
            Fault::LogRefuses { member } => {
                self.crash_daemon(member);
                self.lose_log(member);
                let (path, why) = ("events.db.aside".to_owned(), "the file could not be opened".to_owned());
                self.node_mut(member).log.condition = LogFound::PutAside { path, why };
                self.daemon_returns(member, self.now().plus(RESTART));
            }
            Fault::KillPrimary | Fault::TornRecord { .. } => {
                let leads = |n: &&Node| n.postgres.as_ref().is_some_and(Postgres::is_writable);
                let Some(member) = self.nodes.iter().find(leads).map(|n| n.id) else { return };
                if let Fault::TornRecord { bytes } = fault {
                    self.tear_record(member, bytes);
                }
                self.kill_postgres(member);
            }
            Fault::BulkWrite { bytes } => self.write_bulk(bytes),
            Fault::RestartPostgres { member, .. } => {
                if let Some(p) = self.node_mut(member).postgres.as_mut() {
                    p.stopped_until = until;
                    let run = p.run;
                    self.postgres_killed(member, run);
                    self.queue.at(until, Event::StartPostgres(member));
                }
            }
            Fault::ManualPromotion { member } => {
                let run =
                    self.node(member).postgres.as_ref().filter(|p| p.process == Process::Up).map(|p| p.run);
                if let Some(run) = run {
                    self.fact(Fact::Impaired { member });
                    self.queue.at(self.now(), Event::PostgresPromoted(member, run));
                }
            }
            Fault::RolePanics { member, role, on, times, .. } => {
                let poison = Poison { role: role.actor(), on, left: times, until };
                self.node_mut(member).poisons.push(poison);
            }
            Fault::LoseReports { member, report, times, .. } => {
                self.node_mut(member).losing.push((report, times, until));
            }
            Fault::BackendCrashes { member } => self.backend_crashes(member),
            Fault::PostgresDiskFull { member, .. } => self.postgres_disk_full(member, until),
            Fault::NamesFail { member, .. } => {
                let node = self.node_mut(member);
                node.names_fail_until = until.max(node.names_fail_until);
            }
            Fault::NoDescriptors { member, .. } => self.node_mut(member).no_descriptors_until = until,
            Fault::NotServing { member, how, .. } => {
                if let Some(p) = self.node_mut(member).postgres.as_mut() {
                    p.unserved = Some(Unserved { how, until, run: p.run });
                    self.queue.at(until, Event::FaultEnds(i));
                }
            }
            Fault::ClientLinkDown { member, .. } => {
                self.report_client_link(member);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::CompareData { member, verdict } => self.compare_data(member, verdict),
            Fault::DamageWal { member, .. } => {
                self.damage_wal(member);
                self.queue.at(until, Event::FaultEnds(i));
            }
            Fault::BlockPort { member, .. } => self.network.block_port(member, until),
            Fault::DropLargePackets { member, .. } => self.network.drop_large_packets(member, until),
            Fault::Reject { member, how, .. } => self.node_mut(member).rejects = Some((how, until)),
            Fault::CoarseTimers { member, grain_ms, .. } => {
                self.node_mut(member).grain = (Nanos::from_millis(grain_ms), until);
            }
            Fault::Retime { member, timings } => {
                self.crash_daemon(member);
                let mut settings = self.scenario.settings_with(member, &timings);
                settings.extensions.sync_policy = self.node(member).settings.extensions.sync_policy;
                self.node_mut(member).settings = settings;
                self.daemon_returns(member, self.now().plus(RESTART));
            }
            Fault::PowerCutLogsLost { .. } => {
                for id in self.scenario.ids() {
                    self.kill_host(id, until);
                    self.lose_log(id);
                }
                self.every_log_lost = true;
                self.fact(Fact::EveryLogLost);
            }
            other => self.begin_sync_fault(until, &other),
        }
    }

    /// Toggles a flapping link until the fault has ended and the link is up. The fault undoes only its own cut, because another
    /// fault may cut the same link at the same time.
    pub(super) fn flap(&mut self, i: usize, one: MemberId, other: MemberId, every_ms: u64) {
        let Some(timed) = self.scenario.faults.get(i) else { return };
        let began = SimNanos::from_millis(timed.at_ms);
        let over = self.now() >= self.scenario.end_of(timed);
        let changes = self.now().since(began).0 / Nanos::from_millis(every_ms.max(1)).0;
        let was_cut = changes % 2 == 1;
        if over && !was_cut {
            return;
        }
        self.cut(&[one], &[other], !was_cut);
        self.cut(&[other], &[one], !was_cut);
        if !over {
            self.queue.after(Nanos::from_millis(every_ms.max(1)), Event::FaultEnds(i));
        }
    }

    /// Schedules a deadline to fire early and a second time. Deadlines are external events, so the roles must tolerate both.
    pub(super) fn stray_deadline(&mut self, id: MemberId, deadline: Deadline, at: SimNanos) {
        let early = Nanos(at.since(self.now()).0 / 2);
        self.for_daemon(id, early, Happening::StrayDeadline(deadline));
        let again = Nanos(at.since(self.now()).0 + 1_000_000);
        self.for_daemon(id, again, Happening::StrayDeadline(deadline));
    }

    /// Fires a stray deadline. If it fires early and causes a decision, that decision is reported to the invariants.
    pub(super) fn fire_stray(&mut self, id: MemberId, deadline: Deadline) {
        let now = self.now();
        let node = self.node_mut(id);
        let (boot, from) = (node.boot(now), node.log.records.len());
        let mut armed = Vec::new();
        if let Some(daemon) = node.daemon.as_mut() {
            daemon.roles.deadlines_into(&mut armed);
        }
        // A member without connected peers has no response to wait for, and any event may make it notice that.
        let hears = node.daemon.as_ref().is_some_and(|d| d.connected.iter().any(Option::is_some));
        let early = armed.iter().any(|(d, _)| *d == deadline)
            && armed.iter().all(|(d, at)| *d != deadline || boot < *at)
            && (hears || deadline != Deadline::PreVoteEnds);
        self.observe(id, Actor::Clock, Observation::DeadlinePassed(deadline));
        let records = self.node(id).log.records.get(from..).unwrap_or_default();
        let decided = records.iter().find_map(|r| match &r.event {
            LogEvent::Observed(_) | LogEvent::Decided(Decision::RoleFailed { .. }) => None,
            LogEvent::Decided(decision) => Some(format!("{decision:?}")),
        });
        if let Some(decided) = decided.filter(|_| early) {
            self.fact(Fact::ActedEarly { member: id, deadline, decided });
        }
    }

    /// Kills the daemon if a fault specifies this crash point. Returns whether the daemon was killed.
    pub(super) fn dies_at(&mut self, id: MemberId, here: CrashPoint) -> bool {
        let now = self.now();
        let due = |n: &Node| n.crash_at.is_some_and(|(point, until)| point == here && now < until);
        if !due(self.node(id)) {
            return false;
        }
        self.node_mut(id).crash_at = None;
        self.log_line(|_| format!("-- the daemon of m{} crashes at point {here:?}", id.0));
        self.crash_daemon(id);
        self.daemon_returns(id, now.plus(RESTART));
        true
    }

    /// Lets a delayed freeze take effect: the WAL receiver, which kept streaming until now, exits.
    pub(super) fn freeze_bites(&mut self, id: MemberId, run: Run) {
        let Some(p) = self.node_mut(id).postgres.as_mut().filter(|p| p.run == run && p.freezes) else {
            return;
        };
        p.freezes = false;
        p.held = true;
        if p.receiver.take().is_some() {
            self.for_daemon(id, Nanos(1_000_000), Happening::ReceiverEnded);
        }
    }
}
