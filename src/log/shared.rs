//! The state that the log's thread shares with its readers: the store and the counters. Only the log's thread replaces the
//! store or writes to it.

use super::entry::Header;
use super::store::{Store, StoreError};
use pgfo_replay::Seq;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

/// A snapshot of the log's statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStats {
    /// The number of records in the log, including those that are appended but not yet flushed.
    pub records: u64,
    pub last: Seq,
    /// The last record that is known to be on disk.
    pub flushed: Seq,
    /// Records that are not packed.
    pub hot_records: u64,
    /// Bytes of the blocks that were packed since the log was opened.
    pub packed_bytes: u64,
    /// The first existing record.
    pub first: Seq,
    /// Bytes of the stored batches and blocks.
    pub value_bytes: u64,
    /// Bytes of the store on disk.
    pub disk_bytes: u64,
    /// Bytes held in memory until they are flushed.
    pub backlog_bytes: u64,
    /// Whether the log is stalled: batches wait in memory for the disk.
    pub stalled: bool,
}

pub(crate) struct LogShared {
    store: RwLock<Option<Store>>,
    header: RwLock<Header>,
    /// For each reader, the first record that it needs. Records that a reader needs are not removed.
    pins: Mutex<Vec<(u64, Seq)>>,
    pin_next: AtomicU64,
    pub(crate) last: AtomicU64,
    pub(crate) flushed: AtomicU64,
    pub(crate) hot_first: AtomicU64,
    pub(crate) packed_bytes: AtomicU64,
    pub(crate) backlog_bytes: AtomicU64,
    pub(crate) stalled: AtomicBool,
    pub(crate) closing: AtomicBool,
    /// When the log's thread began its current operation, in milliseconds after `origin`, or 0 while the thread is idle.
    busy_since: AtomicU64,
    origin: Instant,
}

impl LogShared {
    pub(crate) fn new(store: Store, header: Header, last: Seq, hot_first: Seq) -> Self {
        Self {
            store: RwLock::new(Some(store)),
            header: RwLock::new(header),
            pins: Mutex::new(Vec::new()),
            pin_next: AtomicU64::new(0),
            last: AtomicU64::new(last.0),
            flushed: AtomicU64::new(last.0),
            hot_first: AtomicU64::new(hot_first.0),
            packed_bytes: AtomicU64::new(0),
            backlog_bytes: AtomicU64::new(0),
            stalled: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            busy_since: AtomicU64::new(0),
            origin: Instant::now(),
        }
    }

    /// Records that the log's thread begins or finishes an operation that may need the disk.
    pub(crate) fn busy(&self, busy: bool) {
        self.busy_since.store(if busy { self.millis() } else { 0 }, Ordering::Release);
    }

    /// Returns how long the log's thread has been busy with its current operation.
    pub(crate) fn busy_for(&self) -> Duration {
        match self.busy_since.load(Ordering::Acquire) {
            0 => Duration::ZERO,
            since => Duration::from_millis(self.millis().saturating_sub(since)),
        }
    }

    fn millis(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX).max(1)
    }

    /// Runs `work` on the store. The store is unavailable while the log recovers from an error.
    pub(crate) fn with_store<T>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let store = self.store.read().unwrap_or_else(PoisonError::into_inner);
        let away = || StoreError::Environment("the store is being reopened".to_string());
        work(store.as_ref().ok_or_else(away)?)
    }

    /// Returns the current beginning of the log.
    pub(crate) fn header(&self) -> Header {
        *self.header.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the records from `from` on in the log until the pin is dropped.
    pub(crate) fn pin(self: &Arc<Self>, from: Seq) -> Pin {
        let id = self.pin_next.fetch_add(1, Ordering::Relaxed);
        self.pins.lock().unwrap_or_else(PoisonError::into_inner).push((id, from));
        Pin { shared: Arc::clone(self), id }
    }

    /// Runs `work` to move the log's beginning to `header`, unless a reader needs records that would be removed.
    pub(crate) fn move_beginning<T, X>(
        &self,
        header: Header,
        work: impl FnOnce() -> Result<T, X>,
    ) -> Option<Result<T, X>> {
        let pins = self.pins.lock().unwrap_or_else(PoisonError::into_inner);
        if pins.iter().any(|(_, from)| *from < header.first) {
            return None;
        }
        let done = work();
        if done.is_ok() {
            *self.header.write().unwrap_or_else(PoisonError::into_inner) = header;
        }
        Some(done)
    }

    /// Drops the current store and replaces it with `store`.
    pub(crate) fn set_store(&self, store: Option<Store>) {
        let mut place = self.store.write().unwrap_or_else(PoisonError::into_inner);
        // Drop the old store first, because it holds sled's lock.
        *place = None;
        *place = store;
    }

    /// Blocks all access to the store, like a hung disk.
    #[cfg(test)]
    pub(crate) fn hold_store(&self) -> impl Sized + '_ {
        self.store.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn stats(&self) -> LogStats {
        let last = self.last.load(Ordering::Acquire);
        let hot_first = self.hot_first.load(Ordering::Acquire);
        LogStats {
            records: (last + 1).saturating_sub(self.header().first.0),
            last: Seq(last),
            flushed: Seq(self.flushed.load(Ordering::Acquire)),
            hot_records: (last + 1).saturating_sub(hot_first),
            packed_bytes: self.packed_bytes.load(Ordering::Acquire),
            first: self.header().first,
            value_bytes: self.with_store(|store| Ok(store.value_bytes())).unwrap_or(0),
            disk_bytes: self.with_store(|store| Ok(store.disk_bytes())).unwrap_or(0),
            backlog_bytes: self.backlog_bytes.load(Ordering::Acquire),
            stalled: self.stalled.load(Ordering::Acquire),
        }
    }
}

/// Prevents records from being removed while they are read.
pub(crate) struct Pin {
    shared: Arc<LogShared>,
    id: u64,
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut pins = self.shared.pins.lock().unwrap_or_else(PoisonError::into_inner);
        pins.retain(|(id, _)| *id != self.id);
    }
}
