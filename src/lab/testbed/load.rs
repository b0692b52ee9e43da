//! Puts a load on a primary before a measurement: dirty buffers, idle sessions and pgbench.

use super::cluster::Cluster;
use super::error::Result;
use super::node::{Node, QUERY_WITHIN};
use super::service::Service;
use super::session::IdleSessions;
use super::wait::Deadline;
use std::time::Duration;

/// The time to fill the table grows with its size.
const FILLED_WITHIN: Duration = Duration::from_secs(3600);
const PGBENCH_CLIENTS: u16 = 10;
const PAGES_PER_MB: u64 = 128;

/// The load on a primary. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Load {
    /// The size of a table whose buffers are all dirty.
    pub dirty_mb: u32,
    /// The number of open sessions, including those of pgbench.
    pub sessions: u16,
    /// The transactions per second of pgbench.
    pub rate: u32,
}

/// The clients of a load. They do not reconnect, and dropping this value ends them.
pub struct Running {
    _idle: IdleSessions,
    _pgbench: Option<Service>,
}

impl Load {
    pub fn is_none(self) -> bool {
        self == Self::default()
    }

    /// Returns PostgreSQL's settings for this load and `clients` more connections. The buffers stay dirty until a checkpoint is
    /// requested, and the members keep as much WAL as after `pgfo init`, or enough for a rewind by hand after crash recovery.
    pub fn settings(self, clients: u16) -> String {
        let connections = format!("max_connections = {}", 60 + u32::from(clients) + u32::from(self.sessions));
        if self.is_none() {
            return connections;
        }
        format!(
            "{connections}\nshared_buffers = {}MB\nbgwriter_lru_maxpages = 0\ncheckpoint_timeout = 1h\n\
             max_wal_size = {}MB\nwal_keep_size = {}MB",
            self.dirty_mb + 150,
            self.dirty_mb + 4096,
            (2 * self.dirty_mb).max(1024),
        )
    }

    /// Applies the load to a cluster with [`Self::settings`]. Returns when all of it is in effect and the standbys have caught up.
    pub fn start(self, cluster: &Cluster, primary: &Node) -> Result<Running> {
        let conninfo = primary.require_postgres()?.access.superuser("pgfo_load");
        if self.rate > 0 {
            primary.run("pgbench", |command| _ = command.args(["--initialize", "--quiet", &conninfo]))?;
        }
        if self.dirty_mb > 0 {
            // Each row gets its own page, so a page costs little WAL. Unlike CREATE TABLE AS, INSERT uses no ring of buffers.
            let fill = format!(
                "DROP TABLE IF EXISTS pages; \
                 CREATE TABLE pages (pad text) WITH (fillfactor = 10, autovacuum_enabled = off); \
                 INSERT INTO pages SELECT repeat('x', 420) FROM generate_series(1, {})",
                u64::from(self.dirty_mb) * PAGES_PER_MB
            );
            primary.session()?.query(&fill, FILLED_WITHIN)?;
        }
        if !self.is_none() {
            await_replay(cluster, primary)?;
        }
        let busy = if self.rate > 0 { PGBENCH_CLIENTS } else { 0 };
        let idle =
            IdleSessions::open(primary.name(), &conninfo, self.sessions.saturating_sub(busy), QUERY_WITHIN)?;
        let pgbench = (self.rate > 0).then(|| self.start_pgbench(cluster, primary, &conninfo)).transpose()?;
        Ok(Running { _idle: idle, _pgbench: pgbench })
    }

    fn start_pgbench(self, cluster: &Cluster, primary: &Node, conninfo: &str) -> Result<Service> {
        let mut command = primary.command(&cluster.sandbox().postgres().program("pgbench"))?;
        command.args(["--no-vacuum", "--time=86400", &format!("--client={PGBENCH_CLIENTS}")]);
        command.args([&format!("--rate={}", self.rate), conninfo]);
        let pgbench = Service::start(&mut command, &cluster.sandbox().directory("pgbench")?)?;
        let commits = || is_true(primary, "SELECT EXISTS (SELECT FROM pgbench_history)");
        pgbench.wait_until("pgbench to commit", Deadline::secs(60), commits)?;
        Ok(pgbench)
    }
}

impl std::fmt::Display for Load {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { dirty_mb, sessions, rate } = self;
        write!(f, "{dirty_mb} MB of dirty buffers, {sessions} sessions, {rate} transactions per second")
    }
}

fn await_replay(cluster: &Cluster, primary: &Node) -> Result<()> {
    let written = primary.query_one("SELECT pg_current_wal_flush_lsn()")?;
    let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{written}'");
    cluster.wait_until("the standbys to replay the load", Deadline::after(FILLED_WITHIN), || {
        let mut standbys = cluster.data_nodes().filter(|node| node.name() != primary.name());
        standbys.try_for_each(|standby| is_true(standby, &replayed))
    })
}

fn is_true(node: &Node, sql: &str) -> Result<(), String> {
    match node.query_one(sql).map_err(|error| error.to_string())?.as_str() {
        "t" => Ok(()),
        answer => Err(format!("{} answers {answer:?} to {sql}", node.name())),
    }
}
