//! Capabilities are the features of the protocol that a member supports. A member announces them in its handshake.

use super::extension::Field;
use crate::prelude::*;
use serde::{Deserialize, Serialize};

/// A feature of the protocol. Its number is sent and stored, and must never be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Switchovers, the operator's pauses, restarts, rejoins and readiness findings.
    Maintenance = 0,
    /// Changes of the member list (M6).
    MembershipChanges = 1,
    /// Heartbeats with extensions.
    Extensions = 2,
    /// The checks and notices of a planned restart (M8).
    RestartChecks = 3,
    /// The list of lost commits (R5).
    LostCommits = 4,
    /// The notice that a roster number is taken (M1).
    RosterNumbers = 5,
    /// Forced adoptions and replaced histories (O1 to O3).
    ForcedAdoption = 6,
    /// The reasons for a refusal that concern a restarting primary (E14), a removal (M9) or a primary that is not serving (I4).
    DetailedReasons = 7,
    /// The envelope for the operator's requests, and the answer under a request's ID.
    Requests = 8,
    /// Calls between daemons, which bypass the roles and the event log.
    Calls = 9,
    /// Quorum commit (Q1 to Q9).
    QuorumCommit = 10,
    /// The approval of a voter's clean stop (M12).
    StopNotices = 11,
    /// The request of a pause for a restart, and the result of a trial start that only a standby's limits fail (M8).
    TypedRestarts = 12,
    /// Passive locations, takeovers, and confirmations from another location (M13, O4, Q15).
    Locations = 13,
    /// The readiness findings say if the commit guard is not in force.
    CommitGuard = 14,
    /// The refusal of a switchover to a member whose data differs, and the consent to one (G8).
    DataVerdicts = 15,
}

/// A set of capabilities. It may contain capabilities of later releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Capabilities(u64);

impl Capabilities {
    /// The capabilities of release 0.1, which announces none.
    pub const V0_1: Self = Self(0);
    /// The capabilities of release 0.2, which announces none.
    pub const V0_2: Self = Self::V0_1.with(Capability::Maintenance).with(Capability::MembershipChanges);
    /// The capabilities of this release.
    pub const CURRENT: Self = Self::V0_2
        .with(Capability::Extensions)
        .with(Capability::RestartChecks)
        .with(Capability::LostCommits)
        .with(Capability::RosterNumbers)
        .with(Capability::ForcedAdoption)
        .with(Capability::DetailedReasons)
        .with(Capability::Requests)
        .with(Capability::Calls)
        .with(Capability::QuorumCommit)
        .with(Capability::StopNotices)
        .with(Capability::TypedRestarts)
        .with(Capability::Locations)
        .with(Capability::CommitGuard)
        .with(Capability::DataVerdicts);

    #[must_use]
    pub const fn with(self, capability: Capability) -> Self {
        Self(self.0 | 1 << capability as u8)
    }

    pub const fn has(self, capability: Capability) -> bool {
        self.0 & 1 << capability as u8 != 0
    }

    /// Returns whether this set contains every capability of `other`.
    pub const fn includes(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

impl Field for Capabilities {
    fn put(&self, out: &mut Vec<u64>) {
        self.0.put(out);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        numbers.next().map(Self)
    }
}
