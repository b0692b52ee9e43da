//! The state of quorum commit in `pgfo status --json`. With asynchronous replication, only the keys about waiting commits are set.

use crate::words::words;
use pgfo_config::Confirm;
use serde::{Deserialize, Serialize};

/// The replication mode in force.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    #[default]
    Asynchronous,
    Quorum,
}

words! {
    /// What the primary does if too few standbys confirm.
    Policy {
        Available = "available",
        Strict = "strict",
    }
}

/// The figures that the status, `pgfo check` and the health checks all report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Commits {
    pub mode: Mode,
    pub policy: Option<Policy>,
    /// The number of standbys that the policy requires to confirm a commit.
    pub standbys: u8,
    /// The number of members that have flushed a commit when it is acknowledged, including the primary. `None` with asynchronous
    /// replication, and while a promotion is in progress.
    pub copies: Option<u8>,
    /// Whether too few standbys confirm, or a commit was seen to wait for another reason.
    pub commits_wait: bool,
    /// The sessions that waited for a confirmation at the primary's last check. Under load, some always do.
    pub waiting_sessions: u32,
}

impl Commits {
    pub fn is_quorum(&self) -> bool {
        self.mode == Mode::Quorum
    }

    /// Returns the number of copies that the policy requires.
    pub const fn copies_configured(&self) -> u8 {
        self.standbys.saturating_add(1)
    }

    /// Returns one line about the copies of a commit, or `None` with asynchronous replication.
    pub fn sentence(&self) -> Option<String> {
        let (policy, configured) = (self.policy?.word(), self.copies_configured());
        let now = match self.copies {
            _ if self.commits_wait => "commits wait".to_owned(),
            None => "a promotion is in progress".to_owned(),
            Some(copies) if copies >= configured => format!("each commit has {copies} copies"),
            Some(1) => format!("each commit has 1 copy instead of {configured}"),
            Some(copies) => format!("each commit has {copies} copies instead of {configured}"),
        };
        Some(format!("quorum commit ({policy}): {now}"))
    }
}

/// Where the acknowledged commits are, and which members confirm new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Replication {
    #[serde(flatten)]
    pub commits: Commits,
    #[serde(skip_serializing_if = "Confirm::is_any")]
    pub confirm: Confirm,
    /// The members whose confirmations count.
    pub synchronous_standbys: Vec<String>,
    /// Those of them that stream from the primary and keep up.
    pub confirming: Vec<String>,
    /// Without a primary, the members that the election waits for, because they may have the only copy of a commit.
    pub needed: Vec<String>,
    /// With a primary, the members that an election would wait for if the primary's host failed now.
    pub failover_needs: Vec<String>,
    /// Whether no change is in progress: every reachable member knows the synchronous state, and its setting fits that state.
    pub settled: bool,
    /// A clause that says where the acknowledged commits are.
    pub state: Option<String>,
    /// The witnesses that keep WAL.
    pub wal_stores: Vec<WalStoreSeen>,
    /// The positions of the recent timeline forks after which the former primary has no confirmed commit.
    pub lossless_forks: Vec<String>,
}

/// The WAL that a witness has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalStoreSeen {
    pub member: String,
    pub begin_lsn: String,
    pub end_lsn: String,
    pub bytes: u64,
}

impl Replication {
    pub fn store_of(&self, member: &str) -> Option<&WalStoreSeen> {
        self.wal_stores.iter().find(|store| store.member == member)
    }
}
