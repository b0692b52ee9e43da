//! The answer on the check socket, which every user of the host may read. `pgfo check --json` prints it.

use super::assessment::Assessment;
use super::replication::Commits;
use super::status::{FailoverTime, State, StatusReport};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name in the run directory of the check socket, or of a link to it.
pub const CHECK_SOCKET: &str = "check.sock";

/// Returns the file beside a check socket that has the end of the member's maintenance, in seconds since 1970.
pub fn maintenance_file(socket: &std::path::Path) -> std::path::PathBuf {
    socket.with_extension("maintenance")
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    pub cluster: String,
    pub member: String,
    pub primary: Option<String>,
    pub term: u64,
    pub members: usize,
    /// The members whose heartbeats arrive, including this one.
    pub members_reachable: usize,
    pub standbys_streaming: usize,
    pub standbys_electable: usize,
    pub replication: Commits,
    pub failover_time: Option<FailoverTime>,
    /// The standbys that have WAL to replay, with its size in bytes.
    pub replay_backlogs: BTreeMap<String, u64>,
    #[serde(flatten)]
    pub assessment: Assessment,
}

impl CheckReport {
    pub fn new(status: &StatusReport, assessment: Assessment) -> Self {
        let members = || status.members.iter();
        Self {
            cluster: status.cluster.clone(),
            member: status.member.clone(),
            primary: status.primary.clone(),
            term: status.term,
            members: members().count(),
            members_reachable: members().filter(|m| m.state != State::NoHeartbeat).count(),
            standbys_streaming: members().filter(|m| m.state == State::Streaming).count(),
            standbys_electable: members().filter(|m| m.electable == Some(true)).count(),
            replication: status.replication.commits,
            failover_time: status.failover_time.clone(),
            replay_backlogs: members()
                .filter_map(|m| Some((m.name.clone(), m.replay_backlog_bytes.filter(|bytes| *bytes > 0)?)))
                .collect(),
            assessment,
        }
    }
}
