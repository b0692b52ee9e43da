//! The operator's requests: the commands, the envelope in which a member forwards them, and the reasons for a refusal. These
//! types are part of the log's format, so new variants must be added at the end.

use super::facts::{MemberList, NoAdoption, NoSwitchover, PauseId, PauseRequest, Refusal};
use super::loss::LostCommits;
use super::rejoin;
use crate::prelude::*;
use crate::{MemberId, Term};
use alloc::sync::Arc;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// Identifies a request. A repeated request keeps its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub u64);

impl RequestId {
    /// The ID of a request that gets no answer: one from an earlier release, or one that the daemon makes itself.
    pub const NONE: Self = Self(0);
}

/// An operator's request to this daemon.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OperatorRequest {
    /// Make this member the primary of the first or next term (E10).
    Adopt { member: MemberId },
    /// Stop this daemon cleanly (L6).
    Stop,
    /// Like [`Self::Adopt`], but also during a pause. The operator has made sure that no process of the paused primary is left,
    /// and that it will not restart unsealed (M3).
    #[serde(rename = "AdoptVouched")]
    AdoptConfirmed { member: MemberId },
    /// Switch the primary role to a standby (G1).
    SwitchOver {
        /// The target; `None` lets the primary choose a standby.
        to: Option<MemberId>,
        /// How long open transactions may take to finish.
        drain: Nanos,
    },
    /// Pause the cluster (M5).
    Pause(Arc<PauseRequest>),
    /// End the pause.
    Resume {
        /// The operator has made sure that no process of the paused primary is left, and that it will not restart unsealed
        /// (M3).
        #[serde(rename = "vouched")]
        confirmed: bool,
    },
    /// Restart a member's PostgreSQL.
    Restart {
        member: MemberId,
        /// The start time of the postmaster to restart, in microseconds since 1970. A different time shows that PostgreSQL was
        /// already restarted.
        postmaster_started: i64,
    },
    /// Change the members to this list (M6).
    ChangeMembers(Arc<MemberList>),
    /// Make another member rejoin (R1).
    Rejoin {
        member: MemberId,
        #[serde(rename = "wish")]
        request: rejoin::RejoinRequest,
    },
    /// Stop showing these losses in the status (R5).
    AcknowledgeLosses(Arc<Vec<LostCommits>>),
    /// Remove all other members without a quorum, and make this one the primary (O1).
    OthersAreGone {
        /// The members in force, with the addresses that only the configuration may know.
        list: Arc<MemberList>,
        /// The operator also accepts data of another system identifier or history.
        replace_history: bool,
    },
    /// Make this member the primary, and its data the cluster's (O2).
    ReplaceHistory,
    /// Like [`Self::Adopt`], or like [`Self::AdoptConfirmed`] if `confirmed` is set. The operator also accepts the loss of
    /// acknowledged commits (Q3).
    AdoptWithLoss { member: MemberId, confirmed: bool },
    /// Keep commits from waiting for this member for this long. A length of 0 ends the exclusion (Q7).
    ExcludeFromSync { member: MemberId, lasts: Nanos },
    /// Like [`Self::OthersAreGone`] if `list` is set, and otherwise like [`Self::ReplaceHistory`]. The operator also accepts the
    /// loss of acknowledged commits (Q12).
    ForceWithLoss { list: Option<Arc<MemberList>>, replace_history: bool },
    /// Like [`Self::Pause`], for no other purpose than one restart of the primary. The pause ends if the start fails (M8).
    PauseForRestart(Arc<PauseRequest>),
    /// Put this list in force without a quorum, because the locations that it makes passive are lost (O4).
    TakeOver(Arc<MemberList>),
    /// Like [`Self::SwitchOver`]. The operator also accepts that the data of the target differs (G8).
    SwitchOverWithDifference { to: Option<MemberId>, drain: Nanos },
}

/// The member that performs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressee {
    /// The member to which the operator gave the command. Such a command is never forwarded.
    Local,
    Primary,
    Member(MemberId),
}

impl OperatorRequest {
    /// Returns the member that performs this command.
    pub const fn addressee(&self) -> Addressee {
        match self {
            Self::Adopt { member }
            | Self::AdoptConfirmed { member }
            | Self::AdoptWithLoss { member, .. }
            | Self::Restart { member, .. }
            | Self::Rejoin { member, .. } => Addressee::Member(*member),
            Self::SwitchOver { .. }
            | Self::SwitchOverWithDifference { .. }
            | Self::Pause(_)
            | Self::PauseForRestart(_)
            | Self::ExcludeFromSync { .. }
            | Self::Resume { confirmed: false }
            | Self::ChangeMembers(_) => Addressee::Primary,
            Self::Stop
            | Self::Resume { confirmed: true }
            | Self::AcknowledgeLosses(_)
            | Self::OthersAreGone { .. }
            | Self::ForceWithLoss { .. }
            | Self::TakeOver(_)
            | Self::ReplaceHistory => Addressee::Local,
        }
    }
}

/// A command with its ID, its route, and the state of the cluster that it refers to. The target uses that state to recognize a
/// request that was delayed or duplicated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RequestEnvelope {
    pub id: RequestId,
    /// The member to which the operator gave the command.
    pub origin: MemberId,
    /// The member that performs the command.
    pub target: MemberId,
    /// The term of the primary that the origin knew.
    pub term: Term,
    /// The pause that the origin knew.
    pub pause: Option<PauseId>,
    /// The last pause that the origin knew to have ended.
    pub resumed: Option<PauseId>,
    pub command: OperatorRequest,
}

/// The target's answer to a request. `Ok` means that it has begun to perform the command, or that nothing is left to do.
pub type RequestAnswer = Result<(), RequestRefusal>;

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RequestRefusal {
    /// The origin has no connection to the target.
    Unreachable {
        member: MemberId,
    },
    /// The target is not the primary, or cannot act as the primary now.
    NotPrimary,
    /// The target is a witness, or was removed.
    NoPostgres,
    /// The request refers to a term, pause, member list or postmaster that is not the current one.
    Outdated,
    /// An election, fence, switchover, pause or membership change is in progress.
    Busy,
    /// The target's PostgreSQL is not running.
    PostgresDown,
    /// The command needs a pause, and there is none.
    NotPaused,
    /// The member list renumbers a member, has no voter, or removes the primary.
    InvalidMembers,
    /// Too few of the future voters are reachable or have joined.
    TooFewVoters,
    /// The primary's data was replaced during the pause (O3).
    DataChanged,
    Switchover(NoSwitchover),
    Adoption(Refusal),
    ForcedAdoption(NoAdoption),
    /// The policy is strict, and commits would wait without this member (Q7).
    NeededForCommits {
        member: MemberId,
    },
}
