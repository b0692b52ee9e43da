//! Q10: a server that was started once without `standby.signal` has other WAL than the primary under the same timeline ID. Its WAL
//! receiver reports the end of that WAL as flushed, and its replay fails at the primary's first record. This module keeps such a
//! receiver out of the report, so that it is never listed.

use super::status::{Status, WalSender};
use pgfo_events::Lsn;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// PostgreSQL ends a WAL receiver whose WAL it cannot replay. One that lasts this long has a paused or delayed replay.
const TRIAL_MAX: Duration = Duration::from_secs(3);

/// The replay position with which each WAL sender was first seen, and the time of that.
#[derive(Debug, Default)]
pub(super) struct Admission(BTreeMap<i32, (Lsn, Instant)>);

impl Admission {
    /// Removes the confirmation of each unlisted sender whose standby has not shown that it can replay this primary's WAL.
    pub(super) fn withhold_unproven(&mut self, status: &mut Status) {
        let before = std::mem::take(&mut self.0);
        let (is_primary, end) = (!status.in_recovery, status.wal_end);
        for sender in status.senders.iter_mut().filter(|sender| is_primary && !sender.has_priority) {
            let is_ahead = sender.flushed > Some(end);
            let replays = sender.replayed.is_none_or(|replayed| {
                // Replay cannot fail before the receiver has flushed WAL past the standby's own.
                let is_on_trial = |(first, _): &(Lsn, Instant)| !is_ahead && sender.flushed > Some(*first);
                let known = before.get(&sender.process.pid).copied().filter(is_on_trial);
                let (first, since) = known.unwrap_or((replayed, Instant::now()));
                self.0.insert(sender.process.pid, (first, since));
                replayed > first || replayed == end || since.elapsed() >= TRIAL_MAX
            });
            sender.flushed.take_if(|_| is_ahead || !replays);
        }
    }
}

impl Status {
    /// Returns whether a listed sender has confirmed WAL that this primary has not written.
    pub(super) fn is_false_confirmation(&self, sender: &WalSender) -> bool {
        !self.in_recovery && sender.has_priority && sender.flushed > Some(self.wal_end)
    }

    /// Returns the statement that moves the WAL past all false confirmations. PostgreSQL never takes a confirmation back, so no
    /// commit before that position would wait. A receiver that is more than a segment ahead cannot connect.
    pub(super) fn padding(&self) -> Option<String> {
        let false_ones = self.senders.iter().filter(|sender| self.is_false_confirmation(sender));
        let bytes = false_ones.filter_map(|sender| sender.flushed).max()?.bytes_since(self.wal_end);
        Some(format!("SELECT pg_logical_emit_message(false, 'pgfo', repeat(' ', {bytes}))::text"))
    }
}
