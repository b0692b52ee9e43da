//! The response to a request to keep commits from waiting for a member during planned work (Q7).

use pgfo_core::Nanos;
use serde::{Deserialize, Serialize};

/// How long an exclusion lasts unless its command extends it. An interrupted command leaves none for longer than this.
pub const EXCLUDED_FOR: Nanos = Nanos::from_millis(15_000);

/// What the operator can do if the strict policy forbids planned work.
pub const STRICT_REMEDY: &str = "bring back or add another standby, or let commits go on with fewer copies: `pgfo replication \
    quorum --policy available`";

/// What it means for the commits if a member stops confirming them. All fields have their defaults in asynchronous mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Impact {
    /// Whether the member has to be excluded before the work.
    pub excludes: bool,
    /// Whether the member confirms commits at present.
    pub confirms: bool,
    /// Set if commits will have fewer copies than the policy asks for.
    pub warning: Option<String>,
}
