//! The cluster's claim for a long operation, and the table of the operations that exclude each other. A claim is not recorded, and
//! neither the core nor a command that recovers a cluster waits for one.

use super::call::{Access, Call};
use super::words::words;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An operation, with as much of its arguments as a repetition needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    Upgrade {
        to: u32,
    },
    AbortUpgrade,
    FinishUpgrade,
    RestartAll,
    RotatePassword,
    RotateCertificate {
        all: bool,
    },
    RotateAuthority,
    Leave,
    /// This is one step, so it only asks whether a claim excludes it.
    AddMember,
    SetLocations {
        passive: bool,
    },
    Swap,
    Takeover,
    AbandonTakeover,
    RejoinLocations,
    Restore(Purpose),
    AbortRestore(Purpose),
    Release,
}

words! {
    /// Why the cluster takes other data.
    Purpose {
        /// The data is an earlier state of this cluster.
        Restore = "restore",
        /// The data is a backup of another cluster.
        Copy = "copy",
        /// The data keeps coming from a primary that pgfo does not manage.
        Follow = "follow",
    }
}

impl Purpose {
    /// Returns the command that begins the operation.
    pub const fn command(self) -> &'static str {
        if matches!(self, Self::Follow) { "pgfo follow" } else { "pgfo restore" }
    }
}

words! {
    /// What the table of exclusions distinguishes.
    Kind {
        Upgrade = "upgrade",
        Restart = "restart",
        Password = "rotate password",
        Certificate = "rotate certificate",
        Authority = "rotate authority",
        Leave = "leave",
        AddMember = "member add",
        Location = "location",
        Restore = "restore",
    }
}

words! {
    /// Why an operation has a claim.
    ClaimState {
        Running = "running",
        /// The cluster has the data of a source, and serves no writer until the operator releases it.
        Held = "held",
        /// A member's files are between the old and the new state.
        Unfinished = "unfinished",
        /// The upgrade is complete, and a standby keeps the old version.
        KeepsStandby = "keeps a standby",
        /// The command ended early, and has left nothing that hinders another one.
        Interrupted = "interrupted",
        /// The upgrade is complete, and the old version's data is still there.
        KeepsData = "keeps the old data",
    }
}

impl Operation {
    pub const fn kind(self) -> Kind {
        match self {
            Self::Upgrade { .. } | Self::AbortUpgrade | Self::FinishUpgrade => Kind::Upgrade,
            Self::Restore(_) | Self::AbortRestore(_) | Self::Release => Kind::Restore,
            Self::RestartAll => Kind::Restart,
            Self::RotatePassword => Kind::Password,
            Self::RotateCertificate { .. } => Kind::Certificate,
            Self::RotateAuthority => Kind::Authority,
            Self::Leave => Kind::Leave,
            Self::AddMember => Kind::AddMember,
            Self::SetLocations { .. }
            | Self::Swap
            | Self::Takeover
            | Self::AbandonTakeover
            | Self::RejoinLocations => Kind::Location,
        }
    }

    /// Returns whether the operation recovers from a failure. It then runs even if another one has the claim.
    pub const fn is_recovery(self) -> bool {
        matches!(self, Self::Takeover | Self::AbandonTakeover | Self::RejoinLocations)
    }

    /// Returns the command that continues the operation.
    pub fn command(self) -> String {
        let options = match self {
            Self::Restore(purpose) => return purpose.command().to_owned(),
            Self::AbortRestore(purpose) => return format!("{} --abort", purpose.command()),
            Self::Release => return "pgfo release".to_owned(),
            Self::Upgrade { to } => &format!(" --to {to}"),
            Self::AbortUpgrade => " --abort",
            Self::FinishUpgrade => " --finish",
            Self::RestartAll | Self::RotateCertificate { all: true } => " --all",
            Self::RotateCertificate { all: false } => " NAME",
            Self::Leave => " --this-host",
            Self::SetLocations { passive: true } => " passive LOCATION",
            Self::SetLocations { passive: false } => " active LOCATION",
            Self::Swap => " swap LOCATION",
            Self::Takeover => " takeover LOCATION",
            Self::AbandonTakeover => " abandon LOCATION",
            Self::RejoinLocations => " rejoin LOCATION",
            Self::RotatePassword | Self::RotateAuthority | Self::AddMember => "",
        };
        format!("pgfo {}{options}", self.kind().word())
    }
}

/// An operation that runs, or that has left something to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub operation: Operation,
    pub state: ClaimState,
    /// The member on which the command runs or ran, or whose files are concerned.
    pub member: String,
    pub step: String,
    /// How far the member is behind the outside cluster that it follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<u64>,
}

impl Claim {
    /// Returns whether an operation of the kind `wanted` has to wait for this claim.
    pub fn excludes(&self, wanted: Kind) -> bool {
        use Kind::{AddMember, Authority, Certificate, Leave, Location, Password, Restart, Restore, Upgrade};
        let excluded: &[Kind] = match (self.state, self.operation.kind()) {
            (ClaimState::Running, Restart) => {
                &[Upgrade, Restart, Password, Certificate, Authority, Leave, Location, Restore]
            }
            (ClaimState::Running, _) => {
                &[Upgrade, Restart, Password, Certificate, Authority, Leave, AddMember, Location, Restore]
            }
            (ClaimState::Held, _) | (ClaimState::Unfinished, Restore) => {
                &[Upgrade, Restart, Password, Authority, Leave, AddMember, Location]
            }
            (ClaimState::Unfinished, Upgrade) => {
                &[Restart, Password, Authority, Leave, AddMember, Location, Restore]
            }
            (ClaimState::Unfinished, _) => &[Upgrade],
            // The kept standby would return with the earlier password, and a new member has no old version.
            (ClaimState::KeepsStandby, _) => &[Restart, Password, Leave, AddMember, Location, Restore],
            (ClaimState::KeepsData, _) => &[Leave],
            (ClaimState::Interrupted, _) => &[],
        };
        excluded.contains(&wanted)
    }

    /// Orders the claims by their urgency for the operator. The members of one upgrade may be at different steps.
    pub fn rank(&self) -> impl Ord + use<> {
        (
            self.state as u8,
            self.operation != Operation::AbortUpgrade,
            self.operation != Operation::FinishUpgrade,
        )
    }

    pub fn seen(&self) -> OperationSeen {
        let command = self.operation.command();
        let name = match self.operation.kind() {
            Kind::Restore => command.split(' ').nth(1).unwrap_or_default(),
            kind => kind.word(),
        };
        OperationSeen {
            name: name.to_owned(),
            state: self.state,
            member: self.member.clone(),
            step: self.step.clone(),
            command,
        }
    }
}

/// The claim in the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationSeen {
    pub name: String,
    pub state: ClaimState,
    pub member: String,
    pub step: String,
    /// The command that continues the operation.
    pub command: String,
}

impl OperationSeen {
    pub fn sentence(&self) -> String {
        let Self { name, state, member, step, command } = self;
        match state {
            ClaimState::Running => {
                format!(
                    "`pgfo {name}` is running on {member} ({step}); after an interruption, `{command}` continues it"
                )
            }
            ClaimState::Held => format!(
                "`pgfo {name}` holds the cluster, which serves no writer ({member}: {step}); `pgfo release` makes it writable, and \
                 `{command} --abort` returns to the former data"
            ),
            ClaimState::Unfinished => {
                format!("`pgfo {name}` is unfinished on {member} ({step}); `{command}` continues it")
            }
            ClaimState::Interrupted => {
                format!("`pgfo {name}` was interrupted on {member} ({step}); `{command}` continues it")
            }
            ClaimState::KeepsStandby => {
                format!("`pgfo {name}` keeps {member} on the old version until `{command}`")
            }
            ClaimState::KeepsData => format!("`pgfo {name}` keeps the old version's data until `{command}`"),
        }
    }
}

/// Reserves a member for the command `id` for a few seconds, or releases it. Returns `false` if another command has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SetClaim {
    pub id: u64,
    pub releases: bool,
    pub operation: Operation,
    pub step: String,
    /// Whether the command that releases the member has ended early.
    pub is_interrupted: bool,
}

impl SetClaim {
    pub const LASTS: Duration = Duration::from_secs(4);
}

impl Call for SetClaim {
    const NAME: &'static str = "claim-upgrade";
    const ACCESS: Access = Access::Open;
    type Reply = bool;
}

/// Returns the claims that a member knows at first hand: that of the last command, and those of its own files.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListClaims {}

impl Call for ListClaims {
    const NAME: &'static str = "list-claims";
    const ACCESS: Access = Access::Open;
    type Reply = Vec<Claim>;
}
