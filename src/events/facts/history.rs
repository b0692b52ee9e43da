//! Timelines, WAL positions on them, and the primaries that created them.

use crate::prelude::*;
use crate::{Lsn, MemberId, SystemId, Term, Timeline};
use pgfo_replay::WallNanos;
use serde::{Deserialize, Serialize};

/// A timeline, with the term that created it. Two promotions can produce the same timeline ID, but never the same term (E3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lineage {
    /// The term whose promotion created the timeline.
    pub opened: Term,
    pub timeline: Timeline,
}

impl Lineage {
    /// The lineage of data whose origin is unknown (E3). It sorts before every other lineage and equals none of them.
    pub const UNKNOWN: Self = Self { opened: Term(0), timeline: Timeline(0) };
}

/// The end of a member's WAL. Positions are ordered as in elections: by lineage first (E3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The timeline that this position is on.
    pub lineage: Lineage,
    /// The greater of the received and the replayed position.
    pub lsn: Lsn,
}

/// The statement that a member is the primary of a term. The other members follow and probe that member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Announcement {
    pub term: Term,
    pub primary: MemberId,
    /// The timeline that the primary writes.
    pub lineage: Lineage,
    /// The parent timeline and the fork position; `None` if the timeline continued unchanged.
    pub forked: Option<(Lineage, Lsn)>,
    pub system_id: SystemId,
}

/// What a comparison of the local data with the primary's found (R3).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HistoryCheck {
    /// The data belongs to another history.
    Foreign { why: String },
    /// A rewind or a base backup has replaced the data that belonged to another history.
    Replaced,
    /// The data is on the timeline of this term's winner, and the WAL that both have is the same.
    Matches { term: Term },
    /// The standby could not follow, because the primary has removed the WAL that it needs next.
    WalRemoved { replayed: Lsn },
    /// The data has left its last confirmed timeline, and the history file says where.
    Forked(HistoryFork),
    /// The WAL of the current timeline begins with this record (R4).
    Reached(TimelineMark),
    /// Like [`Self::CommittedAfterStartAt`] without its position, in the logs of revision 19.
    CommittedAfterStart,
    /// A comparison with the primary of this term has found no difference, but does not prove the timeline history (E3).
    NoDifference { term: Term },
    /// Diverged commits follow a start of PostgreSQL as a primary at this position, or WAL that was removed up to it (R4).
    CommittedAfterStartAt(Lsn),
}

/// The entry of a standby's history file for an earlier timeline (E16).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryFork {
    /// The start time of the postmaster whose data was read.
    pub postmaster_started: i64,
    /// The timeline that the data is on.
    pub timeline: Timeline,
    /// The earlier timeline, and the position at which the history leaves it.
    pub left: Position,
}

/// Identifies a timeline by its WAL. Two promotions can have the same ID and position, but their first records have the time (E3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimelineMark {
    pub timeline: Timeline,
    pub begin: Lsn,
    /// The checksum of its first record.
    pub checksum: u32,
}

/// A timeline that a winner has opened, with or without an announcement (R4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ElectedTimeline {
    pub mark: TimelineMark,
    /// Where its history leaves the timeline on which the winner was elected.
    pub fork: Lsn,
    /// The end of the winner's lease, by the clock that dated its commits.
    pub elected_until: WallNanos,
}

impl Announcement {
    /// The value of `forked` for a primary that the operator forced. Its timeline has no parent (O2).
    pub const NO_PARENT: (Lineage, Lsn) = (Lineage::UNKNOWN, Lsn(0));

    /// Returns whether this primary's data replaced the cluster's history.
    pub fn replaces_history(&self) -> bool {
        self.forked == Some(Self::NO_PARENT)
    }

    /// Returns the parent timeline and the fork position, if there is a parent.
    pub fn fork(&self) -> Option<(Lineage, Lsn)> {
        self.forked.filter(|_| !self.replaces_history())
    }
}
