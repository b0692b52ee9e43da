//! Pauses: which one, and what an operator asked for.

use crate::events::{MemberId, Term};
use crate::prelude::*;
use pgfo_replay::{Nanos, WallNanos};
use serde::{Deserialize, Serialize};

/// A pause, named by the term and request of who asked for it (M3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PauseId {
    /// The term it was asked in.
    pub term: Term,
    /// A number that grows within the asker's log.
    pub number: u64,
    /// Who asked, and whose answer ends it.
    pub primary: MemberId,
}

/// What an operator wants paused.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PauseWish {
    pub lasts: Nanos,
    /// Who asked.
    pub by: String,
    /// The reason, in the operator's words; may be empty.
    pub why: String,
}

/// A pause that an operator asked for (M5).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlannedPause {
    pub pause: PauseId,
    /// When it was asked for, by the primary's wall clock.
    pub since: WallNanos,
    /// When the primary ends it, by the same clock.
    pub until: WallNanos,
    pub by: String,
    pub why: String,
}

impl PlannedPause {
    /// The reason by which `pgfo restart` marks the pause that it begins for the primary.
    pub const FOR_RESTART: &str = "pgfo restart";

    /// Returns whether the pause has no other purpose than one restart of the primary (M8).
    pub fn is_for_restart(&self) -> bool {
        self.why == Self::FOR_RESTART
    }
}
