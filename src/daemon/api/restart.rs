//! The responses to `pgfo restart`.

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
}

/// The answer to a configuration check that found no problem (M8).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Checked {
    /// False if the member runs a release that cannot check its configuration.
    pub checked: bool,
}
