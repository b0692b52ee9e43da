//! The calls with which `pgfo replication`, `pgfo timing` and `pgfo set` change the whole cluster.

use super::call::{Access, Call};
use super::stalls::StallMargin;
use pgfo_config::{Overrides, Preset, Replication};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Asks a member for its replication mode and its timing. It changes nothing.
#[derive(Debug, Serialize, Deserialize)]
pub struct Inspect {
    /// If set, the reply describes the member as it would be with these overrides.
    pub proposed: Option<Overrides>,
}

impl Call for Inspect {
    const NAME: &'static str = "inspect-overrides";
    const ACCESS: Access = Access::Open;
    type Reply = Inspected;
}

/// Gives a member overrides. It stores and applies those that are newer than its own, and passes them on.
#[derive(Debug, Serialize, Deserialize)]
pub struct Offer {
    pub overrides: Overrides,
}

impl Call for Offer {
    const NAME: &'static str = "offer-overrides";
    const ACCESS: Access = Access::DataMembers;
    type Reply = ();
}

/// The replication mode and the timing of one member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inspected {
    pub overrides: Overrides,
    pub replication: MemberReplication,
    pub timing: MemberTiming,
    /// Set if this member is the primary.
    pub in_force: Option<InForce>,
    /// Why the member could not apply the proposed overrides.
    pub obstacle: Option<String>,
    pub settings: MemberSettings,
}

/// The keys of `pgfo set` on one member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MemberSettings {
    /// The value in effect of each key that a command has ever set, with its secrets masked.
    pub values: BTreeMap<String, Option<String>>,
    /// Why the member does not apply some of the keys.
    pub unapplied: Vec<String>,
    /// The paths in the proposed hooks, each with whether the member has such a file.
    pub files: BTreeMap<String, bool>,
    /// Whether the member is a witness that keeps WAL.
    pub keeps_wal: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberReplication {
    pub effective: Replication,
    pub file: Replication,
    /// Whether the member is of a kind that confirms commits while it is a standby.
    pub may_confirm: bool,
    /// The operator's `synchronous_standby_names`, if the proposed overrides would supersede it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded: Option<String>,
    /// The operator's `synchronous_standby_names`, if the proposed overrides would make it apply again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<String>,
    /// How a lowered `synchronous_commit` would defeat the proposed quorum commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lowered: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberTiming {
    pub preset: Preset,
    pub file: Preset,
    pub lease_ms: u64,
    pub heartbeat_ms: u64,
    /// The longest stall of the primary that cannot end its lease.
    pub tolerated_stall_ms: u64,
    /// The keys in the file that replace a value of the preset.
    pub hiding_keys: Vec<String>,
    /// Why the preset that a command has set is not applied.
    pub conflict: Option<String>,
    pub stalls: Vec<StallMargin>,
}

/// The replication mode that the primary has put in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InForce {
    pub replication: Replication,
    pub edition: u32,
    /// The number of standbys that each commit waits for.
    pub confirmations: u8,
    /// The synchronous standbys that confirm commits now.
    pub confirming: Vec<String>,
    /// Whether PostgreSQL uses this mode, with all standbys that are able to confirm.
    pub is_settled: bool,
    pub is_paused: bool,
    /// The voters that the primary does not reach.
    pub unsupported: Vec<String>,
}
