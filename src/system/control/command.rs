//! The operator's commands, as a client submits them to the daemon.

use pgfo_events::ListedMember;
use serde::{Deserialize, Serialize};

/// A command that changes the cluster, and therefore has an outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Command {
    /// Switches over to a standby (G1). With `dry_run`, only runs the checks.
    Switchover {
        to: Option<String>,
        drain_ms: u64,
        dry_run: bool,
        /// The operator accepts a successor whose data differs (G8). Release 0.6.0 rejects this key.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        accepts_difference: bool,
    },
    /// Pauses the cluster for planned maintenance (M5).
    Pause { lasts_ms: u64, by: String, reason: String },
    /// Pauses the cluster for one restart of the primary. The pause ends if PostgreSQL fails to start (M8).
    PauseForRestart { lasts_ms: u64, by: String },
    /// Ends a pause. With `confirmed`, the operator confirms that no process of the paused primary remains (M3).
    Resume { confirmed: bool },
    /// Restarts a member's PostgreSQL. With `dry_run`, only returns its current run.
    Restart { name: String, dry_run: bool },
    /// Awaits the restart that a switchover causes. `started` is the start time of the postmaster that is being replaced.
    AwaitRestart { name: String, started: i64 },
    /// Makes a member the primary (E10, O1, O2).
    Adopt(Adoption),
    /// Asks another member to rejoin (R1). `timeout_ms` is how long that member waits for replication to start.
    Rejoin { name: String, dry_run: bool, rebuild: bool, timeout_ms: u64 },
    /// Acknowledges the lost commits that the status shows (R5).
    AcknowledgeLosses { dry_run: bool },
    /// Commits a new or changed member entry (M6). `edition` is that of the member list that the change is based on.
    ChangeMember { member: Box<ListedMember>, edition: u32 },
    /// Withdraws the pending membership change (M9).
    WithdrawChange,
    /// Keeps commits from waiting for a member, before planned work on it (Q7). With `permanent`, the member will not confirm
    /// commits afterwards either. With `dry_run`, only returns the impact.
    ExcludeFromSync { name: String, permanent: bool, dry_run: bool },
    /// Lets a member's exclusion end after this time.
    ExtendExclusion { name: String, lasts_ms: u64 },
    /// Awaits that a member is a synchronous standby.
    AwaitConfirming { name: String },
    /// Makes exactly these locations passive (M13). With `takes_over`, it does so without a quorum (O4). With `dry_run`, only returns
    /// the consequences.
    SetPassive {
        locations: Vec<String>,
        edition: u32,
        takes_over: bool,
        /// Whether the commits that the passive locations have made since their takeover are given up (O5).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        abandons: bool,
        dry_run: bool,
    },
}

/// The options of `pgfo adopt`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "each field is an option of the command")]
pub struct Adoption {
    pub name: String,
    /// The operator confirms that no process of the paused primary remains (M3).
    #[serde(rename = "vouched")]
    pub confirmed: bool,
    pub others_gone: bool,
    pub replace_history: bool,
    /// The operator accepts the loss of acknowledged commits (Q3).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_data_loss: bool,
    /// The operator accepts that the member's data differs (G8). Release 0.6.0 rejects this key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_difference: bool,
    pub dry_run: bool,
    /// The term of the newest primary that the daemon knew when the operator gave the command (O6). The daemon fills in a missing one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_in: Option<u64>,
}

impl Adoption {
    /// Returns whether the adoption relies on a confirmation by the operator, or may lose commits.
    pub const fn waives_rule(&self) -> bool {
        self.confirmed || self.accepts_data_loss || self.is_forced()
    }

    /// Returns whether the adoption overrides the members (O1, O2).
    pub const fn is_forced(&self) -> bool {
        self.others_gone || self.replace_history
    }
}
