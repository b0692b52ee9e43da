//! What the daemon returns to monitors. It is read from memory, and contains no secret.

use super::assessment::Assessment;
use super::details::MemberInfo;
use super::incidents::IncidentHistory;
use super::replication::Policy;
use super::status::StatusReport;
use serde::{Deserialize, Serialize};

/// The cluster, as the metrics and the pages show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitoring {
    pub status: StatusReport,
    /// Whether the cluster could fail over, and whether an operator is needed.
    pub assessment: Assessment,
    /// `None` until the daemon has read its incident files.
    pub incidents: Option<IncidentHistory>,
    /// The addresses, upstreams and tags of the members.
    pub members: Vec<MemberInfo>,
}

impl Monitoring {
    /// Checks that this member takes part in the cluster, and that the cluster could lose any one member.
    ///
    /// # Errors
    /// Returns the reason why it could not.
    pub fn redundancy(&self) -> Result<(), String> {
        let Self { status, assessment, .. } = self;
        let replication = &status.replication;
        let able = status.members.iter().filter(|it| it.votes && it.able == Some(true)).count();
        let is_strict = replication.commits.policy == Some(Policy::Strict);
        if !assessment.failover.possible {
            let blocker = assessment.failover.blocker.as_ref();
            Err(format!(
                "no failover is possible: {}",
                blocker.map_or("no standby can take over", |it| &it.what)
            ))
        } else if let Err(why) = status.participation(&status.member) {
            Err(why)
        } else if able <= status.quorum {
            Err(format!("only {able} of {} voters can vote", status.voters))
        } else if is_strict && replication.confirming.len() <= usize::from(replication.commits.standbys) {
            Err("commits would wait if a synchronous standby failed".to_owned())
        } else {
            Ok(())
        }
    }
}
