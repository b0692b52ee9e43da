//! What the daemon returns to monitors. It is read from memory, and contains no secret.

use super::assessment::Assessment;
use super::details::MemberInfo;
use super::incidents::IncidentHistory;
use super::replication::Policy;
use super::status::{Role, State, StatusReport};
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

impl Monitoring {
    /// Checks that this member takes part in the cluster, and that the cluster could lose any one member.
    ///
    /// # Errors
    /// Returns the reason why it could not.
    pub fn redundancy(&self) -> Result<(), String> {
        let Self { status, assessment, .. } = self;
        let (me, replication) = (&status.member, &status.replication);
        let own =
            status.members.iter().find(|it| it.name == *me).ok_or_else(|| format!("{me} is not a member"))?;
        let able = status.members.iter().filter(|it| it.votes && it.able == Some(true)).count();
        let is_strict = replication.commits.policy == Some(Policy::Strict);
        if !assessment.failover.possible {
            let blocker = assessment.failover.blocker.as_ref();
            Err(format!(
                "no failover is possible: {}",
                blocker.map_or("no standby can take over", |it| &it.what)
            ))
        } else if !(own.votes && own.able == Some(true)) {
            Err(format!("{me} cannot vote: {}", own.unable_because.as_deref().unwrap_or("it has no vote")))
        } else if own.role != Role::Witness && own.role != Role::Primary && own.state != State::Streaming {
            Err(format!("{me} does not stream"))
        } else if able <= status.quorum {
            Err(format!("only {able} of {} voters can vote", status.voters))
        } else if is_strict && replication.confirming.len() <= usize::from(replication.commits.standbys) {
            Err("commits would wait if a synchronous standby failed".to_owned())
        } else {
            Ok(())
        }
    }
}
