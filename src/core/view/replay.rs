//! E15: received WAL is not replayed WAL. This module tracks the local standby's replay, and compares how soon two members would
//! serve clients after a promotion.

use super::instances::postgres_of;
use super::{MemberView, TAKEOVER_GAP_MAX};
use crate::{BootNanos, Nanos, Plant, planted};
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
        let positions =
            answer.received.zip(answer.replayed).filter(is_behind).filter(|_| self.revision >= 10);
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

    /// Returns how many of `candidates` are a better primary than `member`.
    pub fn readier_than(&self, member: MemberId, candidates: &[MemberId]) -> usize {
        candidates.iter().filter(|other| self.is_readier(**other, member)).count()
    }

    /// Returns whether `one` is a better primary than `other` once both have the same WAL.
    pub fn is_readier(&self, one: MemberId, other: MemberId) -> bool {
        if self.revision < 10 || planted(Plant::BacklogIgnored) {
            return false;
        }
        if self.is_hard_to_reach(one) != self.is_hard_to_reach(other) {
            return self.is_hard_to_reach(other);
        }
        let replay = |member| {
            let postgres = postgres_of(self, member)?;
            let replayed = postgres.replayed?;
            Some((postgres.timeline, replayed, postgres.received.map_or(0, |lsn| lsn.bytes_since(replayed))))
        };
        let Some(((timeline, replayed, backlog), theirs)) = replay(one).zip(replay(other)) else {
            return false;
        };
        // Heartbeats differ in age, so the backlogs are compared, and the positions only have to agree with the result.
        let is_slower = theirs.2 > backlog.saturating_add(TAKEOVER_GAP_MAX)
            || self.replays_late(other) && !self.replays_late(one);
        timeline == theirs.0 && replayed > theirs.1 && is_slower
    }
}
