//! The log's thread. It receives batches, inserts them in order, flushes them in groups, packs while idle, and survives a full
//! or failing disk. It must never acknowledge a flush before the disk and the head have the batch, never reorder batches, and
//! never panic.

use super::backlog::{Backlog, Reply};
use super::ballast::Ballast;
use super::evidence::Evidence;
use super::head::{Head, HeadFile};
use super::notices::{LogCondition, Notices};
use super::packer::Packer;
use super::shared::LogShared;
use super::store::{Store, StoreError};
use super::upkeep::{Task, Upkeep};
use pgfo_replay::{Record, Seq};
use serde::Serialize;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The maximum number of batches that can wait for the log's thread. Further batches are refused. A hung disk is treated like a
/// full one: the member keeps its lease and waits. The queue therefore holds about twenty minutes of a member's observations.
pub const QUEUE_BATCHES_MAX: usize = 16 * 1024;
/// The maximum number of batches received before a flush. This limits how long the first batch of a group waits for the last.
const GROUP_BATCHES_MAX: usize = 256;
/// The maximum time until a buffered batch reaches the disk. A crash can lose this much evidence, but never a binding decision.
/// Each flush of an idle member wakes all of sled's threads and syncs twice.
const BUFFERED_AGE_MAX: Duration = Duration::from_secs(2);
/// Buffered batches are flushed earlier if they exceed this size, to keep the backlog small.
const BUFFERED_BYTES_MAX: usize = 1024 * 1024;
/// The pause between two packing steps, and between two checks for a compressed block.
const PACK_PAUSE: Duration = Duration::from_millis(4);
/// The pause between two write attempts after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long the thread waits with a full backlog before it checks whether the log is being closed.
const FULL_PAUSE: Duration = Duration::from_millis(50);
/// A flush slower than this is reported, because it uses up the time allowed for votes and grants.
const SLOW_FLUSH: Duration = Duration::from_millis(100);
/// The reason why maintenance tasks are refused while the log is stalled.
const STALLED: &str = "the event log cannot be written to disk";
/// The size of a test file that is written and removed before the store is reopened. It equals two of sled's segments.
const PROBE_BYTES: usize = 1024 * 1024;

/// One batch on its way to the log's thread.
pub(crate) struct Job<E> {
    pub(crate) records: Vec<Record<E>>,
    pub(crate) flushed: bool,
    pub(crate) reply: Reply,
}

/// A request to the log's thread.
pub(crate) enum Order<E> {
    Append(Job<E>),
    Upkeep(Upkeep),
}

/// The state of the log's thread.
pub(crate) struct Writer<E> {
    pub(crate) shared: Arc<LogShared>,
    pub(crate) jobs: Receiver<Order<E>>,
    /// Requested maintenance tasks. They run once the batches appended before them are flushed.
    pub(crate) upkeep: Vec<Upkeep>,
    pub(crate) dir: PathBuf,
    pub(crate) store_path: PathBuf,
    pub(crate) cache_bytes: u64,
    pub(crate) head_file: HeadFile,
    pub(crate) head: Head,
    pub(crate) backlog: Backlog,
    pub(crate) packer: Packer,
    pub(crate) notices: Notices,
    /// When to try again, while stalled.
    pub(crate) retry_at: Option<Instant>,
    /// When the oldest unflushed batch was received.
    pub(crate) oldest: Option<Instant>,
    pub(crate) lock: File,
    pub(crate) stand_in: Option<Evidence>,
}

/// The result of waiting on the channel.
enum Received {
    Something,
    Idle,
    Closed,
}

impl<E: Serialize> Writer<E> {
    /// Runs until the log is closed. The error names the records that could not be flushed, and the reason.
    pub(crate) fn run(mut self) -> Result<(), String> {
        if self.stand_in.is_some() {
            self.stall("the disk is full".to_owned());
        }
        loop {
            let received = self.receive();
            if matches!(received, Received::Closed) {
                return self.close();
            }
            self.shared.busy(true);
            self.work(matches!(received, Received::Idle));
            self.shared.busy(false);
            self.notices.deliver();
            if self.retry_at.is_some() && self.shared.closing.load(Ordering::Acquire) {
                return self.close();
            }
        }
    }

    /// Waits for a batch as long as there is nothing else to do, then takes all waiting batches.
    fn receive(&mut self) -> Received {
        if !self.backlog.has_room() {
            // The backlog is full because the disk does not accept writes. New batches wait in the channel.
            if self.retry_at.is_some() {
                std::thread::sleep(FULL_PAUSE);
            }
            return Received::Idle;
        }
        let job = match self.patience() {
            None => self.jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(patience) => self.jobs.recv_timeout(patience),
        };
        match job {
            Ok(job) => self.take(job),
            Err(RecvTimeoutError::Timeout) => return Received::Idle,
            Err(RecvTimeoutError::Disconnected) => return Received::Closed,
        }
        for _ in 1..GROUP_BATCHES_MAX {
            if !self.backlog.has_room() {
                break;
            }
            let Ok(job) = self.jobs.try_recv() else { break };
            self.take(job);
        }
        Received::Something
    }

    fn take(&mut self, order: Order<E>) {
        let job = match order {
            Order::Append(job) => job,
            Order::Upkeep(upkeep) if self.retry_at.is_some() => return upkeep.give_up(STALLED),
            Order::Upkeep(upkeep) => return self.upkeep.push(upkeep),
        };
        self.backlog.accept(&job.records, job.flushed, job.reply);
        self.oldest.get_or_insert_with(Instant::now);
        self.shared.last.store(self.backlog.last().0, Ordering::Release);
        self.shared.backlog_bytes.store(self.backlog.bytes() as u64, Ordering::Release);
    }

    /// Returns how long to wait for a batch before other work is due, or `None` to wait indefinitely.
    fn patience(&mut self) -> Option<Duration> {
        let now = Instant::now();
        if let Some(retry_at) = self.retry_at {
            return Some(retry_at.saturating_duration_since(now));
        }
        if self.packer.wants(self.head.last) {
            return Some(PACK_PAUSE);
        }
        if let Some(oldest) = self.oldest {
            return Some((oldest + BUFFERED_AGE_MAX).saturating_duration_since(now));
        }
        self.notices.undelivered().then_some(BUFFERED_AGE_MAX)
    }

    fn work(&mut self, idle: bool) {
        let done = match self.retry_at {
            Some(retry_at) if Instant::now() < retry_at => return,
            Some(_) => self.recover(),
            None => self.write(false).and_then(|()| self.keep_up()).and_then(|()| self.pack(idle)),
        };
        match (done, self.retry_at) {
            (Ok(()), Some(_)) => {
                self.retry_at = None;
                self.shared.stalled.store(false, Ordering::Release);
                Ballast::of(&self.dir).restore();
                self.notices.push(LogCondition::Recovered);
            }
            (Ok(()), None) => {}
            (Err(error), _) => self.stall(error.to_string()),
        }
    }

    fn stall(&mut self, why: String) {
        self.shared.stalled.store(true, Ordering::Release);
        // The requester may be a daemon that is shutting down, and it must not wait for the disk.
        for upkeep in self.upkeep.drain(..) {
            upkeep.give_up(STALLED);
        }
        if self.retry_at.replace(Instant::now() + RETRY_PAUSE).is_none() {
            self.notices.push(LogCondition::Stalled { why });
        }
    }

    /// Inserts the received batches, and flushes if a caller is waiting or a flush is due.
    fn write(&mut self, flush: bool) -> Result<(), StoreError> {
        let backlog = &mut self.backlog;
        self.shared.with_store(|store| backlog.insert(|first, value| store.insert(first, value)))?;
        let old = self.oldest.is_some_and(|oldest| oldest.elapsed() >= BUFFERED_AGE_MAX);
        if flush || old || self.backlog.has_waiters() || self.backlog.bytes() > BUFFERED_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        let Some((last, hash)) = self.backlog.inserted_last() else {
            self.oldest = None;
            return Ok(());
        };
        let begun = Instant::now();
        self.shared.with_store(Store::flush)?;
        let head = Head { last, hash, ..self.head };
        self.head_file.write(&head)?;
        self.head = head;
        self.shared.flushed.store(last.0, Ordering::Release);
        self.backlog.flushed();
        self.oldest = None;
        self.shared.backlog_bytes.store(self.backlog.bytes() as u64, Ordering::Release);
        let took = begun.elapsed();
        if took >= SLOW_FLUSH {
            self.notices.slow(took);
        }
        Ok(())
    }

    /// Runs the requested maintenance tasks. The records that they refer to are flushed first.
    fn keep_up(&mut self) -> Result<(), StoreError> {
        for upkeep in std::mem::take(&mut self.upkeep) {
            if !matches!(upkeep.task, Task::Show) {
                self.flush()?;
            }
            upkeep.run(&self.shared, self.head.last)?;
        }
        Ok(())
    }

    /// Takes one packing step if the log is idle and there is something to pack, or if far too many records are unpacked.
    fn pack(&mut self, idle: bool) -> Result<(), StoreError> {
        let last = self.head.last;
        let must = self.packer.must(last);
        if !(must || (idle && self.packer.wants(last))) {
            return Ok(());
        }
        let packer = &mut self.packer;
        let Some(block) = self.shared.with_store(|store| packer.next_block(store, last, must))? else {
            return Ok(());
        };
        self.flush()?;
        let packer = &mut self.packer;
        self.shared.with_store(|store| {
            packer.store(store, block)?;
            store.flush()
        })?;
        self.shared.hot_first.store(self.packer.hot_first().0, Ordering::Release);
        self.shared.packed_bytes.store(self.packer.packed_bytes(), Ordering::Release);
        Ok(())
    }

    /// Reopens the store after an error, because sled refuses every operation after the first error. Then writes the batches
    /// that the store lacks.
    fn recover(&mut self) -> Result<(), StoreError> {
        probe(&self.dir)?;
        self.shared.set_store(None);
        self.stand_in = None;
        let store = Store::open(&self.store_path, self.cache_bytes)?;
        let (last, hash) = self.end(&store)?;
        if !self.backlog.reconcile(last, hash, (self.head.last, self.head.hash)) {
            // Flushed records are gone, and continuing would hide that. When the log is next opened, it finds the head ahead
            // of the store and reports the loss.
            return Err(StoreError::Damaged(format!(
                "after reopening, the store ends at record {last}, although record {} was flushed; restart the daemon",
                self.head.last
            )));
        }
        self.packer.restart(Seq(self.shared.hot_first.load(Ordering::Acquire)));
        self.shared.set_store(Some(store));
        self.write(true)
    }

    fn end(&self, store: &Store) -> Result<(Seq, super::hash::Hash), StoreError> {
        let Some((first, value)) = store.last_entry()? else {
            let header = self.shared.header();
            return Ok((Seq(header.first.0 - 1), header.before));
        };
        let entry = super::entry::Entry::parse(&value).map_err(StoreError::Damaged)?;
        let hash =
            entry.last_hash().ok_or_else(|| StoreError::Damaged("the last batch is empty".to_string()))?;
        Ok((Seq(first.0 + entry.count() - 1), hash))
    }

    /// Flushes the remaining batches without repeated retries, so that a failed disk does not prevent a shutdown.
    fn close(mut self) -> Result<(), String> {
        while let Ok(job) = self.jobs.try_recv() {
            self.take(job);
        }
        let written = if self.retry_at.is_some() { self.recover() } else { self.write(true) };
        let result = match written {
            // This is the last chance to write the records, so release the ballast.
            Err(_) if Ballast::of(&self.dir).release() => self.recover(),
            written => written,
        };
        let last = self.backlog.last();
        let result = result.map_err(|error| {
            format!("the records after {} up to {last} could not be written to disk: {error}", self.head.last)
        });
        // Dropping the store releases sled's lock. Release the directory lock last.
        self.shared.set_store(None);
        drop(self.stand_in);
        drop(self.lock);
        debug_assert!(result.is_err() || self.backlog.is_empty());
        result
    }
}

/// Fails while the disk is full. Reopening the store needs space, and would only fail later.
pub(crate) fn probe(dir: &Path) -> io::Result<()> {
    let path = dir.join("probe");
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(&vec![0; PROBE_BYTES])?;
        file.sync_all()
    });
    let removed = std::fs::remove_file(&path);
    written.and(removed)
}
