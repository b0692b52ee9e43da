//! The orders and calls of `pgfo restore`, `pgfo follow` and `pgfo release`. All three are one operation: the cluster takes its data from
//! a source, serves no writer meanwhile, and becomes writable when the operator releases it.

use super::call::{Access, Call};
pub use super::operation::Purpose;
use super::upgrade::Checkpoint;
use super::words::words;
use pgfo_events::Lsn;
use pgfo_events::rejoin::Loss;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

words! {
    /// The state that a member has to reach.
    Goal {
        /// PostgreSQL is stopped.
        Hold = "hold",
        /// The member has the source's data if it needs it, and otherwise stays stopped.
        Take = "take",
        /// The source's data runs as a standby that can be promoted.
        Offer = "offer",
        /// The cluster has adopted the source's data, and the former data is only kept for the operator.
        Settle = "settle",
        /// The former data runs again.
        Return = "return",
    }
}

/// The program that restores a base backup.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Backup {
    /// The words that precede a command of pgBackRest.
    Pgbackrest(Vec<String>),
    Command(String),
}

/// Where the data comes from. It has no `Debug`, because it may contain passwords.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The servers of the outside cluster.
    pub conninfo: Option<String>,
    pub backup: Option<Backup>,
    pub restore_command: Option<String>,
    /// The recovery target, as the operator has given it, but with a time in UTC.
    pub target: Option<String>,
    pub timeline: Option<String>,
}

impl Source {
    pub const fn has_commands(&self) -> bool {
        self.backup.is_some() || self.restore_command.is_some()
    }
}

/// A member's part in the operation. The member stores it, and pursues its goal also after a reboot.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The version of the stored format.
    pub pgfo_restore: u32,
    /// Identifies the wanted data. A member discards what it has taken under another number.
    pub id: u64,
    /// Identifies the work. A member works once for each number, whether it succeeds or fails.
    pub attempt: u64,
    pub purpose: Purpose,
    pub goal: Goal,
    /// The member that restores the backup, and that is promoted.
    pub member: String,
    /// The term of the last primary before the operation.
    pub term: u64,
    /// The checkpoint with which the former primary has stopped, if that is known.
    pub former_end: Option<Checkpoint>,
    pub source: Source,
}

impl Order {
    pub const VERSION: u32 = 1;

    /// Returns whether this member takes the data from the source. The others are rebuilt after the release.
    pub fn is_taken_by(&self, member: &str) -> bool {
        self.purpose == Purpose::Follow || self.member == member
    }
}

/// A backup that has been recovered to its target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The position at which the recovery has ended.
    pub lsn: Lsn,
    /// The command that connects to the data.
    pub connect_by: String,
    /// The WAL of the former data that the restored data lacks, if they have a common history.
    pub given_up: Option<Loss>,
}

/// What a member has found when it reached its goal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The last checkpoint of the former data, if that is a primary's and was stopped cleanly.
    pub former: Option<Checkpoint>,
    /// The system identifier of the source's data.
    pub system_id: Option<u64>,
    pub restored: Option<Restored>,
    /// The directory with the data that the member no longer uses.
    pub kept: Option<PathBuf>,
    pub notes: Vec<String>,
}

/// How far a member is with an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    Running(String),
    Done(Box<Reached>),
    Failed(String),
}

/// How a member follows the outside cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    /// The member or the server, as `HOST:PORT`, from which it streams or tries to.
    pub upstream: Option<String>,
    /// Whether the upstream is a server of the outside cluster.
    pub is_direct: bool,
    pub streams: bool,
    /// The furthest position that the source is known to have reached.
    pub source_end: Option<Lsn>,
    /// The WAL up to that position that the member has not replayed.
    pub lag_bytes: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Standing {
    pub order: Option<Order>,
    pub work: Option<Work>,
    pub following: Option<Following>,
    /// Whether the cluster's history has been replaced since the order.
    pub is_adopted: bool,
}

/// Replaces a member's order, or ends its part in the operation.
#[derive(Serialize, Deserialize)]
pub struct GiveOrder {
    pub order: Option<Order>,
}

impl Call for GiveOrder {
    const NAME: &'static str = "give-restore-order";
    const ACCESS: Access = Access::Change;
    type Reply = ();
}

#[derive(Serialize, Deserialize)]
pub struct InspectRestore {}

impl Call for InspectRestore {
    const NAME: &'static str = "inspect-restore";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Standing;
}

/// Asks whether a member could take the source's data and keep its own.
#[derive(Serialize, Deserialize)]
pub struct PrepareRestore {
    /// The size of the source's data, if it is known.
    pub bytes: Option<u64>,
    /// Whether the member would have to run the operator's commands.
    pub has_commands: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Prepared {
    /// The member's own `restore_command`. Only the member itself gets it.
    pub restore_command: Option<String>,
    /// Whether the member writes to a WAL archive, or reads from one.
    pub has_archive: bool,
}

impl Call for PrepareRestore {
    const NAME: &'static str = "prepare-restore";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Prepared;
}

/// Returns why the member may lack commits of the outside cluster, or nothing if that has stopped and all its WAL has arrived.
#[derive(Serialize, Deserialize)]
pub struct CheckSourceEnd {}

impl Call for CheckSourceEnd {
    const NAME: &'static str = "check-source-end";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Option<String>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_of_an_order_is_read_and_written_unchanged() {
        let stored = serde_json::json!({
            "pgfo_restore": 1, "id": 7, "attempt": 8, "purpose": "copy", "goal": "take", "member": "node1", "term": 3,
            "former_end": { "system_id": 70, "timeline": 2, "lsn": 4096 },
            "source": { "conninfo": null, "backup": { "pgbackrest": ["pgbackrest"] }, "restore_command": null, "target": "gap", "timeline": "2" }
        });
        let order: Order = serde_json::from_value(stored.clone()).unwrap();
        assert!(order.is_taken_by("node1") && !order.is_taken_by("node2") && order.goal == Goal::Take);
        assert_eq!(serde_json::to_value(order).unwrap(), stored);
    }
}
