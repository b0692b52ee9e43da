//! The reasons for a fence, and its outcome.

use crate::Term;
use crate::prelude::*;
use pgfo_replay::BootNanos;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// Why this member's PostgreSQL instance is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FenceReason {
    LeaseExpired,
    /// The postmaster exited. Any remaining processes are killed.
    PostmasterGone,
    /// The instance does not respond, and a quorum reports it as down.
    HungAndQuorumAgrees,
    /// The instance runs as a primary without a valid lease from the current boot (L9).
    NoLease,
    PromotionFailed,
    /// A promotion's outcome is unknown.
    PromotionUnknown,
    /// Another member won a later term.
    Superseded {
        term: Term,
    },
    /// The guard fenced the instance without an order from the daemon.
    GuardDecided,
    /// The postmaster was already gone when the daemon started.
    FoundDown,
    /// The instance is running but not serving clients, and another member can take over (I4).
    NotServing,
    /// The instance was shut down for a switchover. Any remaining processes are killed (G3).
    SwitchedOver,
    /// The instance accepts writes with data that the cluster did not elect, or has replaced (O1, O3).
    DataNotElected,
    /// Commits wait under the strict policy, and all synchronous standbys have stalled although they are healthy (Q11).
    ReplicationStalled,
}

/// Why a suspended primary is killed (L14).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NoResumption {
    /// `fencing.suspend_max` has passed.
    TimeLimit,
    /// A member has run for election in a later term, and may have won.
    LaterTerm,
    /// Enough voters are reachable, but they do not grant the lease.
    NotGranted,
    /// The primary had failed, or a pause, a switchover or an election was in progress.
    Unsettled,
    GuardLost,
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

/// The time of a fence that the guard performed while it could not notify its daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FenceDate {
    pub began: BootNanos,
    pub took: Nanos,
    /// Whether the instance was sealed and no process was left.
    pub complete: bool,
}

impl FenceDate {
    pub const fn ended(&self) -> BootNanos {
        self.began.plus_nanos(self.took.0)
    }
}
