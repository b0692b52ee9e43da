//! Simulates the WAL store of a witness (Q9). The store runs inside the daemon, and its WAL is on disk before it is confirmed.
//! This module makes no decisions.

use super::fact::Fact;
use super::postgres::{BranchId, Fit, Postgres, Receiver};
use super::queue::{Happening, Run};
use super::time::SimNanos;
use super::world::World;
use pgfo_core::{MemberView, Nanos, StoredHistory, WalStoreOrder, term_of_store};
use pgfo_events::{
    Actor, Announcement, Lsn, MemberId, Observation, Position, SyncObservation, Term, WalStoreReport,
};
use std::sync::Arc;

/// The range of durations, in microseconds, for receiving and flushing WAL.
const RECEIVES_US: (u64, u64) = (200, 20_000);
/// The interval at which WAL is retransmitted over a cut link.
const SEND_AGAIN: Nanos = Nanos::from_millis(100);

/// The WAL in a store.
#[derive(Clone, Copy, Debug)]
pub struct Stored {
    pub begin: Lsn,
    pub branch: BranchId,
    pub end: Position,
    /// The winner that sent the newest WAL.
    pub sent_by: Announcement,
}

/// A WAL store.
#[derive(Clone, Debug, Default)]
pub struct WalStore {
    pub wal: Option<Stored>,
    pub size_max: u64,
    pub full_until: SimNanos,
    pub receiver: Option<Receiver>,
    /// The winner from which this process was ordered to receive.
    winner: Option<Announcement>,
    /// The run of PostgreSQL to which the receiver is connected.
    source_run: Run,
    stopped_for: Option<Term>,
    reported: Option<WalStoreReport>,
}

impl WalStore {
    pub fn new(size_max: u64) -> Self {
        Self { size_max, ..Self::default() }
    }

    /// Forgets everything that is not on disk.
    pub fn end_process(&mut self) {
        *self = Self { wal: self.wal, full_until: self.full_until, ..Self::new(self.size_max) };
    }

    /// Returns whether the store takes WAL, and is not so small that it fills up again at once.
    pub fn keeps_up(&self, now: SimNanos) -> bool {
        self.failure(now).is_none() && self.size_max > 1 << 20
    }

    /// Returns why the store takes no more WAL.
    pub fn failure(&self, now: SimNanos) -> Option<&'static str> {
        let size = self.wal.map_or(0, |wal| wal.end.lsn.bytes_since(wal.begin));
        let reasons = [
            (now < self.full_until, "the disk is full"),
            (size > self.size_max, "the size limit is reached"),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }
}

impl World {
    pub(super) fn order_wal_store(&mut self, id: MemberId, order: WalStoreOrder) {
        let Some(store) = self.node_mut(id).store.as_mut() else { return };
        (store.receiver, store.winner, store.stopped_for) = (None, None, None);
        match order {
            WalStoreOrder::Receive(winner) => store.winner = Some(winner),
            WalStoreOrder::Stop { term } => (store.stopped_for, store.reported) = (Some(term), None),
            WalStoreOrder::Discard => store.wal = None,
        }
        let takes = self.takes_us(id, RECEIVES_US.0, RECEIVES_US.1);
        self.for_daemon(id, takes, Happening::StoreTended);
    }

    /// Compares the store's term with the event log, as a starting daemon does.
    pub(super) fn load_wal_store(&mut self, id: MemberId) {
        let recovered = self.node(id).view().map(MemberView::announced_term).unwrap_or_default();
        if let Some(wal) = self.node_mut(id).store.as_mut().and_then(|store| store.wal.as_mut()) {
            wal.sent_by.term = term_of_store(wal.sent_by.term, recovered);
        }
        self.tend_wal_store(id);
    }

    /// Removes the WAL that every data member has, reconnects if necessary, and reports any change.
    pub(super) fn tend_wal_store(&mut self, id: MemberId) {
        let now = self.now();
        let Some(wal) = self.node(id).store.as_ref().map(|store| store.wal) else { return };
        let wal =
            wal.map(|wal| Stored { begin: wal.begin.max(self.lacked_from(wal.branch, wal.end.lsn)), ..wal });
        let source = self.source_of_store(id).map(|(member, p)| (member, p.run));
        let stream = self.fresh();
        let Some(store) = self.node_mut(id).store.as_mut() else { return };
        store.wal = wal;
        let source = source.filter(|_| store.failure(now).is_none());
        store.receiver = store.receiver.filter(|r| source == Some((r.source, store.source_run)));
        let connects = source.filter(|_| store.receiver.is_none());
        if let Some((source, run)) = connects {
            store.receiver = Some(Receiver { source, run: stream, loops: false, on_its_way: None });
            store.source_run = run;
        }
        let report = WalStoreReport {
            range: wal.map(|wal| (wal.begin, wal.end)),
            stopped_for: store.stopped_for,
            failure: store.failure(now).map(str::to_owned),
        };
        let has_changed = store.reported.replace(report.clone()).as_ref() != Some(&report);
        if connects.is_some() {
            self.stream_to_store(id);
        }
        if has_changed {
            let changed = SyncObservation::WalStoreChanged(Arc::new(report));
            self.observe(id, Actor::PostgresController, Observation::QuorumCommit(changed));
        }
    }

    /// Returns the winner's instance, if the store can receive from it.
    fn source_of_store(&self, id: MemberId) -> Option<(MemberId, &Postgres)> {
        let winner = self.node(id).store.as_ref()?.winner?;
        let p = self.node(winner.primary).postgres.as_ref()?;
        let leads = p.is_writable() && self.histories.get(p.branch).timeline == winner.lineage.timeline;
        (leads && self.network.connects(self.now(), id, winner.primary)).then_some((winner.primary, p))
    }

    /// Returns the first position before `end` that some data member lacks.
    fn lacked_from(&self, branch: BranchId, end: Lsn) -> Lsn {
        let instances = self.nodes.iter().filter_map(|node| node.postgres.as_ref());
        instances.map(|p| self.fork_between(p.branch, p.intact_until(), branch)).fold(end, Lsn::min)
    }

    /// Sends a store its missing WAL, unless WAL is already in transit.
    pub(super) fn stream_to_store(&mut self, id: MemberId) {
        let Some(there) = self.source_of_store(id).map(|(_, p)| (p.branch, p.lsn)) else { return };
        let takes = self.takes_us(id, RECEIVES_US.0, RECEIVES_US.1);
        let receiver = self.node_mut(id).store.as_mut().and_then(|store| store.receiver.as_mut());
        if let Some(receiver) = receiver.filter(|r| r.on_its_way.is_none()) {
            receiver.on_its_way = Some(there);
            let stream = receiver.run;
            self.for_daemon(id, takes, Happening::StoreReceives(stream));
        }
    }

    /// Flushes and confirms the WAL that arrives. WAL after the fork of a new timeline is dropped or set aside.
    pub(super) fn store_receives(&mut self, id: MemberId, stream: Run) {
        let now = self.now();
        let Some(store) = self.node(id).store.as_ref() else { return };
        let Some((r, winner)) = store.receiver.filter(|r| r.run == stream).zip(store.winner) else { return };
        let Some((branch, lsn)) = r.on_its_way.filter(|_| store.failure(now).is_none()) else {
            return self.node_mut(id).store.iter_mut().for_each(|store| store.receiver = None);
        };
        if !self.network.streams(now, id, r.source) {
            return self.for_daemon(id, SEND_AGAIN, Happening::StoreReceives(stream));
        }
        let begin = match store.wal {
            Some(wal) => wal.begin.min(self.fork_between(wal.branch, wal.end.lsn, branch)).min(lsn),
            None => self.lacked_from(branch, lsn),
        };
        if let Some(wal) = store.wal {
            self.leave_history(id, wal, &winner, branch);
        }
        if let Some(store) = self.node_mut(id).store.as_mut() {
            store.wal = Some(Stored {
                begin,
                branch,
                end: Position { lineage: winner.lineage, lsn },
                sent_by: winner,
            });
            store.receiver = Some(Receiver { on_its_way: None, ..r });
        }
        self.confirm(id, r.source, stream, lsn, lsn);
        if self.source_of_store(id).is_some_and(|(_, p)| p.lsn > lsn) {
            self.stream_to_store(id);
        }
    }

    /// Asks the core whether the stored WAL that the winner's branch lacks may be dropped. No member reads WAL that is set aside.
    fn leave_history(&mut self, id: MemberId, wal: Stored, winner: &Announcement, branch: BranchId) {
        let shared = self.fork_between(wal.branch, wal.end.lsn, branch);
        let stored = StoredHistory { system_id: wal.sent_by.system_id, newest: Some(wal.end.lineage) };
        let may_drop = |view: &MemberView| {
            view.doubt_about_store(winner, Some(stored), shared, wal.sent_by.term).is_none()
        };
        if shared < wal.end.lsn && self.node(id).view().is_some_and(may_drop) {
            self.fact(Fact::StoreDropped { member: id, branch: wal.branch, after: shared });
        }
    }

    /// Returns the position that a standby reaches by fetching from a witness, if the store has all WAL that it lacks.
    pub(super) fn fetchable(&self, id: MemberId, from: MemberId) -> Option<(BranchId, Lsn)> {
        let (p, wal) = (self.node(id).postgres.as_ref()?, self.node(from).store.as_ref()?.wal?);
        let fits = self.histories.fit(p.branch, p.lsn, wal.branch, wal.end.lsn) == Fit::Streams;
        (fits && wal.begin <= p.lsn).then_some((wal.branch, wal.end.lsn))
    }
}
