//! How an operation on the local PostgreSQL ended, as it was observed.

use crate::events::{Lsn, SystemId, Timeline};
use crate::prelude::*;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// What was observed of a freeze (E2).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FreezeOutcome {
    /// No receiver, none to come: the position stands still.
    Frozen {
        /// max(received, replayed).
        lsn: Option<Lsn>,
        /// Whether the position counts (E4).
        settled: bool,
        system_id: SystemId,
    },
    /// There is no PostgreSQL process: nothing can be received.
    NothingRuns,
    /// It could not be observed.
    NotObserved { why: String },
    /// As [`FreezeOutcome::Frozen`], with the timeline that the position is on: PostgreSQL may have
    /// switched to a newer one than the daemon has confirmed (E3).
    FrozenOn {
        /// max(received, replayed).
        lsn: Option<Lsn>,
        /// Whether the position counts (E4).
        settled: bool,
        system_id: SystemId,
        /// The highest timeline that any WAL was received or replayed on.
        timeline: Timeline,
    },
    /// As [`FreezeOutcome::FrozenOn`], with whether PostgreSQL still knows how far it received: after a crash of a
    /// backend it does not, though its postmaster lives on (E4).
    FrozenAt {
        /// max(received, replayed).
        lsn: Option<Lsn>,
        /// Whether a receive position is known.
        received: bool,
        /// Whether replay has reached the end of local WAL.
        settled: bool,
        system_id: SystemId,
        /// The highest timeline that any WAL was received or replayed on.
        timeline: Timeline,
    },
}

/// What a complete freeze tells, in whichever format it was recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frozen {
    /// max(received, replayed).
    pub lsn: Option<Lsn>,
    /// Whether the position counts (E4).
    pub settled: bool,
    pub system_id: SystemId,
    /// The timeline; `None`: recorded before timelines were.
    pub timeline: Option<Timeline>,
    /// Whether a receive position was known; `None`: recorded before that was.
    pub received: Option<bool>,
}

impl FreezeOutcome {
    /// Says that all of the local WAL is replayed, where it was frozen.
    pub const fn settle(&mut self) {
        match self {
            Self::Frozen { settled, .. }
            | Self::FrozenOn { settled, .. }
            | Self::FrozenAt { settled, .. } => {
                *settled = true;
            }
            Self::NothingRuns | Self::NotObserved { .. } => {}
        }
    }

    /// Returns what was observed, if the freeze is complete.
    pub const fn frozen(&self) -> Option<Frozen> {
        match *self {
            Self::Frozen { lsn, settled, system_id } => {
                Some(Frozen { lsn, settled, system_id, timeline: None, received: None })
            }
            Self::FrozenOn { lsn, settled, system_id, timeline } => {
                Some(Frozen { lsn, settled, system_id, timeline: Some(timeline), received: None })
            }
            Self::FrozenAt { lsn, received, settled, system_id, timeline } => {
                Some(Frozen { lsn, settled, system_id, timeline: Some(timeline), received: Some(received) })
            }
            Self::NothingRuns | Self::NotObserved { .. } => None,
        }
    }
}

/// What was observed of a promotion (E8).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PromotionOutcome {
    /// It left recovery and writes a new timeline.
    Promoted { timeline: Timeline, switched_at: Lsn, system_id: SystemId },
    /// It certainly did not happen.
    Failed { why: String },
    /// It may have happened or may yet happen.
    Unknown { why: String },
    /// Something spoke against it before anything was done: `validation_command`, or a recovery target in its settings.
    Vetoed { why: String },
    /// It was refused, and nothing was done: another postmaster runs than the one that was asked for (E8).
    Refused {
        /// When the one that was asked for started, microseconds since 1970; 0: none was known.
        asked: i64,
        /// When the one that was found started.
        found: i64,
    },
}

/// What was observed of following a new primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FollowOutcome {
    /// The receiver streams on the announced timeline, and replay moves or has caught up.
    Streaming {
        timeline: Timeline,
        lsn: Option<Lsn>,
    },
    /// It can't follow without a rewind.
    Diverged {
        why: String,
    },
    Failed {
        why: String,
    },
    /// It is not known whether it follows.
    Unknown {
        why: String,
    },
}

/// How a start of the local PostgreSQL ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StartOutcome {
    /// It runs: started by this, or by somebody else meanwhile.
    Runs,
    /// Nothing was done: its data was changed since it ended, and whoever did that starts it.
    Touched { why: String },
    Failed {
        /// Why, in PostgreSQL's or the command's words.
        why: String,
    },
}

/// A command that an operator's configuration named, and how it ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommandRun {
    /// Which one: `promote_command`, `follow_command`, `validation_command`.
    pub name: String,
    /// Exit code; `None`: killed by a signal or by the deadline.
    pub exit_code: Option<i32>,
    /// The signal that killed it.
    pub signal: Option<i32>,
    pub timed_out: bool,
    pub took: Nanos,
    /// The end of its output, bounded, without control characters.
    pub output: String,
}

/// How a rejoin ended that the daemon began.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RejoinEnd {
    Streams {
        /// Committed ones that only this member had.
        lost_transactions: u64,
        /// Where what is left of the old data lies.
        kept: Option<String>,
    },
    Failed {
        why: String,
    },
}
