//! The responses to `pgfo restart`.

use super::call::{Access, Call};
use pgfo_postgres::Limits;
use serde::{Deserialize, Serialize};

/// One run of a member's PostgreSQL.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// The start time of the postmaster, in microseconds since 1970.
    pub started: i64,
    pub in_recovery: bool,
    pub streams: bool,
    /// The names of the changed settings that take effect at the next start.
    pub pending: String,
    /// The age of the member's last heartbeat, if that heartbeat reported streaming.
    pub heard_ms_ago: Option<u64>,
    /// The error with which the server ends every new session. The other fields are then what its daemon last saw.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_error: Option<String>,
}

/// Asks a daemon for the run of its own PostgreSQL if that instance fails new sessions, and so cannot be queried (I4).
#[derive(Debug, Serialize, Deserialize)]
pub struct DescribeFailingRun {}

impl Call for DescribeFailingRun {
    const NAME: &'static str = "describe-failing-run";
    const ACCESS: Access = Access::Open;
    type Reply = Option<Run>;
}

/// Asks a daemon to query a member's PostgreSQL for the limits that decide the order of restarts.
#[derive(Debug, Serialize, Deserialize)]
pub struct QueryLimits {
    pub member: String,
}

impl Call for QueryLimits {
    const NAME: &'static str = "query-limits";
    const ACCESS: Access = Access::Open;
    type Reply = MemberLimits;
}

/// The settings of one member that a standby needs at least as high as its primary.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MemberLimits {
    pub running: Limits,
    pub after_restart: Limits,
    /// How far a primary has flushed its WAL, or a standby has replayed it.
    pub position: u64,
    pub replay_paused: bool,
}

/// The code of a trial start that failed only because a standby's limits are below its primary's.
pub const BELOW_PRIMARY: &str = "below-primary";
