//! The response to `pgfo adopt`.

use serde::{Deserialize, Serialize};

/// The consequences of an adoption, as the daemon reports them beforehand.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    pub system_identifier: Option<String>,
    /// The end of the member's WAL.
    pub lsn: Option<String>,
    /// The commit time of the last transaction that the member replayed.
    pub last_commit: Option<String>,
    /// How much WAL the member is known to lack. The primary may have written more since the last contact.
    pub missing_bytes: Option<u64>,
    /// The members that leave the cluster.
    pub removed: Vec<String>,
    /// The members that must rejoin.
    pub outdated: Vec<String>,
    /// The consequences, as text for the operator.
    pub warnings: Vec<String>,
}
