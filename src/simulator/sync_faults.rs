//! Injects the faults and the operator's commands that concern quorum commit.

use super::fact::Fact;
use super::fault::{Fault, TimedFault};
use super::faults::RESTART;
use super::node::Node;
use super::postgres::{BranchId, Postgres, Process};
use super::time::SimNanos;
use super::world::World;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{Event, Lsn, MemberId, Observation, OperatorRequest, ProbeReport, SyncPolicy, SyncRule};

/// How often `pgfo adopt` repeats its request.
const ADOPTION_REPEATS: u8 = 15;

impl World {
    pub(super) fn begin_sync_fault(&mut self, until: SimNanos, fault: &Fault) {
        match *fault {
            Fault::SetReplication { standbys, strict } => self.set_replication(standbys, strict),
            Fault::AdoptWithLoss { at, member } if !self.would_spoil(member) => {
                self.adopt_with_loss(at, member, ADOPTION_REPEATS);
            }
            Fault::ExcludeFromSync { at, member, .. } => {
                self.asked(at, OperatorRequest::ExcludeFromSync { member, lasts: until.since(self.now()) });
            }
            Fault::StopCheckpointer { member, .. } => {
                self.at_postgres(member, |p| p.commits.checkpointer_stopped_until = until);
            }
            Fault::EmptySyncSetting => {
                for id in self.writers() {
                    if self.node(id).postgres.as_ref().is_some_and(|p| p.is_writable() && p.commits.waits) {
                        self.reload_setting(id, SyncRule::Unmanaged, true);
                    }
                }
            }
            Fault::RestoreBackup { member, bytes } => self.restore_backup(member, bytes),
            Fault::LoseWalStore { member } if self.node(member).store.is_some() => {
                self.crash_daemon(member);
                self.node_mut(member).store.iter_mut().for_each(|store| store.wal = None);
                self.fact(Fact::Impaired { member });
                self.daemon_returns(member, self.now().plus(RESTART));
            }
            Fault::WalStoreFull { member, .. } => {
                self.node_mut(member).store.iter_mut().for_each(|store| store.full_until = until);
            }
            Fault::LeftoverUpstream { member } if member != self.scenario.primary => {
                let is_first = |p: &Postgres| p.branch == BranchId(0) && p.upstream.is_none() && !p.held;
                self.at_postgres(self.scenario.primary, |p| {
                    p.upstream = p.upstream.or(is_first(p).then_some(member))
                });
            }
            Fault::RestoreToNewTimeline { member, bytes } => self.restore_to_new_timeline(member, bytes),
            Fault::TearWal { flushed_bytes, .. } => self.tear_wal(flushed_bytes, until),
            Fault::RestorePrimary { bytes } => self.restore_primary(bytes),
            Fault::SlowReplay { member, .. } => self.at_postgres(member, |p| {
                p.slow_replay = (p.process == Process::Up && p.in_recovery).then_some((p.lsn, until));
            }),
            _ => {}
        }
    }

    /// Requests the adoption, and repeats the request while the member fetches WAL, as `pgfo adopt` does.
    pub(super) fn adopt_with_loss(&mut self, at: MemberId, member: MemberId, repeats: u8) {
        self.asked(at, OperatorRequest::AdoptWithLoss { member, confirmed: false });
        let waits = |view: &MemberView| view.members_ahead().next().is_some() || view.must_register_logs();
        let is_under_way = repeats < ADOPTION_REPEATS || self.node(member).view().is_some_and(waits);
        if let Some(repeats) =
            repeats.checked_sub(1).filter(|_| is_under_way && !self.healed && self.writers().is_empty())
        {
            self.queue.after(Nanos::from_millis(1_000), super::queue::Event::AdoptAgain(at, member, repeats));
        }
    }

    /// Advances each slow replay by one small record, and ends it when its time is up.
    pub(super) fn replay_slowly(&mut self) {
        let now = self.now();
        for p in self.nodes.iter_mut().filter_map(|node| node.postgres.as_mut()) {
            let lasts = p.slow_replay.filter(|(_, until)| now < *until);
            p.slow_replay = lasts.map(|(reached, until)| (Lsn(reached.0 + 8).min(p.lsn), until));
        }
    }

    fn restore_to_new_timeline(&mut self, id: MemberId, bytes: u64) {
        let stopped = self.node(id).postgres.as_ref().filter(|p| !p.lives());
        let Some((parent, at)) = stopped.and_then(|p| self.histories.get(p.branch).parent) else { return };
        let first = self.histories.get(parent).parent.map_or(Lsn(0), |(_, at)| at);
        let branch = self.histories.fork(parent, Lsn(at.0.saturating_sub(bytes)).max(first));
        self.at_postgres(id, |p| (p.branch, p.signal) = (branch, true));
        self.fact(Fact::Impaired { member: id });
    }

    /// Kills the primary, and sets its data back by `bytes`. Its event log stays.
    fn restore_primary(&mut self, bytes: u64) {
        let leads = |id: &MemberId| {
            let view =
                self.node(*id).view().filter(|view| view.primary() == Some(*id) && view.lease_is_valid());
            view.is_some_and(|view| view.sync_state().is_some() && !view.is_pausing())
        };
        let Some(id) = self.writers().into_iter().find(leads) else { return };
        let Some((view, p)) = self.node(id).view().zip(self.node(id).postgres.as_ref()) else { return };
        let first = self.histories.get(p.branch).parent.map_or(Lsn(0), |(_, at)| at);
        let (run, branch, had, lsn) = (p.run, p.branch, p.lsn, Lsn(p.lsn.0.saturating_sub(bytes)).max(first));
        let is_recorded = view.durable_position().is_some_and(|known| known.lsn > lsn);
        // Q3: a WAL store that is ahead reveals the restore too, unless another fault keeps it out of the election.
        let spares_stores = |timed: &TimedFault| match timed.fault {
            Fault::KillHost { member, .. } => self.node(member).store.is_none(),
            // The former primary still hears the store.
            Fault::Cut { ref from, ref to, .. } => !from.contains(&id) && !to.contains(&id),
            ref other => matches!(other, Fault::RestorePrimary { .. } | Fault::BackendCrashes { .. }),
        };
        let is_ahead = |node: &Node| {
            node.store.as_ref().and_then(|store| store.wal).is_some_and(|wal| wal.end.lsn > lsn)
        };
        let is_noticeable =
            is_recorded || self.scenario.faults.iter().all(spares_stores) && self.nodes.iter().any(is_ahead);
        let log = &mut self.node_mut(id).log;
        log.flushed = log.records.len();
        self.postgres_killed(id, run);
        self.at_postgres(id, |p| (p.lsn, p.signal) = (lsn, true));
        self.fact(Fact::Impaired { member: id });
        self.fact(Fact::BackupRestored { branch, lsn, had, is_noticeable });
        self.queue_start(id, self.now().plus(Nanos::from_millis(1_000)));
    }

    /// Changes the policy on every member whose daemon runs, as `pgfo replication` does.
    fn set_replication(&mut self, standbys: u8, strict: bool) {
        let editions = self.nodes.iter().map(|node| node.settings.extensions.sync_policy.edition);
        let policy = SyncPolicy {
            standbys,
            strict,
            other_location: self.scenario.replication.other_location,
            edition: editions.max().unwrap_or(0) + 1,
        };
        for id in self.scenario.ids() {
            let node = self.node_mut(id);
            if node.daemon.is_some() {
                node.settings.extensions.sync_policy = policy;
                let settings = Box::new(node.settings.clone());
                let changed = Observation::SettingsChanged { settings, configuration_digest: String::new() };
                self.deliver_when_running(id, changed);
            }
        }
    }

    /// Replaces the data of a standby with a backup of the same timeline that ends `bytes` earlier.
    fn restore_backup(&mut self, id: MemberId, bytes: u64) {
        let is_standby = |p: &&Postgres| p.process == Process::Up && p.in_recovery;
        let node = self.node(id);
        let is_candidate = node.daemon.as_ref().is_some_and(|daemon| !daemon.roles.activity().is_empty());
        let Some(p) = node.postgres.as_ref().filter(is_standby) else { return };
        let first = self.histories.get(p.branch).parent.map_or(Lsn(0), |(_, at)| at);
        let (run, branch, lsn) = (p.run, p.branch, Lsn(p.lsn.0.saturating_sub(bytes)).max(first));
        let recorded = node.log.records.iter().rev().find_map(|record| match &record.event {
            Event::Observed(Observation::ProbeCompleted {
                target, report: ProbeReport::Answered(a), ..
            }) => a.replayed.filter(|_| *target == id),
            _ => None,
        });
        // I2: the position of an unidentified instance may be that of other data.
        let recorded = recorded.filter(|_| node.view().is_none_or(|view| !view.is_unidentified()));
        let had = p.lsn;
        // A restore takes longer than a real log stays unflushed.
        let log = &mut self.node_mut(id).log;
        log.flushed = log.records.len();
        // A restore takes longer than a candidacy, unless the daemon is down meanwhile and resumes it from its log.
        if is_candidate {
            self.crash_daemon(id);
            self.queue.after(Nanos::from_millis(100), super::queue::Event::StartPostgres(id));
            self.daemon_returns(id, self.now().plus(Nanos::from_millis(1_000)));
        }
        self.postgres_killed(id, run);
        self.at_postgres(id, |p| p.damage = None);
        self.at_postgres(id, |p| (p.lsn, p.torn, p.commits.setting) = (lsn, 0, SyncRule::Unmanaged));
        self.fact(Fact::Impaired { member: id });
        self.fact(Fact::BackupRestored { branch, lsn, had, is_noticeable: recorded > Some(lsn) });
        self.queue_start(id, self.now().plus(Nanos::from_millis(1_000)));
    }
}
