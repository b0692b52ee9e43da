//! Injects the faults and the operator's commands that concern quorum commit.

use super::fact::Fact;
use super::fault::Fault;
use super::faults::RESTART;
use super::postgres::{Postgres, Process};
use super::time::SimNanos;
use super::world::World;
use crate::core::Nanos;
use crate::events::{Event, Lsn, MemberId, Observation, OperatorRequest, ProbeReport, SyncPolicy, SyncRule};

impl World {
    pub(super) fn begin_sync_fault(&mut self, until: SimNanos, fault: &Fault) {
        match *fault {
            Fault::SetReplication { standbys, strict } => self.set_replication(standbys, strict),
            Fault::AdoptWithLoss { at, member } if !self.would_spoil(member) => {
                self.asked(at, OperatorRequest::AdoptWithLoss { member, confirmed: false });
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
                self.daemon_returns(member, self.now().plus(RESTART));
            }
            Fault::WalStoreFull { member, .. } => {
                self.node_mut(member).store.iter_mut().for_each(|store| store.full_until = until);
            }
            _ => {}
        }
    }

    /// Changes the policy on every member whose daemon runs, as `pgfo replication` does.
    fn set_replication(&mut self, standbys: u8, strict: bool) {
        let editions = self.nodes.iter().map(|node| node.settings.extensions.sync_policy.edition);
        let policy = SyncPolicy { standbys, strict, edition: editions.max().unwrap_or(0) + 1 };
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
        // A restore takes longer than a candidacy.
        let is_candidate = node.daemon.as_ref().is_some_and(|daemon| !daemon.roles.activity().is_empty());
        let Some(p) = node.postgres.as_ref().filter(is_standby).filter(|_| !is_candidate) else { return };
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
        self.postgres_killed(id, run);
        self.at_postgres(id, |p| (p.lsn, p.torn, p.commits.setting) = (lsn, 0, SyncRule::Unmanaged));
        self.fact(Fact::BackupRestored { branch, lsn, had, is_noticeable: recorded > Some(lsn) });
        self.queue_start(id, self.now().plus(Nanos::from_millis(1_000)));
    }
}
