//! Commits that the primary lacks: what a rejoin measured, whether it may discard them (R4), and the list of losses that
//! `pgfo status` shows until the operator acknowledges them.
//!
//! These types are part of the log's format and of the protocol between members.

use super::ids::{Lsn, MemberId, SystemId, Term, Timeline};
use pgfo_replay::{Nanos, WallNanos};
use serde::{Deserialize, Serialize};

/// The list has to fit into one frame between members.
pub const LOSSES_MAX: usize = 64;

/// The fork position of data that cannot be compared with the primary's.
pub const UNKNOWN_FORK: Lsn = Lsn(0);

/// How much an automatic rejoin may discard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limit {
    /// `rejoin.loss_max`.
    pub bytes: u64,
    /// `rejoin.loss_span_max`.
    pub span: Nanos,
}

/// An interval of wall-clock time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Interval {
    pub from: WallNanos,
    pub to: WallNanos,
}

impl Interval {
    pub fn length(self) -> Nanos {
        Nanos(self.to.max(self.from).0.abs_diff(self.from.0))
    }

    #[must_use]
    pub fn overlap(self, other: Self) -> Self {
        Self { from: self.from.max(other.from), to: self.to.min(other.to) }
    }
}

/// The WAL of the local data that is not in the primary's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Divergence {
    pub system_id: SystemId,
    /// The timeline that the data is on.
    pub timeline: Timeline,
    /// Where that timeline began.
    pub timeline_begin: Lsn,
    /// Where the data left the primary's history; [`UNKNOWN_FORK`] if the WAL does not show that.
    pub fork: Lsn,
    /// The size of the WAL records from the fork through the last commit or `PREPARE TRANSACTION`.
    pub committed_bytes: u64,
    pub transactions: u64,
    /// The earliest and the latest commit timestamp.
    pub commit_times: Option<(WallNanos, WallNanos)>,
    /// Whether all WAL past the fork could be read.
    pub complete: bool,
}

/// Whether an automatic rejoin may discard diverged WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DiscardVerdict {
    Allowed,
    /// The rejoin must keep a copy that can be opened, or leave the data unchanged.
    Protected(Protection),
}

/// Why an automatic rejoin must not discard diverged WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Protection {
    /// The data has another system identifier than the cluster.
    OtherSystem,
    /// The member was removed from the cluster, or the operator replaced the history that its data is on.
    FormerMember,
    /// The event log does not show that an elected primary wrote this timeline.
    UnelectedTimeline(Timeline),
    /// PostgreSQL committed on an elected timeline while it was not the elected primary.
    UnelectedCommits,
    /// A part of the WAL past the fork cannot be read.
    UnknownAmount,
    TooLarge {
        bytes: u64,
        max: u64,
    },
    TooLong {
        span: Nanos,
        max: Nanos,
    },
    /// The primary's history forked before the position with which an election was proven.
    ShortFork,
    /// A takeover has separated this data from the primary's, so two locations may have served clients.
    OtherLocation,
    /// A comparison has found a difference in the primary's data, so this data may be the only good copy (R8).
    PrimaryDiffers,
}

/// How many committed transactions were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Count {
    /// The former primary had reported more WAL than its successor has, and that WAL has not been read yet.
    Uncounted,
    /// A part of the WAL could not be read.
    AtLeast(u64),
    Exactly(u64),
}

impl Count {
    /// Returns the number, if the WAL was read.
    pub const fn transactions(self) -> Option<u64> {
        match self {
            Self::Uncounted => None,
            Self::AtLeast(number) | Self::Exactly(number) => Some(number),
        }
    }

    /// Orders the counts of one loss: a better count replaces a worse one.
    pub const fn quality(self) -> (Option<u64>, bool) {
        (self.transactions(), matches!(self, Self::Exactly(_)))
    }
}

impl Divergence {
    /// Returns how many committed transactions the diverged WAL contains.
    pub const fn count(&self) -> Count {
        if self.complete { Count::Exactly(self.transactions) } else { Count::AtLeast(self.transactions) }
    }
}

/// Commits that one member had past one fork. Member and fork identify the loss, and the term does if the fork is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LostCommits {
    pub member: MemberId,
    pub fork: Lsn,
    /// The term of the primary that was first found to lack them.
    pub term: Term,
    /// Bytes of WAL past the fork, at least.
    pub bytes: u64,
    pub count: Count,
    pub acknowledged: bool,
}

impl LostCommits {
    /// Returns whether both entries are about one loss.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.member, self.fork) == (other.member, other.fork)
            && (self.fork != UNKNOWN_FORK || self.term == other.term)
    }

    /// Returns whether `pgfo status` shows this loss.
    pub fn is_open(&self) -> bool {
        !self.acknowledged && self.count != Count::Exactly(0)
    }
}
