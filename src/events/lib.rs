//! The event types: observations, decisions, and the identifiers of the protocol.
//!
//! Without `std`, the compiler rejects clocks, files, sockets, the environment, threads, printing and maps with a random order.
#![no_std]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::expect_used, clippy::float_arithmetic))]

extern crate alloc;
#[cfg(test)]
extern crate std;

/// The names of the standard prelude that `alloc` provides.
pub mod prelude {
    pub use alloc::borrow::ToOwned;
    pub use alloc::boxed::Box;
    pub use alloc::string::{String, ToString};
    pub use alloc::vec::Vec;
    pub use alloc::{format, vec};
}

mod archive;
mod capabilities;
mod data_verdict;
mod decision;
pub mod extension;
mod facts;
mod hook;
mod ids;
pub mod loss;
mod message;
mod observation;
mod older_encodings;
pub mod planted;
mod preference;
mod quorum_commit;
mod reach;
mod readiness;
pub mod rejoin;
mod request;
mod settings;
mod sync_policy;

pub use archive::ArchiveAction;
pub use capabilities::{Capabilities, Capability, for_peer};
pub use data_verdict::DataVerdict;
pub use decision::{Decision, NoElection, Placement, PlacementExtensions};
pub use facts::*;
pub use hook::{HookEnd, HookRun};
pub use ids::{BootId, Incarnation, Lsn, LsnParseError, MemberId, SystemId, Term, Timeline};
pub use message::{
    CandidacyKind, Heartbeat, HeartbeatExtensions, Message, PostgresState, PreVoteResponse, PrimaryFault,
    VoteAsk, VoteExtensions,
};
pub use observation::{Deadline, GuardReport, LogFound, Observation, ProcessStart};
pub use older_encodings::RESTART_REASON;
pub use preference::Preference;
pub use quorum_commit::{
    SyncDecision, SyncMessage, SyncObservation, SyncObstacle, SyncOrder, SyncProof, SyncReport, SyncRule,
    SyncSender, SyncStanding, SyncState, SyncVersion, WalStoreReport,
};
pub use reach::{ClientAccess, Reach, ReachCheck};
pub use readiness::{Readiness, ReadinessFinding, printable};
pub use request::{Addressee, OperatorRequest, RequestAnswer, RequestEnvelope, RequestId, RequestRefusal};
pub use settings::{Fencing, MemberSettings, Settings, SettingsExtensions};
pub use sync_policy::SyncPolicy;

use serde::{Deserialize, Serialize};

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Event {
    Observed(Observation),
    Decided(Decision),
}

/// A record of a member's log.
pub type Record = pgfo_replay::Record<Event>;

/// The actor that made an observation or a decision, as stored in records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Actor {
    /// The daemon itself: process starts, operator requests and the state of the log.
    Daemon = 0,
    /// The I/O actor for probes.
    HeartbeatProber = 1,
    /// The I/O actor for connections to peers.
    PeerLink = 2,
    /// The I/O actor for the local PostgreSQL instance and its guard.
    PostgresController = 3,
    /// The I/O actor for configured commands.
    HookRunner = 4,
    /// The I/O actor for deadlines.
    Clock = 5,
    /// The role that decides the verdict about the primary.
    EscalationTracker = 16,
    /// The role that decides votes, grants and promises.
    Voter = 17,
    /// The role that acts as lease holder, candidate and follower.
    Promoter = 18,
    /// The role that sends this member's non-binding messages.
    Witness = 19,
}

impl Actor {
    /// The roles, in the order of delivery.
    pub const ROLES: [Self; 4] = [Self::EscalationTracker, Self::Voter, Self::Promoter, Self::Witness];

    /// Returns the number that identifies this actor in records.
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// Returns the actor that this number identifies in records.
    pub const fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::Daemon,
            1 => Self::HeartbeatProber,
            2 => Self::PeerLink,
            3 => Self::PostgresController,
            4 => Self::HookRunner,
            5 => Self::Clock,
            16 => Self::EscalationTracker,
            17 => Self::Voter,
            18 => Self::Promoter,
            19 => Self::Witness,
            _ => return None,
        })
    }

    /// Returns the human-readable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Daemon => "daemon",
            Self::HeartbeatProber => "heartbeat prober",
            Self::PeerLink => "peer link",
            Self::PostgresController => "postgres operator",
            Self::HookRunner => "hook runner",
            Self::Clock => "clock",
            Self::EscalationTracker => "escalation tracker",
            Self::Voter => "voter",
            Self::Promoter => "promoter",
            Self::Witness => "witness",
        }
    }
}

impl pgfo_replay::Failures for Event {
    fn failed_actor(&self) -> Option<u8> {
        match self {
            Self::Decided(Decision::RoleFailed { role, .. }) => Some(*role),
            _ => None,
        }
    }
}
