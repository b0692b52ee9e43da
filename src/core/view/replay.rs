//! E5: received WAL is not replayed WAL. This module tracks the local standby's replay.

use super::MemberView;
use crate::{BootNanos, Nanos};
use pgfo_events::{Answer, Lsn, MemberId};
use serde::{Deserialize, Serialize};

/// A standby is late once it has not replayed WAL that it received this long ago.
const LATE_AFTER: Nanos = Nanos::from_millis(3_000);

/// The replay of a standby that has a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    replayed: Lsn,
    /// When replay was last seen to advance.
    advanced_at: Option<BootNanos>,
    /// A position that replay has not reached, and when it had been received.
    awaited: (Lsn, BootNanos),
}

impl MemberView {
    pub(super) fn see_replay(&mut self, answer: &Answer) {
        let is_behind = |(received, replayed): &(Lsn, Lsn)| received > replayed && !answer.waits_for_wal;
        let positions = answer.received.zip(answer.replayed).filter(is_behind);
        let (before, now) = (self.data.backlog, self.now);
        self.data.backlog = positions.map(|(received, replayed)| Backlog {
            replayed,
            advanced_at: before
                .and_then(|it| if replayed > it.replayed { Some(now) } else { it.advanced_at }),
            awaited: before
                .map(|it| it.awaited)
                .filter(|(lsn, _)| replayed < *lsn)
                .unwrap_or((received, now)),
        });
    }

    /// Returns whether the last record showed that the local standby has replayed a part of its backlog.
    pub(crate) fn has_just_replayed(&self) -> bool {
        self.data.backlog.is_some_and(|backlog| backlog.advanced_at == Some(self.now))
    }

    /// Returns whether a member has not replayed WAL that it received several seconds ago.
    pub fn replays_late(&self, member: MemberId) -> bool {
        if member != self.me() {
            return self.heartbeat(member).is_some_and(|heartbeat| heartbeat.extensions.replays_late);
        }
        let is_old = |backlog: Backlog| self.now.nanos_since(backlog.awaited.1) >= LATE_AFTER.0;
        self.answer().is_some() && self.data.backlog.is_some_and(is_old)
    }
}
