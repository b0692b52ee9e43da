//! What members exchange about a planned restart of PostgreSQL (M8). These notices bind no member.

use crate::MemberId;
use crate::prelude::*;
use crate::readiness::bounded;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// A notice that a daemon records and sends to all other members.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RestartNotice {
    /// The operator asks whether the PostgreSQL of `member` would start with its current configuration.
    CheckRequested {
        member: MemberId,
        /// A random number that the answer repeats.
        request: u64,
    },
    /// The sender has checked the configuration of its PostgreSQL.
    Checked { request: u64, result: StartCheck },
    /// The sender's PostgreSQL is down and did not start.
    StartFailed {
        /// PostgreSQL's own error, if one was found.
        why: String,
    },
}

/// Whether a PostgreSQL would start with its current configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StartCheck {
    Passed,
    /// It would not start, for this reason.
    Failed(String),
    /// The check itself could not be completed, for this reason.
    Unknown(String),
    /// It would not start, but only because this standby's limits are below those that it has replayed from its primary.
    BelowPrimary(String),
}

/// A running PostgreSQL instance that ends every new session with an error of the server itself (I4). A refused login, a lack of
/// connections and a timeout are no such error. The type also describes a standby whose recovery grants no session (E21).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionFailure {
    pub sqlstate: [u8; 5],
    /// The start time in `postmaster.pid`, in microseconds since 1970. It names a postmaster that has never answered.
    pub postmaster_started: i64,
    /// Whether the cause lies in the running processes, and PostgreSQL would start again.
    pub restart_helps: bool,
    /// The configured time for which the instance may remain in that state.
    pub allowed: Nanos,
}

impl SessionFailure {
    /// `cannot_connect_now` and `lock_not_available`, neither of which is an error of the server itself.
    const NOT_OPEN: [u8; 5] = *b"57P03";
    const LOCKED: [u8; 5] = *b"55P03";

    /// Describes a standby that has not opened for sessions, or on which they wait for a lock.
    pub const fn of_recovery(is_locked: bool, postmaster_started: i64) -> Self {
        let sqlstate = if is_locked { Self::LOCKED } else { Self::NOT_OPEN };
        Self { sqlstate, postmaster_started, restart_helps: false, allowed: Nanos(0) }
    }

    /// Returns whether the failure ends with recovery at the latest.
    pub fn is_of_recovery(&self) -> bool {
        self.sqlstate == Self::NOT_OPEN || self.is_locked()
    }

    pub fn is_locked(&self) -> bool {
        self.sqlstate == Self::LOCKED
    }
}

impl RestartNotice {
    /// Returns the notice with its text cut to one line that fits into a message.
    pub fn bounded(self) -> Self {
        match self {
            Self::Checked { request, result: StartCheck::Failed(why) } => {
                Self::Checked { request, result: StartCheck::Failed(bounded(&why)) }
            }
            Self::Checked { request, result: StartCheck::Unknown(why) } => {
                Self::Checked { request, result: StartCheck::Unknown(bounded(&why)) }
            }
            Self::Checked { request, result: StartCheck::BelowPrimary(why) } => {
                Self::Checked { request, result: StartCheck::BelowPrimary(bounded(&why)) }
            }
            Self::StartFailed { why } => Self::StartFailed { why: bounded(&why) },
            Self::CheckRequested { .. } | Self::Checked { .. } => self,
        }
    }
}
