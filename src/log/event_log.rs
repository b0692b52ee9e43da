//! The handle of a live log, for appending, reading, exporting and closing. It must never block the caller of
//! [`EventLog::append`].

use super::backlog::{AppendError, Backlog};
use super::checkpoint::Checkpoint;
use super::damage::{Damage, DamageKind};
use super::entry::Entry;
use super::flat::{ExportError, Exported, Extent, export};
use super::hash::Hash;
use super::notices::{LogCondition, Notices};
use super::open::{Condition, LogOptions, OpenError, STORE_NAME, start};
use super::packer::Packer;
use super::shared::{LogShared, LogStats};
use super::source::FrameStream;
use super::store::{Slot, StoreError};
use super::upkeep::{Occasion, Task, Upkeep, UpkeepError};
use super::writer::{Job, Order, QUEUE_BATCHES_MAX, Writer};
use pgfo_events::Incarnation;
use pgfo_replay::{Record, Seq, WallNanos};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::io::Write;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// What a receipt waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The batch has its position in the log. It reaches the disk within about a second.
    Buffered,
    /// The batch is on disk, and the head has been updated.
    Flushed,
}

/// A batch that was refused and is returned to the caller.
#[derive(derive_more::Debug, thiserror::Error)]
pub enum AppendRefused<E> {
    /// Too many batches are waiting, because the disk is stalled or too slow. Nothing was appended.
    #[error("the event log's queue is full; retry when the disk accepts writes again")]
    Full(#[debug(skip)] Vec<Record<E>>),
    /// The log's thread has ended.
    #[error("the event log is closed")]
    Closed(#[debug(skip)] Vec<Record<E>>),
}

/// Resolves to the batch's last record once its [`Durability`] is reached. Dropping the receipt does not affect the batch.
#[derive(Debug)]
pub struct Receipt(oneshot::Receiver<Result<Seq, AppendError>>);

impl Receipt {
    /// Blocks the thread until the receipt resolves. Must not be called within the async runtime.
    pub fn wait(self) -> Result<Seq, AppendError> {
        self.0.blocking_recv().unwrap_or(Err(AppendError::Closed))
    }
}

impl Future for Receipt {
    type Output = Result<Seq, AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|answer| answer.unwrap_or(Err(AppendError::Closed)))
    }
}

/// Records that could not be flushed when the log was closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("event log {} was closed, but {why}", dir.display())]
pub struct CloseError {
    pub dir: PathBuf,
    pub why: String,
}

/// A log that was opened.
pub struct Opened<E> {
    pub log: EventLog<E>,
    /// The condition in which the log was found.
    pub condition: Condition,
    /// The last record, `None` if there is none.
    pub last: Option<(Seq, Hash)>,
    /// The log's current incarnation. It changes whenever the log may have lost records.
    pub incarnation: Incarnation,
    /// Status reports from the log's thread.
    pub conditions: mpsc::Receiver<LogCondition>,
}

/// An append-only, hash-chained log of records, written by a dedicated thread.
pub struct EventLog<E> {
    shared: Arc<LogShared>,
    dir: PathBuf,
    incarnation: Incarnation,
    jobs: Option<SyncSender<Order<E>>>,
    thread: Option<JoinHandle<Result<(), String>>>,
}

impl<E: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> EventLog<E> {
    /// Opens the log in the directory `dir`, creating it if there is none.
    ///
    /// # Errors
    /// Returns [`OpenError`] if another process has the log open, or if a system call fails. A damaged log is not an error: it
    /// is moved aside; see [`Condition`].
    pub fn open(dir: impl AsRef<Path>, options: LogOptions) -> Result<Opened<E>, OpenError> {
        let dir = dir.as_ref().to_path_buf();
        let started = start(&dir, &options)?;
        let head = started.head;
        let shared = Arc::new(LogShared::new(started.store, started.header, head.last, started.hot_first));
        let (jobs, receiver) = sync_channel(QUEUE_BATCHES_MAX);
        let (notices, conditions) = Notices::channel();
        let writer = Writer {
            shared: Arc::clone(&shared),
            jobs: receiver,
            upkeep: Vec::new(),
            dir: dir.clone(),
            store_path: dir.join(STORE_NAME),
            cache_bytes: options.cache_bytes,
            head_file: started.head_file,
            head,
            backlog: Backlog::new(head.last, head.hash),
            packer: Packer::new(options.pack, started.hot_first),
            notices,
            retry_at: None,
            oldest: None,
            lock: started.lock,
            stand_in: started.stand_in,
        };
        let thread = std::thread::Builder::new()
            .name("pgfo-log".to_string())
            .spawn(move || writer.run())
            .map_err(|source| OpenError::Io { dir: dir.clone(), source })?;
        let log = Self { shared, dir, incarnation: head.incarnation, jobs: Some(jobs), thread: Some(thread) };
        let last = (head.last >= started.header.first).then_some((head.last, head.hash));
        Ok(Opened { log, condition: started.condition, last, incarnation: head.incarnation, conditions })
    }

    /// Sends a batch to the log's thread, which stores it atomically. The records must continue the log without a gap. Returns
    /// immediately.
    pub fn append(&self, batch: Vec<Record<E>>, durability: Durability) -> Result<Receipt, AppendRefused<E>> {
        let Some(jobs) = &self.jobs else { return Err(AppendRefused::Closed(batch)) };
        let (reply, receipt) = oneshot::channel();
        let job = Job { records: batch, flushed: durability == Durability::Flushed, reply };
        match jobs.try_send(Order::Append(job)) {
            Ok(()) => Ok(Receipt(receipt)),
            Err(TrySendError::Full(order)) => Err(AppendRefused::Full(records_of(order))),
            Err(TrySendError::Disconnected(order)) => Err(AppendRefused::Closed(records_of(order))),
        }
    }

    /// Stores a checkpoint with the log, and waits until it is durable. This function blocks, so call it only where blocking is
    /// allowed.
    ///
    /// # Errors
    /// Returns [`UpkeepError`] on failure. The existing checkpoints are then unchanged.
    pub fn keep_checkpoint(&self, checkpoint: &Checkpoint, occasion: Occasion) -> Result<(), UpkeepError> {
        self.keep_up(Task::Keep(checkpoint.clone(), occasion))
    }

    /// Removes the records up to and including the record of `base`, in one atomic write. `base` becomes the log's initial
    /// checkpoint. This function blocks, so call it only where blocking is allowed.
    ///
    /// # Errors
    /// Returns [`UpkeepError`] on failure. The log is then unchanged.
    pub fn cut_before(&self, base: &Checkpoint) -> Result<(), UpkeepError> {
        self.keep_up(Task::Cut(base.clone()))
    }

    /// Returns once readers can see everything that was appended before. A receipt does not guarantee that, because the receipt
    /// of a buffered batch resolves as soon as the batch has its position.
    pub async fn shown(&self) -> Result<(), UpkeepError> {
        self.ask(Task::Show)?.await.unwrap_or(Err(UpkeepError::Closed))
    }

    fn keep_up(&self, task: Task) -> Result<(), UpkeepError> {
        self.ask(task)?.blocking_recv().unwrap_or(Err(UpkeepError::Closed))
    }

    fn ask(&self, task: Task) -> Result<oneshot::Receiver<Result<(), UpkeepError>>, UpkeepError> {
        let jobs = self.jobs.as_ref().ok_or(UpkeepError::Closed)?;
        let (reply, answer) = oneshot::channel();
        jobs.try_send(Order::Upkeep(Upkeep { task, reply })).map_err(|_| UpkeepError::Busy)?;
        Ok(answer)
    }

    /// Returns the stored checkpoints, newest first. Damaged checkpoints, and checkpoints of records that the log does not
    /// hold, are omitted.
    pub fn checkpoints(&self) -> Result<Vec<Checkpoint>, StoreError> {
        self.checkpoints_in(Slot::all())
    }

    /// Returns the newest checkpoint from which a reader sees each open incident from its beginning.
    pub fn idle_checkpoint(&self) -> Result<Option<Checkpoint>, StoreError> {
        Ok(self.checkpoints_in([Slot::Base, Slot::Even, Slot::Odd])?.into_iter().next())
    }

    /// Returns the states with which core revisions began, newest first.
    pub fn boundaries(&self) -> Result<Vec<Checkpoint>, StoreError> {
        self.checkpoints_in(Slot::boundaries())
    }

    fn checkpoints_in(&self, slots: impl IntoIterator<Item = Slot>) -> Result<Vec<Checkpoint>, StoreError> {
        let header = self.shared.header();
        self.shared.with_store(|store| store.checkpoints(slots, &header))
    }

    /// Returns the records after a checkpoint, in order.
    pub fn records_after(&self, checkpoint: &Checkpoint) -> Result<Records<E>, String> {
        let (stream, _) =
            FrameStream::live(&self.shared, checkpoint.seq.next()).map_err(|e| e.to_string())?;
        if stream.verifier().next != checkpoint.seq.next() || stream.verifier().previous != checkpoint.hash {
            return Err(format!("the checkpoint of record {} belongs to another log", checkpoint.seq));
        }
        Ok(Records { stream: Some(stream), hash: None, damage: None, event: PhantomData })
    }

    /// Returns the packed blocks, oldest first, each with the number and time of its first record. The log can be cut at these
    /// points.
    pub fn blocks(&self) -> impl Iterator<Item = Result<Block, Damage>> {
        let mut next = self.shared.header().first;
        let end = Seq(self.shared.hot_first.load(Ordering::Acquire));
        std::iter::from_fn(move || {
            if next >= end {
                return None;
            }
            let block = self.block(next);
            next = block.as_ref().map_or(end, |(_, next)| *next);
            Some(block.map(|(block, _)| block))
        })
    }

    fn block(&self, first: Seq) -> Result<(Block, Seq), Damage> {
        let store = |why: String| Damage { seq: first, what: DamageKind::Store(why) };
        let value =
            self.shared.with_store(|s| s.entry_at(first)).map_err(|error| store(error.to_string()))?;
        let value = value.ok_or(Damage { seq: first, what: DamageKind::Missing { until: first.next() } })?;
        let count = Entry::parse(&value).map_err(store)?.count();
        let (mut stream, _) = FrameStream::live(&self.shared, first).map_err(|e| store(e.to_string()))?;
        let record = match stream.next_with(|frame| frame.record::<E>()) {
            Some(Ok(Ok(record))) => record,
            Some(Err(damage)) => return Err(damage),
            Some(Ok(Err(error))) => return Err(store(error.to_string())),
            None => return Err(store("a block is empty".to_string())),
        };
        Ok((Block { first, wall: record.wall, bytes: value.len() as u64 }, Seq(first.0 + count.max(1))))
    }

    /// Returns the records from number `from` to the last one that is currently in the store, in order. Appending and packing
    /// may continue meanwhile.
    pub fn records(&self, from: Seq) -> Records<E> {
        match FrameStream::live(&self.shared, from) {
            Ok((stream, _)) => Records { stream: Some(stream), hash: None, damage: None, event: PhantomData },
            Err(error) => {
                let what = DamageKind::Store(error.to_string());
                Records {
                    stream: None,
                    hash: None,
                    damage: Some(Damage { seq: from, what }),
                    event: PhantomData,
                }
            }
        }
    }

    /// Writes the records from `from` to `to`, or to the last one that is currently in the store, as a flat file. A file that
    /// begins after the log's first record can only be audited if it includes the preceding `checkpoint`. This function blocks,
    /// so call it only where blocking is allowed.
    ///
    /// # Errors
    /// Returns [`ExportError`] on failure. The file then lacks its trailer.
    pub fn export_to(
        &self,
        from: Seq,
        to: Option<Seq>,
        checkpoint: Option<&Checkpoint>,
        out: &mut impl Write,
    ) -> Result<Exported, ExportError> {
        let unreadable = |error: super::store::StoreError| ExportError::Unreadable(error.to_string());
        let (mut stream, last) = FrameStream::live(&self.shared, from).map_err(unreadable)?;
        let header = self.shared.header();
        let base = if checkpoint.is_none() && stream.verifier().next == header.first {
            self.shared.with_store(|store| store.base(&header)).map_err(unreadable)?.and_then(Result::ok)
        } else {
            None
        };
        let last = to.map_or(last, |to| to.min(last));
        let extent = Extent { origin: header.origin, incarnation: self.incarnation, last };
        let boundaries = self.boundaries().map_err(|error| ExportError::Unreadable(error.to_string()))?;
        export(&mut stream, extent, checkpoint.or(base.as_ref()), &boundaries, out)
    }

    pub fn stats(&self) -> LogStats {
        self.shared.stats()
    }

    /// Returns the last record that is known to be on disk. Never blocks, even if the disk hangs.
    pub fn flushed(&self) -> Seq {
        Seq(self.shared.flushed.load(Ordering::Acquire))
    }

    /// Returns how long the log's thread has been busy with its current operation. More than a moment means that the disk is
    /// not responding.
    pub fn busy_for(&self) -> Duration {
        self.shared.busy_for()
    }

    /// Returns the log's current incarnation.
    pub const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Returns the incarnation that the log began with.
    pub fn origin(&self) -> Incarnation {
        self.shared.header().origin
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Flushes all appended records and ends the log's thread. This function blocks.
    pub fn close(mut self) -> Result<(), CloseError> {
        self.stop()
    }
}

impl<E> EventLog<E> {
    fn stop(&mut self) -> Result<(), CloseError> {
        self.shared.closing.store(true, Ordering::Release);
        self.jobs = None;
        let Some(thread) = self.thread.take() else { return Ok(()) };
        let ended = thread.join().unwrap_or_else(|_| Err("its writer thread panicked".to_string()));
        ended.map_err(|why| CloseError { dir: self.dir.clone(), why })
    }
}

impl<E> Drop for EventLog<E> {
    fn drop(&mut self) {
        // A caller that needs the result uses `close`. The receipts of unflushed batches resolve as unknown.
        let _ = self.stop();
    }
}

fn records_of<E>(order: Order<E>) -> Vec<Record<E>> {
    match order {
        Order::Append(job) => job.records,
        Order::Upkeep(_) => Vec::new(),
    }
}

/// A packed block of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    pub first: Seq,
    pub wall: WallNanos,
    /// The stored size of the block, in bytes.
    pub bytes: u64,
}

/// The records of a live log, in order. The iterator ends after the first damage.
pub struct Records<E> {
    stream: Option<FrameStream>,
    hash: Option<Hash>,
    damage: Option<Damage>,
    event: PhantomData<fn() -> E>,
}

impl<E: DeserializeOwned> Iterator for Records<E> {
    type Item = Result<Record<E>, Damage>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(damage) = self.damage.take() {
            return Some(Err(damage));
        }
        let stream = self.stream.as_mut()?;
        let seq = stream.verifier().next;
        let found = stream.next_with(|frame| frame.record::<E>()).map(|found| {
            found.and_then(|record| {
                record.map_err(|error| Damage { seq, what: DamageKind::Undecodable(error.to_string()) })
            })
        });
        self.hash = match found {
            Some(Ok(_)) => self.stream.as_ref().map(|stream| stream.verifier().previous),
            Some(Err(_)) | None => None,
        };
        if self.hash.is_none() {
            self.stream = None;
        }
        found
    }
}

impl<E> Records<E> {
    /// Returns the hash of the record that was yielded last.
    pub const fn hash(&self) -> Option<Hash> {
        self.hash
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_replay::{BootNanos, WallNanos};
    use std::time::Instant;

    fn batch(seq: u64) -> Vec<Record<u64>> {
        let (boot, wall) = (BootNanos(seq), WallNanos(0));
        vec![Record { seq: Seq(seq), boot, wall, actor: 0, cause: None, event: seq }]
    }

    /// A hung disk is detected, and the log accepts batches both during the hang and afterwards.
    #[test]
    fn a_hung_disk_is_seen_and_refuses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let log = EventLog::<u64>::open(dir.path(), LogOptions::default()).unwrap().log;
        assert_eq!(log.append(batch(1), Durability::Flushed).unwrap().wait(), Ok(Seq(1)));
        let hung = log.shared.hold_store();
        let first = log.append(batch(2), Durability::Flushed).unwrap();
        let patience = Instant::now() + Duration::from_secs(20);
        while log.busy_for() < Duration::from_millis(20) {
            assert!(Instant::now() < patience, "the log's thread never started the write");
            std::thread::yield_now();
        }
        assert_eq!(
            log.flushed(),
            Seq(1),
            "heartbeats report this position, so reading it must not wait for the disk"
        );
        let many = 2_000;
        for seq in 3..=many {
            log.append(batch(seq), Durability::Buffered).unwrap();
        }
        let last = log.append(batch(many + 1), Durability::Flushed).unwrap();
        drop(hung);
        assert_eq!(first.wait(), Ok(Seq(2)));
        assert_eq!(last.wait(), Ok(Seq(many + 1)));
        log.close().unwrap();
    }
}
