//! `[replication]`: the durability of an acknowledged commit.

use super::finding::ConfigFault;
use super::keys::Replication;
use super::words::{Confirm, ReplicationMode, ReplicationPolicy};
use pgfo_events::SyncPolicy;
use std::fmt;

/// The name that blocks all commits (Q2), and the names under which PostgreSQL's own programs stream by default.
const RESERVED_NAMES: [&str; 5] =
    ["pgfo_awaits_promotion", "pgfo_awaits_standby", "walreceiver", "pg_receivewal", "pg_basebackup"];

impl Default for Replication {
    fn default() -> Self {
        Self { mode: ReplicationMode::Quorum, ..Self::ASYNCHRONOUS }
    }
}

impl Replication {
    pub const ASYNCHRONOUS: Self = Self {
        mode: ReplicationMode::Asynchronous,
        standbys: 1,
        policy: ReplicationPolicy::Available,
        confirm: Confirm::Any,
    };

    pub fn is_quorum(self) -> bool {
        self.mode == ReplicationMode::Quorum
    }

    /// Returns these settings as the core's policy.
    pub fn sync_policy(self, edition: u32) -> SyncPolicy {
        match self.is_quorum() {
            true => SyncPolicy {
                standbys: self.standbys,
                strict: self.policy == ReplicationPolicy::Strict,
                other_location: !self.confirm.is_any(),
                edition,
            },
            false => SyncPolicy { edition, ..SyncPolicy::default() },
        }
    }
}

impl From<SyncPolicy> for Replication {
    fn from(policy: SyncPolicy) -> Self {
        if !policy.is_quorum() {
            return Self::ASYNCHRONOUS;
        }
        let word = if policy.strict { ReplicationPolicy::Strict } else { ReplicationPolicy::Available };
        let confirm = if policy.other_location { Confirm::OtherLocation } else { Confirm::Any };
        Self { mode: ReplicationMode::Quorum, standbys: policy.standbys, policy: word, confirm }
    }
}

impl fmt::Display for Replication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let confirm = if self.confirm.is_any() { "" } else { ", other-location" };
        match (self.mode, self.standbys) {
            (ReplicationMode::Asynchronous, _) => self.mode.fmt(f),
            (mode, 1) => write!(f, "{mode} (1 standby, {}{confirm})", self.policy),
            (mode, standbys) => write!(f, "{mode} ({standbys} standbys, {}{confirm})", self.policy),
        }
    }
}

/// Checks that only the member can confirm commits under its name. The rules for all names already ensure that PostgreSQL neither
/// truncates nor alters one as `application_name`, and that no two of them differ only in case.
pub fn check_synchronous_name(name: &str) -> Result<(), ConfigFault> {
    if !RESERVED_NAMES.iter().any(|reserved| reserved.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    let problem = format!(
        "a member cannot have the name {name:?} in quorum mode, because that name is reserved in synchronous_standby_names"
    );
    Err(ConfigFault::new(problem, "give the member another name"))
}
