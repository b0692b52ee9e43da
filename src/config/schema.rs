//! The resolved configuration: every key with its meaning, its unit and its default.
//!
//! This is plain data. It must never be changed after loading; a reload builds a new value.

use super::command_line::CommandLine;
use super::conninfo::Conninfo;
use super::hooks::Hooks;
use super::http::Http;
use super::membership::Membership;
use super::overrides::{FileChoices, Overrides};
use super::pooler::Pooler;
use super::replication::Replication;
use super::sharing::Sharing;
use super::tags::Tags;
use super::units::ByteCount;
use super::vip::Vip;
use super::wal_store::WalStore;
use super::words::{FailoverMode, FencingMode, Keep, LogFormat, LogLevel, Preset, RejoinMode};
use crate::core::Nanos;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The whole configuration of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `[cluster]`: the settings shared by all members.
    pub cluster: Cluster,
    /// `[node]`: this member.
    pub node: Node,
    /// `[log]`: the event log and the text log.
    pub log: Log,
    /// `[postgres]`: the local PostgreSQL instance, or `None` on a witness.
    pub postgres: Option<Postgres>,
    /// `[failover]`: the actions taken when the primary is down, and whether this member can be promoted.
    pub failover: Failover,
    /// `[rejoin]`: how a former primary rejoins the cluster.
    pub rejoin: Rejoin,
    /// `[timing]`: the preset for the keys of the next five sections.
    pub timing: Timing,
    /// `[heartbeat]`: the regular probes of the primary and of the peers.
    pub heartbeat: Heartbeat,
    /// `[escalation]`: the extra probes after a heartbeat failed.
    pub escalation: Escalation,
    /// `[election]`: the timing of an election.
    pub election: Election,
    /// `[lease]`: the right to accept writes.
    pub lease: Lease,
    /// `[fencing]`: which process stops PostgreSQL when the lease expires.
    pub fencing: Fencing,
    /// `[replication]`: the durability of an acknowledged commit.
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
    /// `[config]`: the intended differences between the members, and the permission for `pgfo config`.
    pub sharing: Sharing,
    /// `[hooks]`: the commands that run after events.
    pub hooks: Hooks,
    /// Whether the daemon runs in shadow mode (`pgfo daemon --shadow`), in which it changes nothing.
    pub shadow: bool,
    /// The values that commands have set for the cluster. `replication` and `timing` already reflect them.
    pub overrides: Overrides,
    /// What the file says about the settings that an override, a preset or the member list can replace.
    pub file: FileChoices,
}

/// `[cluster]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// `name` (required): the name of the cluster. The handshake compares it.
    pub name: String,
}

/// `[node]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// `name` (required): the name of this host's `[[member]]` section.
    pub name: String,
    /// `run_directory`: the directory for the control and guard sockets. Default: `/run/pgfo/<cluster.name>`.
    pub run_directory: PathBuf,
    /// `listen`: the address on which this daemon listens, if it differs from the address that peers connect to, for example
    /// behind NAT or with published container ports. Default: the member's `address`.
    pub listen: Option<SocketAddr>,
    /// `tags`: the labels by which the health checks select this member. Default: none.
    pub tags: Tags,
}

/// `[log]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// `directory`: the directory that contains `events.db`. It must not be inside the data directory, which a rewind or a base
    /// backup overwrites. Default: `/var/lib/pgfo/<cluster.name>`.
    pub directory: PathBuf,
    /// `level`: the minimum severity written to the text log. Default: `info`.
    pub level: LogLevel,
    /// `format`: human-readable lines or JSON lines. Default: `terminal`.
    pub format: LogFormat,
    /// `age_max`: records older than this are removed once a checkpoint covers them. Default: 30 days. Minimum:
    /// [`LOG_AGE_MIN`].
    pub age_max: Nanos,
    /// `size_max`: the oldest records are removed to keep `events.db` below this size. The records themselves may use a quarter
    /// of it; the rest is for storage overhead. Default: 1 GB. Minimum: [`LOG_SIZE_MIN`].
    pub size_max: ByteCount,
    /// `incidents_max`: the maximum number of incident files, which are kept regardless of their age. Default: 100.
    pub incidents_max: u32,
    /// `incidents_size_max`: the maximum total size of the incident files. The newest file is always kept. Default: 256 MB.
    pub incidents_size_max: ByteCount,
}

/// `[postgres]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Postgres {
    /// `conninfo` (required): the connection string for the local PostgreSQL instance.
    pub conninfo: Conninfo,
    /// `data_directory` (required): the data directory of the local PostgreSQL instance.
    pub data_directory: PathBuf,
    /// `bin_directory` (required): the directory that contains `pg_ctl`, `pg_rewind` and `pg_basebackup`.
    pub bin_directory: PathBuf,
    /// `start_command`: starts PostgreSQL. Default: `pg_ctl start`.
    pub start_command: Option<CommandLine>,
    /// `stop_command`: stops PostgreSQL cleanly. Default: `pg_ctl stop -m fast`.
    pub stop_command: Option<CommandLine>,
    /// `reload_command`: makes PostgreSQL reload its configuration. Default: `pg_ctl reload`.
    pub reload_command: Option<CommandLine>,
}

/// `[failover]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// `mode`: `automatic` or `manual`. In manual mode, this member never runs for election on its own. Default: `automatic`.
    pub mode: FailoverMode,
    /// `priority`: breaks ties between standbys with the same WAL position; the higher value wins. A member with priority 0 is
    /// never promoted. Default: 100. Maximum: [`PRIORITY_MAX`](super::PRIORITY_MAX).
    pub priority: u32,
    /// `locations`: the preferred locations for the next primary, best first. Default: the location of the last primary.
    pub locations: Vec<String>,
    /// `lag_max`: a standby that lags further than this behind the primary's last known position cannot be elected. Default: no
    /// limit.
    pub lag_max: Option<ByteCount>,
    /// `promote_command`: runs instead of `pg_promote`. Default: none.
    pub promote_command: Option<CommandLine>,
    /// `follow_command`: runs instead of pointing `primary_conninfo` at the new primary. Default: none.
    pub follow_command: Option<CommandLine>,
    /// `validation_command`: runs before this member is promoted. If it fails, the promotion is vetoed. Default: none.
    pub validation_command: Option<CommandLine>,
    /// `promote_timeout`: after this time, the outcome of a promotion (including its command) is considered unknown. Default:
    /// 60 s.
    pub promote_timeout: Nanos,
    /// `follow_timeout`: after this time, the outcome of following the new primary is considered unknown. Default: 60 s.
    pub follow_timeout: Nanos,
    /// `validation_timeout`: after this time, the validation counts as a veto. The default and the maximum are half of
    /// `promote_timeout`, which covers both validation and promotion.
    pub validation_timeout: Nanos,
}

/// `[rejoin]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejoin {
    /// `mode`: the action that is allowed on data that diverged from the new primary. Default: `manual`, or `rewind` in
    /// quorum mode.
    pub mode: RejoinMode,
    /// `keep`: the part of the old data that is preserved. Default: `wal`.
    pub keep: Keep,
    /// `loss_max`: the maximum amount of committed WAL that an automatic rejoin discards. Default: 16 MB.
    pub loss_max: ByteCount,
    /// `loss_span_max`: the maximum time between the first and the last commit that an automatic rejoin discards. Default: 10
    /// s.
    pub loss_span_max: Nanos,
}

/// `[timing]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// `preset`: the values of the timing keys that the file does not set. Default: `default`.
    pub preset: Preset,
}

/// `[heartbeat]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// `interval`: the time between two probes, and between two lease requests. Default: 1 s.
    pub interval: Nanos,
    /// `timeout`: the timeout for one probe, including all of its steps. Default: 1 s.
    pub timeout: Nanos,
    /// `reconnect_interval`: how often the probe's persistent connection is reopened. A hung postmaster is not visible
    /// otherwise, because existing sessions keep working (D1). Default: 10 s.
    pub reconnect_interval: Nanos,
}

/// `[escalation]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Escalation {
    /// `attempts`: the number of heart massages before the primary is considered unreachable. Default: 3. Maximum:
    /// [`ATTEMPTS_MAX`](super::ATTEMPTS_MAX).
    pub attempts: u32,
    /// `interval`: the time between the starts of two attempts. Default: 300 ms.
    pub interval: Nanos,
    /// `timeout`: the timeout for one attempt, which opens a new connection. Default: 1 s.
    pub timeout: Nanos,
    /// `sign_of_life_max`: how long responses such as "too many clients" and "starting up" count as a sign of life when the
    /// primary's own daemon does not confirm that the instance is alive (D2). It also limits how long a primary may take to
    /// shut down, or spend in crash recovery without progress (I4). Default: 60 s.
    pub sign_of_life_max: Nanos,
    /// `not_serving_max`: how long a running primary may fail to commit, or end every session with an internal error, before
    /// another member takes over (I4). Default: 10 s.
    pub not_serving_max: Nanos,
    /// `recovery_max`: the maximum time for crash recovery on the primary while it makes progress (I4). Default: 5 min.
    pub recovery_max: Nanos,
    /// `proof_interval`: the time between two test commits that prove that the primary accepts writes. They are skipped while
    /// no client writes. Default: 30 s.
    pub proof_interval: Nanos,
}

impl Escalation {
    /// Returns the maximum time from the start of the first attempt to the deadline of the last one.
    pub const fn total(&self) -> Nanos {
        let gaps = self.attempts.saturating_sub(1) as u64;
        Nanos(self.interval.0.saturating_mul(gaps).saturating_add(self.timeout.0))
    }
}

/// `[election]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    /// `testimony_timeout`: how long a pre-vote waits for the voters' responses (E1). Default: 150 ms.
    pub testimony_timeout: Nanos,
    /// `rank_delay`: a candidate of rank n waits n times this delay (E5). Default: 200 ms.
    pub rank_delay: Nanos,
    /// `retry_interval`: the minimum time between two candidacies of one member. Default: 1 s.
    pub retry_interval: Nanos,
    /// `freeze_timeout`: how long to wait for the WAL receiver to exit (E2). Default: 2 s.
    pub freeze_timeout: Nanos,
}

/// `[lease]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// `duration`: the lease duration that the primary requests from the voters. The primary relies on only 98% of it (L1).
    /// Default: 4 s, or 5 s if other timing settings are customized.
    pub duration: Nanos,
}

impl Lease {
    /// Returns the time that the lease holder relies on: 98% of the duration, to allow for clock drift (L1).
    pub const fn counted(&self) -> Nanos {
        Nanos(self.duration.0 / 100 * 98)
    }
}

/// `[fencing]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fencing {
    /// `mode`: which process fences. Default: `guard`.
    pub mode: FencingMode,
    /// `reserve`: the time at the end of the lease that is reserved for fencing (L7). Default: 500 ms.
    pub reserve: Nanos,
}

/// `[tls]`: PEM files. If the section is present, all three are required.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// `ca`: the cluster's own certificate authority.
    pub ca: PathBuf,
    /// `certificate`: the certificate that identifies this member.
    pub certificate: PathBuf,
    /// `key`: the certificate's private key, readable by the daemon's user only.
    pub key: PathBuf,
}

/// Minimum `log.age_max`. The records of an incident are copied out of the log long before they reach this age.
pub const LOG_AGE_MIN: Nanos = Nanos(3600 * 1_000_000_000);

/// Minimum `log.size_max`. Below this size, the storage overhead leaves no room for records.
pub const LOG_SIZE_MIN: ByteCount = ByteCount(64 << 20);
