//! The daemon's answer to `pgfo switchover`. `--json` prints it.

use serde::{Deserialize, Serialize};

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    /// A stable identifier for scripts.
    pub(crate) check: String,
    pub(crate) says: String,
    /// Whether the result blocks the switchover.
    pub(crate) forbids: bool,
    /// Whether the result is a warning that does not block the switchover.
    pub(crate) note: bool,
}

impl Check {
    pub(crate) fn of(check: &str, says: String, forbids: bool) -> Self {
        Self { check: check.to_owned(), says, forbids, note: false }
    }

    pub(crate) fn fine(check: &str, says: String) -> Self {
        Self::of(check, says, false)
    }

    pub(crate) fn forbids(check: &str, says: String) -> Self {
        Self::of(check, says, true)
    }

    pub(crate) fn note(check: &str, says: String) -> Self {
        Self { note: true, ..Self::of(check, says, false) }
    }
}

/// The answer to a switchover request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) primary: String,
    /// The successor. `None` if no standby is eligible.
    pub(crate) to: Option<String>,
    /// The term that ends.
    pub(crate) term: u64,
    pub(crate) checks: Vec<Check>,
    /// The `id` of the previous switchover, if `pgfo status` still reports it.
    pub(crate) last: Option<u64>,
    /// Whether the primary was asked to start the switchover.
    pub(crate) begins: bool,
}
