//! The maintenance tasks of the log's thread: storing checkpoints, and removing the old records that a checkpoint covers. A
//! record must never be removed without a durable checkpoint to start from.

use super::checkpoint::Checkpoint;
use super::entry::Header;
use super::shared::LogShared;
use super::store::{Slot, Store, StoreError};
use pgfo_core::CORE_REVISION;
use pgfo_replay::Seq;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// The reason why a maintenance task was not done. Nothing was changed, unless the store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpkeepError {
    /// A reader needs the records that would be removed, or the queue is full. Try again later.
    #[error("the event log is busy; the operation will be retried")]
    Busy,
    #[error("the event log is closed")]
    Closed,
    /// The request does not match the log.
    #[error("{0}")]
    Unfit(String),
    /// The store failed. The log recovers automatically.
    #[error("the store failed: {0}")]
    Store(String),
}

/// Why a checkpoint is written, which decides how long it is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// No incident is open. The two newest of these checkpoints are kept.
    Idle,
    /// The daemon stops during an incident. Only the newest of these is kept.
    StopDuringIncident,
    /// The next record is the first one of this release's core revision. The checkpoint is kept as long as that record.
    Boundary,
}

/// A maintenance task.
pub(crate) enum Task {
    /// Does nothing. The reply shows that everything appended before can be read.
    Show,
    Keep(Checkpoint, Occasion),
    /// Makes the log begin after this checkpoint.
    Cut(Checkpoint),
}

/// A task and the channel for its reply.
pub(crate) struct Upkeep {
    pub(crate) task: Task,
    pub(crate) reply: oneshot::Sender<Result<(), UpkeepError>>,
}

impl Upkeep {
    /// Replies that the task was not done.
    pub(crate) fn give_up(self, why: &str) {
        // A caller that is no longer waiting will try again.
        let _ = self.reply.send(Err(UpkeepError::Store(why.to_string())));
    }

    /// Runs the task on the log's thread. All records up to `flushed` are on disk.
    pub(crate) fn run(self, shared: &LogShared, flushed: Seq) -> Result<(), StoreError> {
        let done = match &self.task {
            Task::Show => Ok(Ok(())),
            Task::Keep(checkpoint, occasion) => {
                shared.with_store(|store| keep(store, shared, checkpoint, *occasion, flushed))
            }
            Task::Cut(base) => shared.with_store(|store| cut(store, shared, base)),
        };
        let (answer, result) = match done {
            Ok(answer) => (answer, Ok(())),
            Err(error) => (Err(UpkeepError::Store(error.to_string())), Err(error)),
        };
        // A caller that is no longer waiting will find the task done, or try again.
        let _ = self.reply.send(answer);
        result
    }
}

fn unfit(why: &str) -> Result<Result<(), UpkeepError>, StoreError> {
    Ok(Err(UpkeepError::Unfit(why.to_string())))
}

fn keep(
    store: &Store,
    shared: &LogShared,
    checkpoint: &Checkpoint,
    occasion: Occasion,
    flushed: Seq,
) -> Result<Result<(), UpkeepError>, StoreError> {
    if checkpoint.origin != shared.header().origin || checkpoint.seq > flushed {
        return unfit("the checkpoint belongs to another log, or to a record that is not flushed");
    }
    let sealed = match checkpoint.seal() {
        Ok(sealed) => sealed,
        Err(why) => return unfit(&why),
    };
    let seq_in = |slot| Ok::<_, StoreError>(store.checkpoint(slot)?.and_then(Result::ok).map(|c| c.seq));
    let slot = match occasion {
        Occasion::Idle if seq_in(Slot::Even)? <= seq_in(Slot::Odd)? => Slot::Even,
        Occasion::Idle => Slot::Odd,
        Occasion::StopDuringIncident => Slot::Stop,
        Occasion::Boundary => Slot::Boundary(CORE_REVISION as u8),
    };
    store.put_checkpoint(slot, &sealed)?;
    store.flush()?;
    Ok(Ok(()))
}

fn cut(store: &Store, shared: &LogShared, base: &Checkpoint) -> Result<Result<(), UpkeepError>, StoreError> {
    let old = shared.header();
    let header = Header { origin: old.origin, first: base.seq.next(), before: base.hash };
    let packed = header.first <= Seq(shared.hot_first.load(Ordering::Acquire));
    if base.origin != old.origin || header.first <= old.first || !packed {
        return unfit("cannot cut the event log at this record: only whole packed blocks can be removed");
    }
    if store.entry_at(header.first)?.is_none() || store.hash_before(header.first)? != base.hash {
        return unfit("no block begins after the checkpoint, or the checkpoint belongs to another log");
    }
    let sealed = match base.seal() {
        Ok(sealed) => sealed,
        Err(why) => return unfit(&why),
    };
    let moved = shared.move_beginning(header, || {
        store.cut(&header, &sealed)?;
        store.flush()
    });
    match moved {
        None => Ok(Err(UpkeepError::Busy)),
        Some(done) => done.map(Ok),
    }
}
