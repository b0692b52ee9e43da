//! A switchover: the primary gives over on purpose.

use super::standing::Unelectable;
use crate::events::{MemberId, Term};
use crate::prelude::*;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// A switchover that its primary has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Switchover {
    /// The term that ends with it.
    pub term: Term,
    /// Who is to take over.
    pub to: MemberId,
    /// After that it counts no more.
    pub length_max: Nanos,
}

/// Why a switchover can't begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NoSwitchover {
    /// The member that was asked is not the primary, or holds no valid lease.
    NotPrimary,
    /// It is the primary already.
    IsPrimary,
    UnderWay {
        to: MemberId,
    },
    /// The cluster is paused (M3).
    Paused,
    /// The primary's PostgreSQL, or its daemon, is being stopped.
    Ending,
    /// The primary's event log can't be written: an order would be carried out at any later time.
    LogStalled,
    /// A lease may stand with fewer votes than an election needs.
    TooFewCanVote {
        able: u8,
        needed: u8,
    },
    /// No standby could take over.
    NobodyElse,
    NotHeard {
        member: MemberId,
    },
    /// It can't be promoted.
    NotElectable {
        member: MemberId,
        why: Unelectable,
    },
    /// It would have to fetch first what it lacks.
    NotStreaming {
        member: MemberId,
    },
}

/// How a switchover failed at its primary. One that does not is told by the end of PostgreSQL.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SwitchoverFailure {
    /// PostgreSQL was not stopped: it goes on as the primary.
    GoesOn { why: String },
    /// PostgreSQL was told to stop, and did not in time.
    Hangs { why: String },
}

/// Why a primary that was to give over goes on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WentOn {
    /// A step failed, in the words of who took it.
    Failed(String),
    /// It may not any more (G1).
    Forbidden(NoSwitchover),
}
