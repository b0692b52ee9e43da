//! The daemon's answer to `pgfo switchover`. `--json` prints it.

use super::call::{Access, Call};
use pgfo_postgres::Unlogged;
use serde::{Deserialize, Serialize};

/// This check is stricter in a dry run, because only a switchover tries a pooler's corrected file again.
pub const POOLER_CHECK: &str = "pooler";

/// The name of the check which notes that unlogged tables may lose rows. The command proceeds only with the operator's consent.
pub const UNLOGGED_CHECK: &str = "unlogged";

/// The name of the check which notes that the votes stay in another location.
pub const VOTES_CHECK: &str = "votes";

/// The name of the check with the estimated outage.
pub const OUTAGE_CHECK: &str = "outage";

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// A stable identifier for scripts.
    pub check: String,
    pub says: String,
    /// Whether the result blocks the switchover.
    pub forbids: bool,
    /// Whether the result is a warning that does not block the switchover.
    pub note: bool,
}

impl Check {
    pub fn of(check: &str, says: String, forbids: bool) -> Self {
        Self { check: check.to_owned(), says: pgfo_events::printable(says), forbids, note: false }
    }

    pub fn fine(check: &str, says: String) -> Self {
        Self::of(check, says, false)
    }

    pub fn forbids(check: &str, says: String) -> Self {
        Self::of(check, says, true)
    }

    pub fn note(check: &str, says: String) -> Self {
        Self { note: true, ..Self::of(check, says, false) }
    }
}

/// The answer to a switchover request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub primary: String,
    /// The successor. `None` if no standby is eligible.
    pub to: Option<String>,
    /// The term that ends.
    pub term: u64,
    pub checks: Vec<Check>,
    /// The `id` of the previous switchover, if `pgfo status` still reports it.
    pub last: Option<u64>,
    /// Whether the primary was asked to start the switchover.
    pub begins: bool,
    /// The estimated time without writes. The command adds it after the primary's checkpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage_ms: Option<u64>,
}

/// Returns the unlogged relations of a member's PostgreSQL that hold data, by database.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListUnlogged {}

impl Call for ListUnlogged {
    const NAME: &'static str = "list-unlogged";
    const ACCESS: Access = Access::Open;
    type Reply = Vec<Unlogged>;
}

/// Asks a member whether its PostgreSQL would come back as a standby.
#[derive(Debug, Serialize, Deserialize)]
pub struct TryNextStart {}

impl Call for TryNextStart {
    const NAME: &'static str = "try-next-start";
    const ACCESS: Access = Access::Open;
    type Reply = pgfo_events::StartCheck;
}
