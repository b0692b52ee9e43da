//! The configuration for operating this member's PostgreSQL instance.

use pgfo_events::MemberId;
use pgfo_postgres::{ConnInfo, Connector, PgCtl};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The settings for operating this member's PostgreSQL instance.
#[derive(Clone)]
pub struct ControllerConfig {
    pub me: MemberId,
    /// This member's name, used as `application_name`.
    pub name: String,
    /// The names of all members, including removed ones, in the order of their numbers.
    pub names: Arc<[String]>,
    pub data_dir: PathBuf,
    pub bin_dir: PathBuf,
    /// The directory in which the guard keeps its deadline.
    pub run_dir: PathBuf,
    /// The event log's directory, used for files that must not be lost.
    pub log_dir: PathBuf,
    pub local: Connector,
    /// Each member's name, and the conninfo with which standbys connect to it.
    pub upstreams: BTreeMap<MemberId, (String, ConnInfo)>,
    /// The names that `pgfo join` gave to the replication slots of members that have been removed.
    pub slots_of_removed: Vec<String>,
    /// All other members, witnesses included.
    pub others: Vec<MemberId>,
    /// The names of the members in passive locations.
    pub passive: Vec<String>,
    pub witnesses: Vec<String>,
    /// How PostgreSQL is restarted.
    pub starter: Starter,
    /// Replaces `pg_promote`.
    pub promote_command: Option<String>,
    /// Replaces setting `primary_conninfo`.
    pub follow_command: Option<String>,
    pub validation_command: Option<String>,
    pub promote_timeout: Duration,
    pub follow_timeout: Duration,
    pub validation_timeout: Duration,
    pub freeze_timeout: Duration,
    /// Whether fencing by a guard is enabled.
    pub guarded: bool,
}

/// How the local PostgreSQL is started.
#[derive(Clone)]
pub struct Starter {
    pub control: PgCtl,
    /// Whether the operator configured the start command.
    pub configured: bool,
    /// The directory with the locks that keep a start and a rejoin apart.
    pub state_dir: PathBuf,
    /// Decides how PostgreSQL may start, and seals it unless a lease is valid (L9). This call blocks.
    pub decide: Arc<dyn Fn() -> Result<String, String> + Send + Sync>,
}
