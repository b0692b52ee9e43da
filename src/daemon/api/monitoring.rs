//! What the daemon returns to monitors. It is read from memory, and contains no secret.

use super::incidents::IncidentHistory;
use super::status::StatusReport;
use serde::{Deserialize, Serialize};

/// The cluster, as the metrics and the pages show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitoring {
    pub status: StatusReport,
    /// `None` until the daemon has read its incident files.
    #[serde(default)]
    pub incidents: Option<IncidentHistory>,
}
