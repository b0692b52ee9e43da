//! The part of the view that holds the condition of this process and of its event log, roles and guard.

use crate::BootNanos;
use alloc::sync::Arc;
use pgfo_events::Readiness;
use serde::{Deserialize, Serialize};

/// The condition of this process and of its event log, roles and guard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Whether the log cannot be written.
    pub log_stalled: bool,
    /// Whether a role is quarantined.
    pub quarantined: bool,
    /// How often this process's roles failed, if any did.
    pub role_failures: Option<RoleFailures>,
    /// Since when the guard has not answered, although one should be running.
    pub unguarded_since: Option<BootNanos>,
    /// Whether a peer refused this process as a copy of the member (I5).
    pub duplicate: bool,
    /// Since when this process has run without stalling. Observations from before and right after a stall may be of any age.
    pub awake_since: BootNanos,
    /// The findings of this process's readiness checks.
    pub readiness: Option<Arc<Readiness>>,
}

/// How often the roles of one process failed and were rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleFailures {
    /// The number of the role that failed last.
    pub role: u8,
    /// The number of failures of all roles.
    pub count: u32,
    /// The time of the last failure.
    pub last_at: BootNanos,
}
