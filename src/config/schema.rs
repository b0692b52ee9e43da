//! The resolved configuration. `keys.rs` defines its sections.
//!
//! This is plain data. It must never be changed after loading; a reload builds a new value.

use super::finding::ConfigFault;
use super::keys::{
    Access, Cluster, Election, Escalation, Failover, Fencing, Heartbeat, Hooks, Http, Lease, Log, Node,
    Pooler, Postgres, Rejoin, Replication, Sharing, Timing, Tls, Verify, Vip, WalStore,
};
use super::membership::Membership;
use super::overrides::{FileChoices, Overrides};
use super::placement::Placement;
use super::units::ByteCount;
use pgfo_replay::Nanos;

/// The whole configuration of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub cluster: Cluster,
    pub node: Node,
    pub log: Log,
    /// `[postgres]`: the local PostgreSQL instance, or `None` on a witness.
    pub postgres: Option<Postgres>,
    pub failover: Failover,
    pub rejoin: Rejoin,
    pub verify: Verify,
    pub timing: Timing,
    pub heartbeat: Heartbeat,
    pub escalation: Escalation,
    pub election: Election,
    pub lease: Lease,
    pub fencing: Fencing,
    pub replication: Replication,
    /// `[tls]`: this member's identity toward its peers. It is `None` only if all members use loopback addresses.
    pub tls: Option<Tls>,
    /// `[http]`: the HTTP server, or `None` if there is none.
    pub http: Option<Http>,
    /// `[[member]]`: all members, sorted by name, and the ID of the local member.
    pub membership: Membership,
    /// `[[pooler]]`: the connection poolers that pgfo points at the primary, in file order.
    pub poolers: Vec<Pooler>,
    /// `[vip]`: the virtual address of the primary, or `None` if there is none.
    pub vip: Option<Vip>,
    /// `[wal_store]`: the WAL that this witness keeps, or `None` if it keeps none.
    pub wal_store: Option<WalStore>,
    pub sharing: Sharing,
    /// `[access]`, or `None` if the daemon manages neither `pg_hba.conf` nor the witnesses' roles.
    pub access: Option<Access>,
    pub hooks: Hooks,
    /// Whether the daemon runs in shadow mode (`pgfo daemon --shadow`), in which it changes nothing.
    pub shadow: bool,
    /// The values that commands have set for the cluster. The other fields already reflect them.
    pub overrides: Overrides,
    /// What the file says about the settings that an override, a preset or the member list can replace.
    pub file: FileChoices,
    /// Why this member does not apply some of the keys that `pgfo set` has set.
    pub unapplied: Vec<ConfigFault>,
    /// Which of its host's members this is, according to the path of the file.
    pub placement: Placement,
}

impl Escalation {
    /// Returns the maximum time from the start of the first attempt to the deadline of the last one.
    pub const fn total(&self) -> Nanos {
        let gaps = self.attempts.saturating_sub(1) as u64;
        Nanos(self.interval.0.saturating_mul(gaps).saturating_add(self.timeout.0))
    }
}

impl Lease {
    /// Returns the time that the lease holder relies on: 98% of the duration, to allow for clock drift (L1).
    pub const fn counted(&self) -> Nanos {
        Nanos(self.duration.0 / 100 * 98)
    }
}

impl Hooks {
    /// Returns repmgr's node ID of the named member.
    pub fn repmgr_node(&self, member: &str) -> Option<&str> {
        self.repmgr_nodes.iter().find_map(|node| node.strip_prefix(member)?.strip_prefix('='))
    }
}

/// Minimum `log.age_max`. The records of an incident are copied out of the log long before they reach this age.
pub const LOG_AGE_MIN: Nanos = Nanos(3600 * 1_000_000_000);

/// Minimum `log.size_max`. Below this size, the storage overhead leaves no room for records.
pub const LOG_SIZE_MIN: ByteCount = ByteCount(64 << 20);
