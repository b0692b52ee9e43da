//! `[replication]`: the durability of an acknowledged commit.

use super::finding::{ConfigFault, Findings};
use super::membership::Member;
use super::reader::Section;
use super::schema::Config;
use super::tags::{NO_SYNC, TagValue};
use super::units::duration_text;
use super::values;
use super::words::{RejoinMode, ReplicationMode, ReplicationPolicy};
use crate::core::Nanos;
use crate::events::SyncPolicy;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The primary needs up to this many heartbeats to notice a lost standby and to stop waiting for it.
const HEARTBEATS_PER_LEASE_MIN: u64 = 4;
/// The name that blocks all commits (Q2), and the names under which PostgreSQL's own programs stream by default.
const RESERVED_NAMES: [&str; 4] = ["pgfo_awaits_promotion", "walreceiver", "pg_receivewal", "pg_basebackup"];

/// `[replication]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Replication {
    /// `mode`: the replication mode. Default: `asynchronous`.
    pub mode: ReplicationMode,
    /// `standbys`: the number of standbys that must confirm a commit in quorum mode. Default: 1.
    pub standbys: u8,
    /// `policy`: what happens in quorum mode if too few standbys are left. Default: `available`.
    pub policy: ReplicationPolicy,
}

impl Default for Replication {
    fn default() -> Self {
        Self { mode: ReplicationMode::Asynchronous, standbys: 1, policy: ReplicationPolicy::Available }
    }
}

impl Replication {
    pub fn is_quorum(self) -> bool {
        self.mode == ReplicationMode::Quorum
    }

    /// Returns these settings as the core's policy.
    pub fn sync_policy(self, edition: u32) -> SyncPolicy {
        match self.is_quorum() {
            true => SyncPolicy {
                standbys: self.standbys,
                strict: self.policy == ReplicationPolicy::Strict,
                edition,
            },
            false => SyncPolicy { edition, ..SyncPolicy::default() },
        }
    }
}

impl From<SyncPolicy> for Replication {
    fn from(policy: SyncPolicy) -> Self {
        if !policy.is_quorum() {
            return Self::default();
        }
        let word = if policy.strict { ReplicationPolicy::Strict } else { ReplicationPolicy::Available };
        Self { mode: ReplicationMode::Quorum, standbys: policy.standbys, policy: word }
    }
}

impl fmt::Display for Replication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.mode, self.standbys) {
            (ReplicationMode::Asynchronous, _) => self.mode.fmt(f),
            (mode, 1) => write!(f, "{mode} (1 standby, {})", self.policy),
            (mode, standbys) => write!(f, "{mode} ({standbys} standbys, {})", self.policy),
        }
    }
}

pub(super) fn read(mut section: Section<'_, '_>) -> Replication {
    let default = Replication::default();
    Replication {
        mode: section.or("mode", values::word, default.mode),
        standbys: section.or("standbys", values::standbys, default.standbys),
        policy: section.or("policy", values::word, default.policy),
    }
}

impl Config {
    /// Sets `[replication]`, and the default of `rejoin.mode`, which depends on it. In quorum mode, a former primary has no
    /// acknowledged commit after the fork, and the cluster lacks a copy until that member has rejoined.
    pub(super) fn apply_replication(&mut self, replication: Replication) {
        self.replication = replication;
        if !self.file.sets("rejoin.mode") {
            self.rejoin.mode = if replication.is_quorum() { RejoinMode::Rewind } else { RejoinMode::Manual };
        }
    }

    /// Returns the policy that this member is configured for.
    pub fn sync_policy(&self) -> SyncPolicy {
        self.replication.sync_policy(self.overrides.replication.edition)
    }

    /// Returns whether this member has the tag `nosync`.
    pub fn is_nosync(&self) -> bool {
        self.node.tags.get(NO_SYNC) == Some(&TagValue::Boolean(true))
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

pub(super) fn validate(config: &Config, members: &[Member], findings: &mut Findings<'_>) {
    let replication = config.replication;
    if !replication.is_quorum() {
        if replication != Replication::default() && findings.are_sound(&["replication.mode"]) {
            let problem = "replication.standbys and replication.policy have no effect in asynchronous mode";
            findings
                .warn("replication.mode", ConfigFault::new(problem, "set it to \"quorum\", or remove them"));
        }
        return;
    }
    for (index, member) in members.iter().enumerate() {
        if let Err(fault) = check_synchronous_name(&member.name) {
            findings.error(&format!("member[{}].name", index + 1), fault);
        }
    }
    // A new cluster has one member, and gets the others through `pgfo invite`.
    let others = members.iter().filter(|member| member.votes).count().saturating_sub(1);
    if members.len() > 1 && usize::from(replication.standbys) > others {
        let problem = format!(
            "{} standbys cannot confirm a commit, because only {others} members besides the primary have a vote",
            replication.standbys
        );
        // The key names a member, so that the warning is dropped once commands maintain the member list.
        findings.warn("member[1]", ConfigFault::new(problem, "lower replication.standbys, or add members"));
    }
    let least = Nanos(config.heartbeat.interval.0.saturating_mul(HEARTBEATS_PER_LEASE_MIN));
    if config.lease.duration < least && findings.are_sound(&["lease.duration", "heartbeat.interval"]) {
        let problem = format!(
            "the lease is shorter than {HEARTBEATS_PER_LEASE_MIN} heartbeats, so commits may wait longer than the lease when a \
             standby is lost"
        );
        let remedy = format!("raise it to \"{}\" or more, or lower heartbeat.interval", duration_text(least));
        findings.warn("lease.duration", ConfigFault::new(problem, remedy));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(rest: &str) -> Config {
        Config::example("a:1", "b:1", rest)
    }

    #[test]
    fn quorum_mode_reaches_the_core_and_rewinds_by_default() {
        let strict = config("replication = { mode = 'quorum', standbys = 2, policy = 'strict' }");
        assert_eq!(strict.sync_policy(), SyncPolicy { standbys: 2, strict: true, edition: 0 });
        assert_eq!(strict.rejoin.mode, RejoinMode::Rewind);
        assert_eq!(strict.into_shadow().sync_policy(), SyncPolicy::default());
        assert_eq!(
            config("replication.mode = 'quorum'\nrejoin.mode = 'manual'").rejoin.mode,
            RejoinMode::Manual
        );
        assert_eq!(config("replication.policy = 'strict'").sync_policy(), SyncPolicy::default());
        assert!(
            config("node.tags.nosync = true").is_nosync() && !config("node.tags.nosync = false").is_nosync()
        );
        assert!(check_synchronous_name("WalReceiver").is_err() && check_synchronous_name("any").is_ok());
    }
}
