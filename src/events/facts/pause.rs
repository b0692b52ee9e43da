//! Pauses: their identity, and the operator's request.

use crate::prelude::*;
use crate::{MemberId, Term};
use pgfo_replay::{Nanos, WallNanos};
use serde::{Deserialize, Serialize};

/// A pause, identified by the term and the request number of the member that requested it (M3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PauseId {
    /// The term in which the pause was requested.
    pub term: Term,
    /// A number that increases within the requesting member's log.
    pub number: u64,
    /// The primary that requested the pause, and whose response ends it.
    pub primary: MemberId,
}

/// An operator's request for a pause.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PauseRequest {
    pub lasts: Nanos,
    /// The operator who made the request.
    pub by: String,
    /// The reason that the operator gave. It may be empty.
    pub why: String,
}

/// A pause that an operator requested (M5).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlannedPause {
    pub pause: PauseId,
    /// When the pause was requested, by the primary's wall clock.
    pub since: WallNanos,
    /// When the primary ends the pause, by the same clock.
    pub until: WallNanos,
    pub by: String,
    pub why: String,
}

impl PauseRequest {
    /// B4: the length of the pause in which a restore holds the cluster. `pgfo pause` allows at most a day.
    pub const HOLD: Nanos = Nanos::from_millis(10 * 365 * 24 * 3_600_000);
}

impl PlannedPause {
    /// Returns whether a restore holds the cluster with this pause.
    pub fn is_hold(&self) -> bool {
        self.until.0.abs_diff(self.since.0) > PauseRequest::HOLD.0 / 2
    }
}
