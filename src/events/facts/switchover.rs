//! Switchovers, in which the primary deliberately passes its role to a standby.

use super::standing::Unelectable;
use crate::prelude::*;
use crate::{MemberId, Term};
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// A switchover that the primary has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Switchover {
    /// The term that the switchover ends.
    pub term: Term,
    /// The member that is to take over.
    pub to: MemberId,
    /// The time after which the switchover expires.
    pub length_max: Nanos,
}

/// Why a switchover cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NoSwitchover {
    /// The member that received the request is not the primary, or has no valid lease.
    NotPrimary,
    /// The target is already the primary.
    IsPrimary,
    UnderWay {
        to: MemberId,
    },
    /// The cluster is paused (M3).
    Paused,
    /// PostgreSQL or the daemon on the primary is shutting down.
    Ending,
    /// The primary's event log cannot be written, so the order could be carried out at an unpredictable later time.
    LogStalled,
    /// Too few members can vote. A lease can be valid with fewer voters than an election needs.
    TooFewCanVote {
        able: u8,
        needed: u8,
    },
    /// No standby can take over.
    #[serde(rename = "NobodyElse")]
    NoOtherStandby,
    #[serde(rename = "NotHeard")]
    NoHeartbeat {
        member: MemberId,
    },
    /// The target cannot be promoted.
    NotElectable {
        member: MemberId,
        why: Unelectable,
    },
    /// The target is not streaming, and would first have to fetch the WAL that it lacks.
    NotStreaming {
        member: MemberId,
    },
    /// A comparison has found a difference in the data of the target, and the operator has not accepted it (G8).
    DataDiffers {
        member: MemberId,
    },
}

/// How a switchover failed on the primary. A successful switchover is recorded as the exit of PostgreSQL.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SwitchoverFailure {
    /// PostgreSQL was not stopped, and remains the primary.
    GoesOn { why: String },
    /// PostgreSQL received the shutdown request but did not stop in time.
    Hangs { why: String },
}

/// Why a switchover was cancelled and the primary kept its role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WentOn {
    /// A step failed with this error message.
    Failed(String),
    /// The switchover is no longer allowed (G1).
    Forbidden(NoSwitchover),
}
