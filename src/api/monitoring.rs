//! What the daemon returns to monitors. It is read from memory, and contains no secret.

use super::assessment::Assessment;
use super::details::MemberInfo;
use super::incidents::IncidentHistory;
use super::status::StatusReport;
use serde::{Deserialize, Serialize};

/// The cluster, as the metrics and the pages show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitoring {
    pub status: StatusReport,
    /// Whether the cluster could fail over, and whether an operator is needed.
    #[serde(default)]
    pub assessment: Assessment,
    /// `None` until the daemon has read its incident files.
    #[serde(default)]
    pub incidents: Option<IncidentHistory>,
    /// The addresses, upstreams and tags of the members.
    #[serde(default)]
    pub members: Vec<MemberInfo>,
}
