//! Why a command is refused, and what the operator can do instead. `daemon/refusals.rs` has the words.

use crate::{Action, Adoption, NoChange};
use pgfo_core::LossRisk;
use pgfo_events::{Lsn, MemberId, NoAdoption, NoSwitchover, Timeline};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// O3: the member's data is not the cluster's.
    OtherData(MemberId),
    /// The members would not vote for `named`.
    PrimaryLives {
        primary: MemberId,
        named: MemberId,
    },
    /// M8: the operator has paused the cluster.
    PlannedPause,
    /// M3: the daemon of this primary has paused the cluster, and stopped.
    PausedByStop(MemberId),
    /// M3: the PostgreSQL of this paused primary may still accept writes.
    PausedPrimaryUnreachable(MemberId),
    /// I2: the same for this primary, which was unidentified.
    UnidentifiedPrimary(MemberId),
    /// M3: the same, for `pgfo resume`.
    ResumeUnconfirmed(MemberId),
    /// M3: too few voters run to grant a lease after the pause.
    VotersMissing,
    /// E10: this unreachable member may have a record of an earlier primary.
    MayRemember(MemberId),
    /// E10: another log has a record of a primary.
    HistoryExists,
    /// M6: this member has another member list, and the first primary's list would apply from then on.
    MembersDiffer(MemberId),
    /// D3: the PostgreSQL of this member may accept writes.
    PostgresUnknown(MemberId),
    /// I2: the PostgreSQL of this member is unidentified.
    Unidentified(MemberId),
    /// E10: `named` is behind `best` while no log knows a primary. No election fetches the difference then.
    Behind {
        named: MemberId,
        best: MemberId,
        gap: Gap,
    },
    /// E10: the standby `named` has another system identifier than `other`, and no log knows which one is the cluster's.
    SystemsDiffer {
        named: MemberId,
        other: MemberId,
    },
    /// Q3: this member says that no election can prove it complete.
    Unprovable(MemberId),
    /// Only the daemon of this member can examine the data of a forced adoption.
    NotLocal(MemberId),
    /// O1, O2: the core would refuse the forced adoption.
    Forced(NoAdoption),
    /// Q12: a forced adoption may lose an acknowledged commit.
    MayLoseCommits(LossRisk),
    /// G8: a comparison has found a difference in the data of this member.
    DataDiffers(MemberId),
    /// R8: the data of `primary` differs, so that of `member` must not be rewound.
    PrimaryDiffers {
        primary: MemberId,
        member: MemberId,
    },
    NoRejoin(MemberId, NoRejoin),
    NoPrimaryToSwitch,
    /// G1, G8: the core would refuse the switchover.
    NoSwitchover(NoSwitchover),
    NoChange(NoChange),
    /// O4: no member of the surviving locations runs a standby.
    NoSurvivor,
}

/// The position of the named member, and that of a better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    Timeline(Timeline, Timeline),
    Wal(Lsn, Lsn),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRejoin {
    Removed,
    Witness,
    NoPrimary,
    IsPrimary,
    Unreachable,
}

impl Refusal {
    /// Returns the command with the option that lifts this refusal, if there is such an option.
    pub(crate) fn lifted(self, action: &Action) -> Option<Action> {
        let asked = match (action, self) {
            (Action::Adopt(asked), _) => *asked,
            (_, Self::ResumeUnconfirmed(_)) => return Some(Action::Resume { is_primary_gone: true }),
            (Action::Rejoin { .. }, Self::PrimaryDiffers { member, .. }) => {
                return Some(Action::Rejoin { member, rebuild: true });
            }
            _ => return None,
        };
        Some(Action::Adopt(match self {
            Self::PausedByStop(_) | Self::PausedPrimaryUnreachable(_) | Self::UnidentifiedPrimary(_) => {
                Adoption { is_primary_gone: true, ..asked }
            }
            Self::Unprovable(_) | Self::MayLoseCommits(_) => Adoption { accepts_data_loss: true, ..asked },
            Self::DataDiffers(_) => Adoption { accepts_difference: true, ..asked },
            Self::OtherData(_) => Adoption { replaces_history: true, ..asked },
            _ => return None,
        }))
    }

    /// Returns the member whose return lifts this refusal.
    pub(crate) const fn needs(self) -> Option<MemberId> {
        match self {
            Self::MayRemember(member)
            | Self::Forced(NoAdoption::LogsUnregistered { unreachable: member })
            | Self::NoRejoin(member, NoRejoin::Unreachable) => Some(member),
            _ => None,
        }
    }

    /// Returns whether the refusal ends without intervention, so that a command waits.
    pub const fn is_transient(self) -> bool {
        matches!(
            self,
            Self::PostgresUnknown(_) | Self::Forced(NoAdoption::TooEarly | NoAdoption::PostgresNotReady)
        )
    }
}
