//! The calls of `pgfo upgrade`, and the record that each data member keeps of a major upgrade.

use super::call::{Access, Call};
use super::operation::{Claim, ClaimState, Operation};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// What the operator has asked for. It is the same on all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub to: u32,
    pub primary: String,
    /// The standby that stays on the old version.
    pub keep: Option<String>,
    /// The settings that the new version gets. `None` leaves a setting out.
    pub settings: BTreeMap<String, Option<String>>,
    /// Whether the archive's tool keeps the versions apart by itself.
    pub is_archive_versioned: bool,
    pub bin_directory: Option<PathBuf>,
    pub jobs: u16,
}

/// How far a member is. Each phase is recorded before the work that makes the previous one untrue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The old version runs.
    Checked,
    /// PostgreSQL is stopped, and the new data directory is being filled.
    Stopped,
    /// The member has the new data, or awaits a copy of it.
    Switched,
    /// The standby may run the new version. The primary has not been told to start.
    Ready,
    /// The primary may run the new version, which changes the files that it shares with the old one.
    Open,
    /// Only the old data is left to remove.
    Complete,
    /// The member returns to the old version.
    Returning,
    /// The member may run the old version again.
    Returned,
}

impl Phase {
    /// U1: returns whether PostgreSQL may start.
    pub const fn allows_start(self) -> bool {
        !matches!(self, Self::Stopped | Self::Switched | Self::Returning)
    }

    pub const fn is_returning(self) -> bool {
        matches!(self, Self::Returning | Self::Returned)
    }
}

/// The places of one version on a member's host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{}", self.directories().map(Path::to_string_lossy).collect::<Vec<_>>().join(", "))]
pub struct Places {
    pub major: u32,
    pub bin: PathBuf,
    pub data: PathBuf,
    /// The directory of the WAL, if it is not an ordinary subdirectory of the data directory.
    pub wal: Option<PathBuf>,
    /// The main configuration file, if it is outside the data directory.
    pub config_file: Option<PathBuf>,
}

impl Places {
    /// Returns the directories of the data, of a separate WAL and of a separate configuration.
    pub fn directories(&self) -> impl Iterator<Item = &Path> {
        let configuration = self.config_file.as_deref().and_then(Path::parent);
        [Some(&*self.data), self.wal.as_deref(), configuration].into_iter().flatten()
    }
}

/// U2: what the control file of a cleanly stopped instance says about its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    pub system_id: u64,
    pub timeline: u32,
    pub lsn: u64,
}

/// What the new version takes over from the running old one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Carried {
    /// The role that `initdb` has created.
    pub superuser: String,
    pub initdb_options: Vec<String>,
    /// The settings that `pg_upgrade` needs, or that it writes to the control file.
    pub upgrade_settings: BTreeMap<String, String>,
    /// The settings whose defaults differ between builds, and by which clients find the server.
    pub addresses: BTreeMap<String, String>,
    /// The settings of the old files that the new version lacks, and that have no effect.
    pub dropped: Vec<String>,
    /// The physical replication slots that were in use.
    pub slots: Vec<String>,
    /// The other physical slots. They retain no WAL until they are used again.
    #[serde(default)]
    pub unused_slots: Vec<String>,
    /// The subscriptions, each with its database.
    #[serde(default)]
    pub subscriptions: Vec<String>,
}

/// A decision of the operator that changes the direction or the primary of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// The decision with the highest number is in force.
    pub number: u32,
    pub primary: String,
    /// The standby whose old data is the way back.
    pub keep: Option<String>,
}

/// A member's part in an upgrade. This is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub pgfo_upgrade: u32,
    pub plan: Plan,
    pub phase: Phase,
    pub old: Places,
    pub new: Places,
    /// The directories that did not exist before the upgrade.
    pub made: Vec<PathBuf>,
    /// The system identifier of the empty instance in the new places, or 0 while that is unknown. `None` means that the places are
    /// not in use, so that the operator may have put something there.
    pub scratch: Option<u64>,
    pub carried: Carried,
    /// The term of the last election before the stop, or before the return from an open upgrade.
    pub term: u64,
    pub old_checkpoint: Option<Checkpoint>,
    /// The checkpoint at which the new data begins. A member that is rebuilt or kept has none.
    pub new_checkpoint: Option<Checkpoint>,
    /// The first transaction ID of the new version.
    pub first_transaction: u64,
    /// Whether the return discards what the new version has written.
    pub discards_new: bool,
    /// What is left for the operator.
    pub notes: Vec<String>,
    /// Each phase with its time, in RFC 3339 format.
    pub history: Vec<(Phase, String)>,
    /// Whether the upgrade may have paused the cluster. The fields from here on are missing in a record of release 0.3.0.
    #[serde(default)]
    pub is_prepared: bool,
    /// The system identifier of the old data.
    #[serde(default)]
    pub system_id: Option<u64>,
    /// The ID of that pause.
    #[serde(default)]
    pub pause: Option<i64>,
    /// U3: whether this standby knows that the primary has not started the new version.
    #[serde(default)]
    pub is_primary_held: bool,
    /// Whether this standby has stopped at the primary's last checkpoint.
    #[serde(default)]
    pub has_all_commits: bool,
    /// U2: whether something wrote to the primary's tables while `pg_upgrade` ran.
    #[serde(default)]
    pub has_changed_tables: bool,
    /// U3: whether a return needs the consent to a loss, whatever the phase is.
    #[serde(default)]
    pub is_committed: bool,
    /// Whether the old version has run on the files that the new data links, which makes that data unusable.
    #[serde(default)]
    pub is_new_data_void: bool,
    /// The number of the last [`Turn`] that the member knows.
    #[serde(default)]
    pub turn: u32,
    /// The WAL position at which a return has stopped the new version.
    #[serde(default)]
    pub halted_at: Option<u64>,
    /// U7: whether the return has disabled the subscriptions.
    #[serde(default)]
    pub has_disabled_subscriptions: bool,
}

impl Record {
    pub const VERSION: u32 = 1;

    /// Returns the system identifier of the old data. A record of release 0.3.0 has it only after a clean stop.
    pub fn old_system_id(&self) -> Option<u64> {
        self.system_id.or(self.old_checkpoint.map(|it| it.system_id))
    }

    /// U3: returns whether the new version has written to the primary's tables in a `pg_upgrade` that did not complete.
    pub fn has_no_usable_data(&self) -> bool {
        self.phase == Phase::Stopped && self.turn == 0 && self.is_committed && self.new_checkpoint.is_none()
    }

    pub fn current_turn(&self) -> Turn {
        let Plan { primary, keep, .. } = self.plan.clone();
        Turn { number: self.turn, primary, keep }
    }

    /// Returns what the record of `member` leaves to do. A check that has ended leaves nothing.
    pub fn claim(&self, member: &str) -> Option<Claim> {
        let is_kept = self.plan.keep.as_deref() == Some(member);
        let (operation, state) = match self.phase {
            Phase::Checked if !self.is_prepared => return None,
            Phase::Returning | Phase::Returned => (Operation::AbortUpgrade, ClaimState::Unfinished),
            _ if self.has_no_usable_data() => (Operation::AbortUpgrade, ClaimState::Unfinished),
            Phase::Complete => (Operation::FinishUpgrade, ClaimState::KeepsData),
            Phase::Stopped if is_kept && !self.is_primary_held => {
                (Operation::FinishUpgrade, ClaimState::KeepsStandby)
            }
            Phase::Switched | Phase::Open if is_kept => (Operation::FinishUpgrade, ClaimState::Unfinished),
            _ => (Operation::Upgrade { to: self.plan.to }, ClaimState::Unfinished),
        };
        let step = match self.phase {
            Phase::Checked => "the old version runs",
            Phase::Stopped => "the old version is stopped",
            Phase::Switched | Phase::Ready => "the new version is configured",
            Phase::Open | Phase::Complete => "the new version has started",
            Phase::Returning => "switching back",
            Phase::Returned => "the old version has started again",
        };
        Some(Claim { operation, state, member: member.to_owned(), step: step.to_owned(), lag_bytes: None })
    }

    /// Returns the claim of the kept standby, which another member makes too, because that standby's daemon may be down.
    pub fn claim_for_kept(&self, member: &str) -> Option<Claim> {
        let kept = self.plan.keep.clone().filter(|kept| kept != member && self.phase == Phase::Complete)?;
        Some(Claim { state: ClaimState::KeepsStandby, member: kept, ..self.claim(member)? })
    }

    /// Returns the state of `member`, and the operator's next command.
    pub fn describe(&self, member: &str) -> (String, String) {
        let (old, new) = (self.old.major, self.new.major);
        let (again, unless) = (format!("`pgfo upgrade --to {new}`"), "unless the command is still running");
        match self.claim(member).map(|it| (it.operation, it.state)) {
            Some((Operation::AbortUpgrade, _)) => (
                format!("the return from PostgreSQL {new} to {old} is unfinished"),
                format!("{unless}, run `pgfo upgrade --abort` to continue it"),
            ),
            Some((_, ClaimState::KeepsData)) => (
                format!("the data of PostgreSQL {old} has not been removed"),
                "remove it with `pgfo upgrade --finish`".to_owned(),
            ),
            Some((_, ClaimState::KeepsStandby)) => (
                format!("this member stays stopped on PostgreSQL {old}, as the way back from version {new}"),
                "`pgfo upgrade --finish` upgrades it, and `pgfo upgrade --abort` returns to its data"
                    .to_owned(),
            ),
            Some((Operation::FinishUpgrade, _)) => (
                format!("the rebuild of this member on PostgreSQL {new} is unfinished"),
                format!("{unless}, run `pgfo upgrade --finish` to continue it"),
            ),
            _ if self.phase == Phase::Open || self.is_committed => (
                format!(
                    "the upgrade to PostgreSQL {new} may have started the new version, and is unfinished"
                ),
                format!("{unless}, run {again} to continue it"),
            ),
            _ if member == self.plan.primary => (
                format!("the upgrade to PostgreSQL {new} has not started the new version"),
                format!(
                    "{unless}, `pgfo upgrade --abort` returns to version {old} without a loss, and {again} begins again"
                ),
            ),
            _ => (
                format!("the upgrade to PostgreSQL {new} is unfinished"),
                format!("{unless}, run {again}, or see what {} reports", self.plan.primary),
            ),
        }
    }
}

/// One step on one member. It is displayed as its name in the logs.
#[derive(Clone, Debug, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "kebab-case")]
#[display(rename_all = "kebab-case")]
pub enum Step {
    #[display("check")]
    Check(Plan),
    /// Takes the new places into use, and writes a checkpoint, so that the shutdown has little to write.
    Prepare,
    Checkpoint,
    /// Stops PostgreSQL. A standby first replays up to the primary's last checkpoint.
    #[display("stop")]
    Stop {
        primary: Option<Checkpoint>,
        term: u64,
        #[serde(default)]
        pause: Option<i64>,
    },
    /// Runs `pg_upgrade` on the primary.
    #[display("pg_upgrade")]
    Upgrade,
    /// Builds the new data of a standby from its own files and the primary's bundle.
    #[display("link")]
    Link {
        primary: Checkpoint,
    },
    /// Moves the configuration, the units and the daemon to the new version.
    Switch,
    /// Fills an empty data directory from the primary.
    Copy,
    /// Records the phase, and starts PostgreSQL.
    #[display("start")]
    Start(Phase),
    /// Records on a standby that the primary may start the new version.
    Release,
    /// Makes a standby connect at once.
    Attach,
    /// Makes this member's data the cluster's.
    Adopt,
    /// Like `Adopt`, after the operator has confirmed that the paused primary is gone.
    #[display("adopt")]
    AdoptInPlaceOfLost,
    Analyze,
    Complete,
    /// Checks that the old version can run again, and lists the slots and subscriptions that a return concerns.
    CheckReturn,
    /// Records that the upgrade is being undone, and stops the new version. `loses_after` is the current term, if what the new
    /// version has written may be discarded.
    #[display("halt")]
    Halt {
        loses_after: Option<u64>,
        #[serde(default)]
        turn: Option<Turn>,
        #[serde(default)]
        pause: Option<i64>,
    },
    /// Records that the upgrade goes on with another primary, or in place of a return. `term` is the current term.
    #[display("reopen")]
    Reopen {
        turn: Turn,
        term: u64,
    },
    DisableSubscriptions,
    /// Moves the configuration, the units and the daemon back.
    Return,
    /// Removes the data that is no longer used, and the record.
    Forget,
}

/// What a step has found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    /// The reasons why the upgrade cannot begin, each with its remedy.
    pub obstacles: Vec<String>,
    pub warnings: Vec<String>,
    pub databases: u64,
    pub relations: u64,
    pub large_objects: u64,
    /// True after every check. The command of release 0.6.0 otherwise refuses the member.
    pub is_current_release: bool,
    /// The settings of the new version that a standby needs at least as high as its primary.
    pub limits: BTreeMap<String, u64>,
    /// The logical slots and the subscriptions that a return concerns.
    pub slots: Vec<String>,
    pub subscriptions: Vec<String>,
    /// Whether the member has the data of the old version.
    pub has_old_data: bool,
}

/// Starts a step, which outlasts the daemon. [`InspectUpgrade`] shows its outcome.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BeginStep {
    pub id: u64,
    pub step: Step,
}

impl Call for BeginStep {
    const NAME: &'static str = "begin-upgrade-step";
    const ACCESS: Access = Access::DataMembers;
    type Reply = ();
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    pub id: u64,
    pub result: Result<Findings, String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct InspectUpgrade {}

impl Call for InspectUpgrade {
    const NAME: &'static str = "inspect-upgrade";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Progress;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress {
    pub record: Option<Record>,
    /// Whether a step is running.
    pub is_busy: bool,
    /// The outcome of the last step that has ended.
    pub outcome: Option<Outcome>,
    /// The data directory that the running daemon uses.
    pub data_directory: PathBuf,
}

/// Returns a part of the primary's bundle in Base64. The part is empty at the end.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadBundle {
    pub offset: u64,
}

impl Call for ReadBundle {
    const NAME: &'static str = "read-upgrade-bundle";
    const ACCESS: Access = Access::DataMembers;
    type Reply = String;
}

/// Tells a witness that the data with the identifier `new` was upgraded from the checkpoint `old`, and so has all WAL up to it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Upgraded {
    pub old: Checkpoint,
    pub new: u64,
}

impl Call for Upgraded {
    const NAME: &'static str = "upgraded";
    const ACCESS: Access = Access::Change;
    type Reply = ();
}

/// Makes the clients of the poolers wait until this member leads again.
#[derive(Debug, Serialize, Deserialize)]
pub struct HoldPoolers {}

impl Call for HoldPoolers {
    const NAME: &'static str = "hold-poolers";
    const ACCESS: Access = Access::Change;
    type Reply = ();
}

/// Makes the daemon execute itself again, so that it uses the data directory that its file names now.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestartForUpgrade {}

impl Call for RestartForUpgrade {
    const NAME: &'static str = "restart-for-upgrade";
    const ACCESS: Access = Access::Change;
    type Reply = ();
}
