//! Why a PostgreSQL is fenced, and what came of it.

use crate::events::Term;
use crate::prelude::*;
use pgfo_replay::BootNanos;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// Why this node's PostgreSQL is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FenceReason {
    LeaseExpired,
    /// The postmaster's process ended; what is left of it is swept.
    PostmasterGone,
    /// It does not answer, and a quorum holds it down.
    HungAndQuorumAgrees,
    /// It runs as a primary without a standing lease of this boot (L9).
    NoLease,
    PromotionFailed,
    /// A promotion's outcome is unknown.
    PromotionUnknown,
    /// Another member won a later term.
    Superseded {
        term: Term,
    },
    /// The guard fenced by itself.
    GuardDecided,
    /// The postmaster was already gone when the daemon started.
    FoundDown,
    /// It lives, but does not serve, and another member can (I4).
    NotServing,
    /// It was stopped for a switchover; what is left of it is swept (G3).
    SwitchedOver,
    /// It accepts writes with data that the cluster did not elect, or has replaced (O1, O3).
    DataNotElected,
}

/// How a fence ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FenceOutcome {
    /// Whether `standby.signal` is in place.
    pub sealed: bool,
    /// Whether repeated scans found no process left.
    pub nothing_left: bool,
    pub killed: u32,
    pub took: Nanos,
    /// What went wrong, if anything.
    pub trouble: Option<String>,
}

/// When a fence was that the guard had made while its daemon could not hear it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FenceDate {
    pub began: BootNanos,
    pub took: Nanos,
    /// Sealed, and nothing was left.
    pub complete: bool,
}

impl FenceDate {
    pub const fn ended(&self) -> BootNanos {
        self.began.plus_nanos(self.took.0)
    }
}
