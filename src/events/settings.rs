//! The settings that decisions depend on, which each process start records. They contain no secrets and no paths.

use super::extension::extensible;
use super::older_encodings::strip_shadow_suffix;
use super::sync_policy::SyncPolicy;
use crate::MemberId;
use crate::prelude::*;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// One registered member. Every member's configuration must describe it identically.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberSettings {
    /// The name, which is unique in the cluster.
    pub name: String,
    /// Whether the member has no PostgreSQL instance.
    pub witness: bool,
    pub votes: bool,
}

/// How this member's PostgreSQL is prevented from writing without a lease (L6, L10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Fencing {
    /// A separate guard process fences PostgreSQL.
    Guard,
    /// A thread of the daemon fences PostgreSQL. If the daemon dies, PostgreSQL is unguarded.
    Daemon,
    /// PostgreSQL is not fenced. There is no lease and no seal.
    Off,
}

/// The input that `decide` may depend on in addition to the events. Each process start records it in full.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Settings {
    pub cluster: String,
    /// Registered members, sorted by name; a [`MemberId`] is an index into this.
    pub members: Vec<MemberSettings>,
    pub me: MemberId,
    /// Whether this member may be promoted automatically.
    pub automatic: bool,
    /// The preference between equally placed standbys. A member with 0 is never promoted.
    pub priority: u32,
    /// A standby that is further behind the primary's last known position is not electable.
    pub lag_bytes_max: Option<u64>,
    pub heartbeat_interval: Nanos,
    /// The number of heart massages before a primary counts as unreachable.
    pub escalation_attempts: u8,
    pub escalation_interval: Nanos,
    /// How long a sign of life counts without a successful probe, unless the primary's local daemon confirms that it is running
    /// (D2).
    pub sign_of_life_max: Nanos,
    /// How long a candidate waits for pre-vote responses and for freeze reports.
    pub testimony_timeout: Nanos,
    /// Delay between two ranks of candidates (E5).
    pub rank_delay: Nanos,
    /// The delay between two election attempts.
    pub retry_interval: Nanos,
    /// How long a freeze may take before it counts as unverified.
    pub freeze_timeout: Nanos,
    /// The duration of the promise that comes with a lease grant (L1).
    pub lease_duration: Nanos,
    /// The part of the lease that is reserved for the fence itself (L7).
    pub fence_reserve: Nanos,
    /// How this member is fenced.
    pub fencing: Fencing,
    /// How long a promotion may take before its outcome counts as unknown (E8).
    pub promote_timeout: Nanos,
    /// How long an attempt to follow a new primary may take before it is retried.
    pub follow_timeout: Nanos,
    #[serde(default, skip_serializing_if = "SettingsExtensions::is_empty")]
    pub extensions: SettingsExtensions,
}

extensible!(Settings {
    cluster: String,
    members,
    me,
    automatic,
    priority,
    lag_bytes_max,
    heartbeat_interval,
    escalation_attempts,
    escalation_interval,
    sign_of_life_max,
    testimony_timeout,
    rank_delay,
    retry_interval,
    freeze_timeout,
    lease_duration,
    fence_reserve,
    fencing,
    promote_timeout,
    follow_timeout,
});

crate::extensions! {
    /// The settings that were added after release 0.2.
    pub struct SettingsExtensions {
        /// Whether the daemon runs in shadow mode, in which it changes nothing.
        1 => shadow: bool,
        /// The location of each member, in membership order. Earlier releases recorded no locations.
        2 => locations: Vec<String>,
        /// The preferred locations for the next primary, best first (`failover.locations`).
        3 => preferred_locations: Vec<String>,
        /// The replication mode that this member is configured for. The synchronous state has the mode in force.
        4 => sync_policy: SyncPolicy,
        /// Whether this witness has a WAL store (Q9).
        5 => wal_store: bool,
        /// Whether this member has the tag `nosync`.
        6 => nosync: bool,
        /// For how long a primary without a lease may stay suspended (L14).
        7 => suspend_max: Nanos,
        /// How long a failover waits for a source of more WAL, or 0 if it asks none (E20).
        8 => salvage_timeout: Nanos,
        /// The members that an operator has declared away (E5, Q7).
        9 => in_maintenance: Vec<MemberId>,
    }
}

impl Settings {
    /// Returns the longest time between the last heartbeat in the log and a crash. The daemon flushes every record within 2 s.
    pub const fn unflushed_max(&self) -> Nanos {
        Nanos(Nanos::from_millis(2_000).0 + self.heartbeat_interval.0)
    }

    /// R4: returns how long a primary may commit after its last heartbeat in the log. With short timings, the margin must still cover the
    /// heartbeats that a power cut takes from the end of the log.
    pub fn elected_margin(&self) -> Nanos {
        self.lease_duration.max(self.unflushed_max())
    }

    /// R4: returns the largest margin after a member's last heartbeat, within which a manual start could pass for elected.
    pub fn start_margin(&self) -> Nanos {
        Nanos(self.elected_margin().0 + self.unflushed_max().0)
    }

    pub fn is_in_maintenance(&self, member: MemberId) -> bool {
        self.extensions.in_maintenance.contains(&member)
    }

    /// Returns whether these are the settings of a daemon in shadow mode.
    pub fn is_shadow(&self) -> bool {
        self.extensions.shadow || strip_shadow_suffix(&self.cluster).is_some()
    }

    /// Returns the configured name of the cluster.
    pub fn cluster_name(&self) -> &str {
        strip_shadow_suffix(&self.cluster).unwrap_or(&self.cluster)
    }

    /// Returns the name of the cluster as reports show it, which includes whether the daemon runs in shadow mode.
    pub fn cluster_title(&self) -> String {
        format!("{}{}", self.cluster_name(), if self.is_shadow() { " (shadow)" } else { "" })
    }

    /// Returns a member's location, if the locations were recorded.
    pub fn location(&self, member: MemberId) -> Option<&str> {
        self.extensions.locations.get(usize::from(member.0)).map(String::as_str)
    }

    /// Returns this member's entry.
    pub fn my_member(&self) -> Option<&MemberSettings> {
        self.members.get(usize::from(self.me.0))
    }

    /// Returns whether this member has a PostgreSQL instance.
    pub fn has_postgres(&self) -> bool {
        self.my_member().is_some_and(|m| !m.witness)
    }

    /// Returns whether this member is a witness that keeps WAL (Q9).
    pub fn keeps_wal(&self) -> bool {
        self.extensions.wal_store && !self.has_postgres()
    }

    /// Returns a member's name, or a placeholder for a number outside the membership.
    pub fn name(&self, member: MemberId) -> &str {
        self.members.get(usize::from(member.0)).map_or("(unknown member)", |m| m.name.as_str())
    }

    pub fn ids(&self) -> impl Iterator<Item = MemberId> + Clone + use<> {
        (0..self.members.len()).filter_map(|i| u8::try_from(i).ok()).map(MemberId)
    }

    /// Returns every other member's number.
    pub fn others(&self) -> impl Iterator<Item = MemberId> + Clone + use<> {
        let me = self.me;
        self.ids().filter(move |m| *m != me)
    }

    /// Returns whether a member's vote counts.
    pub fn votes(&self, member: MemberId) -> bool {
        self.members.get(usize::from(member.0)).is_some_and(|m| m.votes)
    }

    pub fn is_witness(&self, member: MemberId) -> bool {
        self.members.get(usize::from(member.0)).is_some_and(|m| m.witness)
    }
}
