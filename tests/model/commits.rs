//! Models quorum commit: `synchronous_standby_names`, the WAL store, and what clients have seen (Q3, Q8).
//!
//! Each position in the WAL is a commit. Clients influence no daemon, so the model assumes the worst case: a commit is
//! acknowledged as soon as PostgreSQL may acknowledge it, and is read as soon as it is visible.

use super::state::{Host, Postgres, State, Task};
use super::steps::ClusterModel;
use pgfo_core::WalStoreOrder;
use pgfo_events::{
    Announcement, Lineage, Lsn, MemberId, Observation, Position, SyncObservation, SyncOrder, SyncReport,
    SyncRule, SyncSender, Term, WalStoreReport,
};
use pgfo_simulator::BranchId;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// How a change of the setting fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMishap {
    /// The change takes effect, but the daemon reports an error.
    DoneButUnknown,
    /// PostgreSQL shows the new value, but commits still wait by the old one, because the checkpointer is stopped.
    ShownOnly,
}

/// The state of quorum commit on one host, outside its daemon.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replication {
    /// The value of `synchronous_standby_names` by which commits wait.
    setting: SyncRule,
    /// The value that PostgreSQL shows.
    shown: SyncRule,
    /// The orders that have not been performed, oldest first.
    pub(super) orders: Vec<SyncOrder>,
    pub(super) store: Option<Store>,
}

/// The WAL store of a witness. It has no size limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Store {
    /// The end of the stored WAL.
    pub(super) end: Option<(Commit, Lineage)>,
    source: Option<Announcement>,
    stopped_for: Option<Term>,
}

/// A position on a branch. It stands for all commits up to that position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Commit {
    pub(super) line: BranchId,
    pub(super) lsn: u64,
}

/// The newest commits that clients have seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Clients {
    pub(super) acknowledged: Option<Commit>,
    pub(super) read: Option<Commit>,
}

impl Replication {
    pub(super) fn new(keeps_wal: bool) -> Self {
        let store = keeps_wal.then(Store::default);
        Self { setting: SyncRule::Unmanaged, shown: SyncRule::Unmanaged, orders: Vec::new(), store }
    }

    /// A new process has no orders, and its WAL store receives nothing.
    pub(super) fn restart(&mut self) {
        self.orders.clear();
        self.store = self.store.map(|store| Store { end: store.end, ..Store::default() });
    }

    /// A new postmaster reads the configuration.
    pub(super) fn reload(&mut self) {
        self.setting = self.shown.clone();
    }

    /// Returns whether the next order changes the setting, or `None` if there is no order.
    pub(super) fn changes_next(&self) -> Option<bool> {
        self.orders.first().map(|order| order.change.is_some())
    }
}

impl Host {
    /// Hashes the state of quorum commit. The number of an order only shows whether the daemon still waits for its report.
    pub(super) fn project_replication(&self, h: &mut impl Hasher) {
        let Some(own) = &self.replication else { return };
        let awaited = self.mind.view().quorum_commit.setting.pending.as_ref().map(|(order, _)| order.number);
        (&own.setting, &own.shown, own.store, own.orders.len()).hash(h);
        for order in &own.orders {
            (&order.change, awaited == Some(order.number)).hash(h);
        }
    }

    pub(super) fn store(&self) -> Option<Store> {
        self.replication.as_ref()?.store
    }

    pub(super) fn replication_mut(&mut self) -> Option<&mut Replication> {
        self.replication.as_mut().map(Arc::make_mut)
    }

    fn store_mut(&mut self) -> Option<&mut Store> {
        self.replication_mut()?.store.as_mut()
    }

    /// Returns the position that this host has confirmed, if it streams from `primary`.
    fn confirmed_to(&self, primary: MemberId, line: BranchId) -> Option<u64> {
        if let Some(store) = self.store() {
            let (end, _) =
                store.end.filter(|_| store.source.is_some_and(|winner| winner.primary == primary))?;
            return (end.line == line).then_some(end.lsn);
        }
        self.postgres.filter(|p| p.up && p.receiver == Some(primary) && p.line == line).map(|p| p.lsn)
    }
}

impl ClusterModel {
    /// Performs the oldest order for `synchronous_standby_names`, and reports its outcome.
    pub(super) fn synchronize(&self, s: &mut State, id: MemberId, mishap: Option<SyncMishap>) {
        s.touched = true;
        s.spent.sync_faults += u8::from(mishap.is_some());
        let host = &mut s.hosts[usize::from(id.0)];
        let running = host.postgres.filter(|p| p.up);
        let Some(own) = host.replication_mut().filter(|own| !own.orders.is_empty()) else { return };
        let order = own.orders.remove(0);
        if let Some(rule) = order.change.as_ref().filter(|_| running.is_some()) {
            own.shown = rule.clone();
            if mishap != Some(SyncMishap::ShownOnly) {
                own.reload();
            }
        }
        let setting = own.shown.clone();
        s.judge_commits();
        let report = |p: Postgres| {
            let sender = |member: MemberId| {
                let flushed = Lsn(s.hosts[usize::from(member.0)].confirmed_to(id, p.line)?);
                Some(SyncSender { member, flushed, is_ambiguous: false })
            };
            Arc::new(SyncReport {
                postmaster_started: p.started,
                in_recovery: p.in_recovery,
                setting,
                verified: order.change.is_some() && mishap.is_none(),
                wal_end: Lsn(if p.in_recovery { 0 } else { p.lsn }),
                senders: self.bounds.ids().filter(|_| !p.in_recovery).filter_map(sender).collect(),
                waiting: 0,
                fsync: true,
                delayed: false,
            })
        };
        let answered = running.filter(|_| mishap != Some(SyncMishap::DoneButUnknown));
        let outcome = answered.map(report).ok_or_else(|| "PostgreSQL did not answer".to_owned());
        self.observe(
            s,
            id,
            &Observation::QuorumCommit(SyncObservation::Checked { number: order.number, outcome }),
        );
    }

    /// Performs an order for the WAL store. Stopping takes time, like the freeze of a standby.
    pub(super) fn order_store(&self, s: &mut State, id: MemberId, order: WalStoreOrder) {
        s.touched = true;
        let host = &mut s.hosts[usize::from(id.0)];
        let (source, keeps) = match order {
            WalStoreOrder::Stop { term } => {
                host.tasks.insert(Task::Freeze(term));
                return;
            }
            WalStoreOrder::Receive(winner) => (Some(winner), true),
            WalStoreOrder::Discard => (None, false),
        };
        host.tasks.clear();
        if let Some(store) = host.store_mut() {
            *store = Store { end: store.end.filter(|_| keeps), source, stopped_for: None };
        }
        self.report_store(s, id);
    }

    pub(super) fn stop_store(&self, s: &mut State, id: MemberId, term: Term) {
        if let Some(store) = s.hosts[usize::from(id.0)].store_mut() {
            (store.source, store.stopped_for) = (None, Some(term));
        }
        self.report_store(s, id);
    }

    /// The WAL store receives all WAL of its winner, while that winner is a primary on the announced timeline.
    pub(super) fn fill_store(&self, s: &mut State, id: MemberId) {
        let Some(winner) = s.hosts[usize::from(id.0)].store().and_then(|store| store.source) else { return };
        let is_announced =
            |p: &Postgres| p.writes() && s.lines.get(p.line).timeline == winner.lineage.timeline;
        let Some(p) = s.hosts[usize::from(winner.primary.0)].postgres.filter(is_announced) else { return };
        let end = Some((Commit { line: p.line, lsn: p.lsn }, winner.lineage));
        if let Some(store) = s.hosts[usize::from(id.0)].store_mut().filter(|store| store.end != end) {
            store.end = end;
            s.touched = true;
            self.report_store(s, id);
        }
    }

    pub(super) fn report_store(&self, s: &mut State, id: MemberId) {
        let Some(store) = s.hosts[usize::from(id.0)].store() else { return };
        let range = store.end.map(|(end, lineage)| (Lsn(0), Position { lineage, lsn: Lsn(end.lsn) }));
        let report = Arc::new(WalStoreReport { range, stopped_for: store.stopped_for, failure: None });
        self.observe(s, id, &Observation::QuorumCommit(SyncObservation::WalStoreChanged(report)));
    }

    /// Lets the members fall behind as the bounds specify. They begin level, because a standby that lags does not become synchronous.
    pub(super) fn fall_behind(&self, s: &mut State) {
        let most = self.bounds.behind.iter().copied().max().unwrap_or_default();
        for id in self.bounds.ids() {
            let gain = most - self.bounds.behind.get(usize::from(id.0)).copied().unwrap_or_default();
            let host = &mut s.hosts[usize::from(id.0)];
            if let Some(p) = &mut host.postgres {
                p.lsn += gain;
            }
            if let Some((end, _)) = host.store_mut().and_then(|store| store.end.as_mut()) {
                end.lsn += gain;
                self.report_store(s, id);
            }
        }
        s.judge_commits();
    }
}

impl State {
    /// Checks that each writable primary has what clients have seen, and records what they can see now.
    pub(super) fn judge_commits(&mut self) {
        for (id, at) in (0..).map(MemberId).zip(0..self.hosts.len()) {
            let host = &self.hosts[at];
            let Some((p, own)) = host.postgres.filter(Postgres::writes).zip(host.replication.as_ref()) else {
                continue;
            };
            let confirmed = match &own.setting {
                SyncRule::Unmanaged | SyncRule::Any { count: 0, .. } => Some(p.lsn),
                SyncRule::Blocked => None,
                SyncRule::Any { count, standbys } => {
                    let of = |member: &MemberId| self.hosts[usize::from(member.0)].confirmed_to(id, p.line);
                    let mut positions: Vec<u64> = standbys.iter().filter_map(of).collect();
                    positions.sort_unstable();
                    positions.into_iter().rev().nth(usize::from(*count) - 1)
                }
            };
            let Clients { acknowledged, read } = self.ghosts.clients;
            for (name, what, seen) in [("Q3", "acknowledged", acknowledged), ("Q8", "read", read)] {
                if let Some(seen) = seen.filter(|seen| !self.has(&p, *seen)) {
                    let how = format!(
                        "member {at} accepts writes without the commit that was {what} at {}",
                        seen.lsn
                    );
                    self.break_it(name, how);
                }
            }
            // No session waits for a commit from before the instance was opened. Such a commit is visible, but is never acknowledged.
            if let Some(lsn) = confirmed.filter(|lsn| *lsn > p.opened_at) {
                self.ghosts.clients.acknowledged = Some(self.later(acknowledged, &p, lsn));
            }
            self.ghosts.clients.read = Some(self.later(read, &p, confirmed.unwrap_or(0).max(p.opened_at)));
        }
    }

    fn has(&self, p: &Postgres, commit: Commit) -> bool {
        p.lsn >= commit.lsn && self.lines.shared(commit.line, p.line) >= Some(Lsn(commit.lsn))
    }

    /// Returns the later one of a known commit and a position of `p`. A commit belongs to the branch on which it was written.
    fn later(&self, known: Option<Commit>, p: &Postgres, lsn: u64) -> Commit {
        let mut line = p.line;
        while let Some((parent, _)) = self.lines.get(line).parent.filter(|(_, fork)| lsn <= fork.0) {
            line = parent;
        }
        known.filter(|known| known.lsn >= lsn).unwrap_or(Commit { line, lsn })
    }
}
