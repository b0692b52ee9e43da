//! Holds batches from their acceptance until they are on disk. Their order, bytes and hashes are determined here, once. The
//! backlog must never drop a batch before it is flushed.

use super::codec::{CodecError, encode_frame};
use super::entry::{BATCH_BYTES_MAX, INLINE_BYTES_MAX, hot, pack};
use super::hash::Hash;
use pgfo_replay::{Record, Seq};
use serde::Serialize;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The maximum size of the batches in memory, in bytes. Beyond it, the log accepts no more batches until the disk works again.
/// At 300 bytes of heartbeats per second, this is half a day of records, and far less than the daemon's memory.
pub const BACKLOG_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The reason why a batch was not appended, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("a batch must contain at least one record")]
    Empty,
    /// The batch does not continue the log.
    #[error("expected record {due}, found record {found}; a batch must continue the log without a gap")]
    OutOfOrder { due: Seq, found: Seq },
    /// The batch, or a record in it, is too large or cannot be encoded.
    #[error("cannot store record {seq}: {why}")]
    Encode { seq: Seq, why: CodecError },
    /// The log was closed before the flush, so it is unknown whether the batch is on disk.
    #[error(
        "the event log was closed before it flushed the batch; it is unknown whether the batch is on disk"
    )]
    Closed,
}

pub(crate) type Reply = oneshot::Sender<Result<Seq, AppendError>>;

struct Waiting {
    first: Seq,
    last: Seq,
    hash: Hash,
    value: Vec<u8>,
    reply: Option<Reply>,
}

/// The batches in order. The first `inserted` of them are in the store, but are not known to be on disk.
pub(crate) struct Backlog {
    batches: VecDeque<Waiting>,
    inserted: usize,
    bytes: usize,
    waiters: usize,
    next: Seq,
    hash: Hash,
}

impl Backlog {
    pub(crate) const fn new(last: Seq, hash: Hash) -> Self {
        Self { batches: VecDeque::new(), inserted: 0, bytes: 0, waiters: 0, next: last.next(), hash }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether there is room for another batch.
    pub(crate) const fn has_room(&self) -> bool {
        self.bytes + BATCH_BYTES_MAX <= BACKLOG_BYTES_MAX
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns whether a caller is waiting for a flush.
    pub(crate) const fn has_waiters(&self) -> bool {
        self.waiters > 0
    }

    pub(crate) const fn last(&self) -> Seq {
        Seq(self.next.0 - 1)
    }

    /// Accepts a batch. If `flushed` is set, the reply is sent after the flush. Otherwise it is sent now, because a buffered
    /// batch is only guaranteed its position in the log.
    pub(crate) fn accept<E: Serialize>(&mut self, records: &[Record<E>], flushed: bool, reply: Reply) {
        match self.encode(records) {
            Err(error) => {
                // It is not an error if the receipt has been dropped.
                let _ = reply.send(Err(error));
            }
            Ok((value, hash)) => {
                let first = self.next;
                self.next = Seq(first.0 + records.len() as u64);
                self.hash = hash;
                self.bytes += value.len();
                let last = self.last();
                let reply = if flushed {
                    self.waiters += 1;
                    Some(reply)
                } else {
                    let _ = reply.send(Ok(last));
                    None
                };
                self.batches.push_back(Waiting { first, last, hash, value, reply });
            }
        }
    }

    fn encode<E: Serialize>(&self, records: &[Record<E>]) -> Result<(Vec<u8>, Hash), AppendError> {
        if records.is_empty() {
            return Err(AppendError::Empty);
        }
        let mut frames = Vec::new();
        let mut hash = self.hash;
        let mut due = self.next;
        for record in records {
            let seq = record.seq;
            if seq != due {
                return Err(AppendError::OutOfOrder { due, found: seq });
            }
            hash = encode_frame(record, hash, &mut frames).map_err(|why| AppendError::Encode { seq, why })?;
            if frames.len() > BATCH_BYTES_MAX {
                let why = CodecError::TooLarge { bytes: frames.len(), bytes_max: BATCH_BYTES_MAX };
                return Err(AppendError::Encode { seq, why });
            }
            due = due.next();
        }
        let packed = if frames.len() > INLINE_BYTES_MAX {
            // In-memory compression fails only when memory runs out. The batch then stays uncompressed.
            pack(&frames, u32::try_from(records.len()).unwrap_or(u32::MAX), self.hash).ok()
        } else {
            None
        };
        Ok((packed.unwrap_or_else(|| hot(&frames)), hash))
    }

    /// Passes the batches that are not yet in the store to `insert`, in order, until a call fails.
    pub(crate) fn insert<X>(&mut self, mut insert: impl FnMut(Seq, &[u8]) -> Result<(), X>) -> Result<(), X> {
        while let Some(batch) = self.batches.get(self.inserted) {
            insert(batch.first, &batch.value)?;
            self.inserted += 1;
        }
        Ok(())
    }

    /// Returns the last record in the store and its hash, if it is not flushed yet.
    pub(crate) fn inserted_last(&self) -> Option<(Seq, Hash)> {
        let batch = self.batches.get(self.inserted.checked_sub(1)?)?;
        Some((batch.last, batch.hash))
    }

    /// Drops the batches that are in the store, which has now been flushed, and replies to their waiting callers.
    pub(crate) fn flushed(&mut self) {
        for batch in self.batches.drain(..self.inserted) {
            self.bytes -= batch.value.len();
            if let Some(reply) = batch.reply {
                self.waiters -= 1;
                let _ = reply.send(Ok(batch.last));
            }
        }
        self.inserted = 0;
    }

    /// Determines which batches are in the store, after the store was reopened and ends at (`last`, `hash`). `flushed` is the
    /// last record that was flushed before. Returns whether the store is a prefix of the accepted batches.
    pub(crate) fn reconcile(&mut self, last: Seq, hash: Hash, flushed: (Seq, Hash)) -> bool {
        let place = if (last, hash) == flushed {
            Some(0)
        } else {
            self.batches.iter().position(|batch| (batch.last, batch.hash) == (last, hash)).map(|at| at + 1)
        };
        if let Some(place) = place {
            self.inserted = place;
        }
        place.is_some()
    }
}
