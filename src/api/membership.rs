//! The daemon's answer to a request for the member list. `--json` prints it, so the keys must keep their meaning.

use pgfo_events::ListedMember;
use pgfo_peer::{Fingerprint, KeyList};
use serde::{Deserialize, Serialize};

/// The file in the run directory in which a supervisor lists its findings. It exists only while there are some.
pub const SUPERVISOR_FINDINGS: &str = "supervisor.json";
/// The variable in which a supervisor gives its daemon the names of all members, separated by commas.
pub const EXPECTED_VARIABLE: &str = "PGFO_EXPECTED_MEMBERS";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Members {
    /// The number of changes that led to this list.
    pub edition: u32,
    /// Whether a quorum has this list and no change is in progress.
    pub settled: bool,
    pub primary: Option<String>,
    pub members: Vec<Listed>,
    /// The change that is proposed and not committed, such as "the removal of node3".
    pub pending: Option<String>,
    /// The locations whose members neither vote nor take over.
    pub passive: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listed {
    #[serde(flatten)]
    pub member: ListedMember,
    /// Whether its daemon is connected.
    pub heard: bool,
    /// Whether the member's event log was ever registered. If not, the member has not joined yet.
    pub registered: bool,
    /// The member's key. It is unknown without TLS, and until the member has been invited or has connected.
    pub key: Option<Fingerprint>,
    /// When the member's unused invitation expires, in seconds since 1970-01-01 UTC.
    pub invitation_expires: Option<i64>,
}

impl Members {
    /// Returns whether the vote of this entry counts.
    pub fn has_vote(&self, member: &ListedMember) -> bool {
        member.votes && !member.removed && !self.passive.contains(&member.location)
    }

    /// Adds the members' keys.
    pub fn with_keys(mut self, keys: &KeyList) -> Self {
        for listed in &mut self.members {
            listed.key = keys.key_of(&listed.member.name);
            listed.invitation_expires = keys.invitation_of(&listed.member.name);
        }
        self
    }

    /// Describes the pending change, and how to complete or cancel it.
    pub fn pending_with_remedy(&self) -> Option<String> {
        let pending = self.pending.as_ref()?;
        Some(format!(
            "{pending} is pending, because too few voters have accepted it or the primary has changed; start their daemons and \
             repeat the command, or cancel the change with `pgfo member withdraw`"
        ))
    }

    /// Returns the member with that name, unless it was removed.
    pub fn find(&self, name: &str) -> Option<&Listed> {
        self.members.iter().find(|m| m.member.name == name && !m.member.removed)
    }
}
