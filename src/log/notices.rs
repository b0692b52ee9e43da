//! Delivers the status reports of the log's thread. This module must never block that thread.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// The maximum number of reports that can wait for the daemon. Stalls and recoveries alternate at least half a second apart, so
/// this covers half a minute.
const NOTICES_MAX: usize = 64;

/// A status report from the log's thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogCondition {
    /// The disk does not accept writes. Records are kept in memory, and receipts that wait for a flush stay pending.
    Stalled { why: String },
    /// All records that were kept in memory are now on disk.
    Recovered,
    Slow {
        /// The duration of the slow flush, in nanoseconds.
        nanos: u64,
    },
}

pub(crate) struct Notices {
    sender: mpsc::Sender<LogCondition>,
    /// Stalls and recoveries that did not fit into the channel. They alternate, so the last two carry all the information.
    pending: VecDeque<LogCondition>,
}

impl Notices {
    pub(crate) fn channel() -> (Self, mpsc::Receiver<LogCondition>) {
        let (sender, receiver) = mpsc::channel(NOTICES_MAX);
        (Self { sender, pending: VecDeque::new() }, receiver)
    }

    /// Reports a change of condition. Delivery is guaranteed but may be delayed.
    pub(crate) fn push(&mut self, condition: LogCondition) {
        if self.pending.len() >= NOTICES_MAX {
            // The oldest stall and recovery cancel each other out.
            self.pending.drain(..2);
        }
        self.pending.push_back(condition);
        self.deliver();
    }

    /// Reports a slow flush, unless the channel is already half full.
    pub(crate) fn slow(&mut self, took: Duration) {
        if self.sender.capacity() > NOTICES_MAX / 2 {
            let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
            // The report is lost if the daemon is gone or busy. The next slow flush reports the same.
            let _ = self.sender.try_send(LogCondition::Slow { nanos });
        }
    }

    pub(crate) fn undelivered(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(crate) fn deliver(&mut self) {
        while let Some(condition) = self.pending.pop_front() {
            match self.sender.try_send(condition) {
                Ok(()) => {}
                Err(TrySendError::Full(condition)) => {
                    self.pending.push_front(condition);
                    return;
                }
                Err(TrySendError::Closed(_)) => self.pending.clear(),
            }
        }
    }
}
