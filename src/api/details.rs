//! What the members tell each other for the monitors, beyond their heartbeats. No failover depends on it, and it contains no secret.

use pgfo_config::Tags;
use pgfo_core::Nanos;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One member, as `/cluster`, the metrics and the pages show it. The list has the same members as the status, in the same order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberInfo {
    pub name: String,
    /// The host at which the other members reach its PostgreSQL. `None` on a witness.
    pub host: Option<String>,
    pub port: Option<u16>,
    /// The URL of its HTTP server, without a final slash. `None` if it has none, or has not said so yet.
    pub http_url: Option<String>,
    /// The member from which it streams now. `None` if it does not stream, or streams from a server that is not known.
    pub upstream: Option<String>,
    /// The last known timeline of the primary. `None` for the other members.
    pub primary_timeline: Option<u32>,
    pub sync_role: SyncRole,
    pub tags: Tags,
    pub pending_restart: BTreeMap<String, PendingValue>,
    /// Whether its PostgreSQL has a `restore_command`.
    pub has_restore_command: bool,
    pub settings: Option<FailoverSettings>,
    /// The virtual address in its configuration.
    pub vip: Option<String>,
    /// Whether it has reported that nothing keeps it from serving that address as the primary.
    pub can_serve_vip: bool,
}

/// How the commits on the primary depend on a standby.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncRole {
    /// Every commit waits for it.
    Sync,
    /// It is one of several standbys, some of which a commit waits for.
    Quorum,
    /// No commit is known to wait for it.
    #[default]
    Async,
}

/// What a member says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// The term of the newest primary that the member knows.
    pub term: u64,
    pub http_url: Option<String>,
    pub tags: Tags,
    /// The member from which its WAL receiver streams, if the address shows that.
    pub upstream: Option<String>,
    /// `None` on a witness.
    pub settings: Option<FailoverSettings>,
    /// `None` if its PostgreSQL did not answer the last query.
    pub server: Option<Arc<ServerDetails>>,
    /// The virtual address in its configuration, without the prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vip: Option<String>,
}

/// The settings from which `/config` is derived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverSettings {
    pub lease_duration: Nanos,
    pub heartbeat_interval: Nanos,
    pub heartbeat_timeout: Nanos,
    pub lag_max: Option<u64>,
    pub rewinds: bool,
    pub rebuilds: bool,
}

/// The state of a PostgreSQL instance that the probes do not record. The times are in microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerDetails {
    pub started: i64,
    /// `server_version_num`.
    pub version: u32,
    /// The commit time of the last transaction that a standby replayed.
    pub replayed_at: Option<i64>,
    pub is_replay_paused: bool,
    /// The name and the slot with which its WAL receiver streams.
    pub application_name: Option<String>,
    pub slot: Option<String>,
    pub wal_senders: Vec<WalSender>,
    pub has_restore_command: bool,
    pub pending_restart: BTreeMap<String, PendingValue>,
}

/// A row of `pg_stat_replication`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WalSender {
    pub usename: Option<String>,
    pub application_name: Option<String>,
    pub client_addr: Option<String>,
    pub state: Option<String>,
    pub sync_state: Option<String>,
    pub sync_priority: Option<i32>,
    pub slot: Option<String>,
}

/// A setting whose change waits for a restart of PostgreSQL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingValue {
    pub old_value: String,
    pub new_value: String,
}

impl PendingValue {
    /// Returns the entry for a setting whose values must not be shown.
    pub fn hidden() -> Self {
        Self { old_value: pgfo_config::MASK.to_owned(), new_value: pgfo_config::MASK.to_owned() }
    }
}

impl Details {
    /// Returns the details without the values of settings.
    #[must_use]
    pub fn concealed(mut self) -> Self {
        let pending =
            self.server.iter_mut().flat_map(|server| Arc::make_mut(server).pending_restart.values_mut());
        pending.for_each(|value| *value = PendingValue::hidden());
        self
    }
}
