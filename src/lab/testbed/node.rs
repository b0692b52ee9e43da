//! Starts, stops and queries the PostgreSQL instance of one node. The node's daemon is in `daemon.rs`, and faults are in
//! `faults.rs`. This module evaluates nothing.

use super::error::{DemoError, Result};
use super::host::Host;
use super::networks::NetworkLocation;
use super::processes::{self, NODE_MARK, Process};
use super::program::{Pgfo, RunningDaemon};
use super::sandbox::{Sandbox, run_to_end, tail};
use super::session::{Rows, Session};
use super::template::ROLE;
use super::wait::{Deadline, poll};
use pgfo_events::Timeline;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A start includes crash recovery.
const START_WITHIN_SECS: u64 = 240;
/// The maximum time from `pg_ctl`'s return until the postmaster's lock file appears, on a loaded machine.
const STARTED_OR_FAILED_AFTER: Duration = Duration::from_secs(10);
/// A new loopback connection takes milliseconds, but a frozen node never responds.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The harness's own queries are small.
pub(super) const QUERY_WITHIN: Duration = Duration::from_secs(20);

/// PostgreSQL's shutdown mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// Ends sessions, writes a shutdown checkpoint and waits for the standbys.
    Fast,
    /// Exits immediately, as in a crash.
    Immediate,
}

/// The connection parameters of a PostgreSQL instance. The debug output omits the password.
#[derive(Clone)]
pub(crate) struct Access {
    pub(super) address: String,
    /// The directory of PostgreSQL's Unix socket, if the socket is the only way to reach the instance from this process.
    pub(super) socket: Option<PathBuf>,
    pub(super) port: u16,
    pub(super) password: Option<String>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access").field("port", &self.port).finish_non_exhaustive()
    }
}

impl Access {
    /// Returns the connection string of `user`, with the password if there is one.
    pub(crate) fn conninfo(&self, user: &str) -> String {
        self.conninfo_at(&self.address, user)
    }

    fn conninfo_at(&self, host: &str, user: &str) -> String {
        let password = self.password.as_ref().map_or_else(String::new, |p| format!(" password={p}"));
        format!("host={host} port={} user={user} dbname=postgres{password}", self.port)
    }

    /// Returns the harness's own connection string. It connects as the superuser, regardless of the privileges of the role
    /// `pgfo`.
    pub(crate) fn superuser(&self, application: &str) -> String {
        format!("{} application_name={application}", self.local("postgres"))
    }

    /// Returns the connection string of `user` for a client on the instance's host.
    pub(super) fn local(&self, user: &str) -> String {
        let socket = self.socket.as_ref().map(|dir| dir.display().to_string());
        self.conninfo_at(socket.as_deref().unwrap_or(&self.address), user)
    }
}

/// The PostgreSQL instance of a data member.
#[derive(Debug)]
pub(crate) struct Postgres {
    pub(super) data: PathBuf,
    pub(super) log: PathBuf,
    pub(super) access: Access,
}

/// One member of the cluster: a PostgreSQL instance and its daemon, or only a daemon for a witness.
#[derive(Debug)]
pub struct Node {
    name: String,
    dir: PathBuf,
    pub(super) place: NetworkLocation,
    pub(super) host: Option<Host>,
    postgres: Option<Postgres>,
    daemon_port: u16,
    pub(super) http_port: u16,
    pub(super) pgfo: Option<Pgfo>,
    pub(super) daemon: Mutex<Option<RunningDaemon>>,
    pub(super) sandbox: Arc<Sandbox>,
}

impl Node {
    pub(super) fn new(
        name: String,
        dir: PathBuf,
        place: NetworkLocation,
        postgres: Option<Postgres>,
        [daemon_port, http_port]: [u16; 2],
        sandbox: Arc<Sandbox>,
        pgfo: Option<Pgfo>,
    ) -> Self {
        let (host, daemon) = (None, Mutex::new(None));
        Self { name, dir, place, host, postgres, daemon_port, http_port, pgfo, daemon, sandbox }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns true if the node has no PostgreSQL instance.
    pub fn is_witness(&self) -> bool {
        self.postgres.is_none()
    }

    /// Returns the directory that holds all files of this node.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the daemon's configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join("pgfo.toml")
    }

    /// Returns the daemon's port on loopback.
    pub fn daemon_port(&self) -> u16 {
        self.daemon_port
    }

    /// Returns PostgreSQL's data directory.
    pub fn data_directory(&self) -> Result<&Path> {
        Ok(&self.require_postgres()?.data)
    }

    /// Returns PostgreSQL's port on loopback.
    pub fn postgres_port(&self) -> Result<u16> {
        Ok(self.require_postgres()?.access.port)
    }

    /// Returns the connection string of the role `pgfo`. It may contain a password.
    pub fn conninfo(&self) -> Result<String> {
        Ok(self.require_postgres()?.access.conninfo(ROLE))
    }

    pub(super) fn postgres(&self) -> Option<&Postgres> {
        self.postgres.as_ref()
    }

    pub(super) fn require_postgres(&self) -> Result<&Postgres> {
        let witness =
            || DemoError::State(format!("{} is a witness and has no PostgreSQL instance", self.name));
        self.postgres.as_ref().ok_or_else(witness)
    }

    /// Starts PostgreSQL, detached, and returns when it accepts connections.
    ///
    /// # Errors
    /// Returns an error if PostgreSQL does not start in time. The error quotes its log.
    pub fn start_postgres(&self) -> Result<()> {
        self.launch_postgres()?;
        let deadline = Deadline::secs(START_WITHIN_SECS);
        // The lock file takes a moment to appear. After that time, a missing postmaster means that the start failed.
        let settled = Deadline::after(STARTED_OR_FAILED_AFTER);
        let started = poll(deadline, || match self.session() {
            Ok(_session) => Ok(Ok(())),
            Err(error) if settled.has_passed() && !self.is_postgres_running() => Ok(Err(error.to_string())),
            Err(error) => Err(error.to_string()),
        });
        started.and_then(|ended| ended).map_err(|seen| {
            DemoError::timed_out(format!("{} to start", self.name), deadline, seen, self.postgres_log_tail())
        })
    }

    /// Starts PostgreSQL, detached, and does not wait for it.
    pub fn launch_postgres(&self) -> Result<()> {
        self.await_leftovers(&self.require_postgres()?.data);
        self.launch_after_shutdown()
    }

    /// Like [`Self::launch_postgres`], for an instance that has left no processes behind.
    pub(super) fn launch_after_shutdown(&self) -> Result<()> {
        let postgres = self.require_postgres()?;
        self.run("pg_ctl", |command| {
            command.args(["start", "--no-wait", "--silent", "--pgdata"]).arg(&postgres.data);
            command.arg("--log").arg(&postgres.log);
            self.set_environment(command);
            // A pipe to this process would stay open as long as PostgreSQL runs.
            command.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
        })
    }

    /// Gives a command the environment of this node's services.
    pub(super) fn set_environment(&self, command: &mut Command) {
        let (dir, variables) =
            (self.dir.to_string_lossy(), self.pgfo.iter().flat_map(|pgfo| &pgfo.environment));
        command
            .env(NODE_MARK, &self.dir)
            .envs(variables.map(|(name, value)| (name, value.replace("{dir}", &dir))));
    }

    /// Returns the path by which this process reaches a path of the node's host.
    pub fn reach(&self, path: &Path) -> Result<PathBuf> {
        self.host.as_ref().map_or_else(|| Ok(path.to_path_buf()), |host| host.reach(path))
    }

    /// Returns a command that runs `program` as the cluster's user, on this node's host and in its network.
    pub(super) fn command(&self, program: &Path) -> Result<Command> {
        let host = self.host.as_ref().map(Host::nsenter_options).transpose()?.unwrap_or_default();
        Ok(self.sandbox.command_on(host, self.place.namespace.as_deref(), program))
    }

    /// Runs one of PostgreSQL's programs on this node to completion.
    pub(super) fn run(&self, program: &str, adjust: impl FnOnce(&mut Command)) -> Result<()> {
        let path = self.sandbox.postgres().program(program);
        let mut command = self.command(&path)?;
        adjust(&mut command);
        run_to_end(program, &path, &mut command).map(drop)
    }

    /// Returns the process that the lock file of the data directory names.
    fn lock_holder(&self, data: &Path) -> Option<Process> {
        let data = self.reach(data).ok()?;
        let file = pgfo_system::limited::read_to_string(data.join("postmaster.pid")).ok()?;
        Process::read(file.lines().next()?.trim().parse().ok()?)
    }

    /// Waits until the processes of a killed instance are gone. PostgreSQL refuses to start while any remain, even a zombie
    /// postmaster. They normally disappear within moments; otherwise the start reports the error.
    fn await_leftovers(&self, data: &Path) {
        let _reported_by_the_start = poll(Deadline::after(STARTED_OR_FAILED_AFTER), || {
            let dead = self.lock_holder(data).is_some_and(|process| process.is_dead());
            let orphans = processes::below(data).iter().filter(|process| process.runs_in(data)).count();
            match dead || orphans > 0 && !self.is_postgres_running() {
                true => Err(format!("{orphans} orphans")),
                false => Ok(()),
            }
        });
    }

    /// Stops PostgreSQL and returns when it is gone.
    pub fn stop_postgres(&self, mode: StopMode) -> Result<()> {
        let postgres = self.require_postgres()?;
        let mode = match mode {
            StopMode::Fast => "fast",
            StopMode::Immediate => "immediate",
        };
        let stopped = self.sandbox.run(None, "pg_ctl", |command| {
            command.args(["stop", "--silent", "--wait", "--mode", mode, "--pgdata"]).arg(&postgres.data);
        });
        stopped.map(drop)
    }

    /// Stops PostgreSQL with a fast shutdown, and starts it again.
    pub fn restart_postgres(&self) -> Result<()> {
        self.stop_postgres(StopMode::Fast)?;
        self.start_postgres()
    }

    /// Returns the postmaster process, or `None` if it is gone.
    pub(super) fn postmaster(&self) -> Option<Process> {
        let postgres = self.postgres.as_ref()?;
        let process = self.lock_holder(&postgres.data)?;
        // The file outlives a killed postmaster, and another process may have reused the PID.
        (process.runs_in(&postgres.data) && !process.is_dead()).then_some(process)
    }

    /// Returns true while a postmaster runs, frozen or not.
    pub fn is_postgres_running(&self) -> bool {
        self.postmaster().is_some()
    }

    /// Makes this node a standby of `primary` with a base backup, and starts it.
    pub fn base_backup_from(&self, primary: &Self) -> Result<()> {
        self.base_backup_with(primary, &[])
    }

    /// Like [`Self::base_backup_from`], with more options for `pg_basebackup`.
    pub(super) fn base_backup_with(&self, primary: &Self, options: &[String]) -> Result<()> {
        let postgres = self.require_postgres()?;
        let source = &primary.require_postgres()?.access;
        let conninfo = format!(
            "host={} port={} user={ROLE} application_name={}",
            source.address, source.port, self.name
        );
        self.run("pg_basebackup", |command| {
            command.arg("--pgdata").arg(&postgres.data).arg("--dbname").arg(conninfo).args(options);
            command.args(["--write-recovery-conf", "--wal-method=stream", "--checkpoint=fast", "--no-sync"]);
            if let Some(password) = &source.password {
                command.env("PGPASSWORD", password);
            }
        })?;
        self.host.as_ref().map(Host::flush).transpose()?;
        self.start_postgres()
    }

    /// Makes this stopped or killed node a standby of `primary` with `pg_rewind`, and starts it.
    pub fn rewind_from(&self, primary: &Self) -> Result<()> {
        let (data, source) = (self.data_directory()?, primary.conninfo()?);
        self.await_leftovers(data);
        self.run("pg_rewind", |command| {
            command.arg("--target-pgdata").arg(data).args([
                "--source-server",
                &source,
                "--write-recovery-conf",
            ]);
        })?;
        self.start_postgres()
    }

    /// Opens a connection as superuser.
    pub fn session(&self) -> Result<Session> {
        self.session_in("postgres")
    }

    /// Opens a connection to this database as superuser.
    pub fn session_in(&self, database: &str) -> Result<Session> {
        let conninfo = self.require_postgres()?.access.superuser("pgfo_harness");
        let database = database.replace('\\', r"\\").replace('\'', r"\'");
        Session::open(&self.name, &format!("{conninfo} dbname='{database}'"), CONNECT_WITHIN)
    }

    /// Opens a connection as `user`.
    pub fn session_as(&self, user: &str) -> Result<Session> {
        Session::open(&self.name, &self.require_postgres()?.access.local(user), CONNECT_WITHIN)
    }

    /// Runs `sql` over a new connection as the superuser.
    ///
    /// # Errors
    /// Returns an error if the statement is refused or times out. After a timeout, the outcome is unknown.
    pub fn query(&self, sql: &str) -> Result<Rows> {
        self.session()?.query(sql, QUERY_WITHIN)
    }

    /// Runs `sql` and returns the first column of the first row as text, or an empty string if there is none.
    pub fn query_one(&self, sql: &str) -> Result<String> {
        let rows = self.query(sql)?;
        Ok(rows.into_iter().next().and_then(|row| row.into_iter().next()).flatten().unwrap_or_default())
    }

    /// Returns true if PostgreSQL is in recovery, that is, not a primary.
    pub fn is_in_recovery(&self) -> Result<bool> {
        Ok(self.query_one("SELECT pg_is_in_recovery()")? == "t")
    }

    /// Returns the timeline that a primary writes, or that a standby receives or last replayed.
    pub fn timeline(&self) -> Result<Timeline> {
        let text = self.query_one(
            "SELECT CASE WHEN pg_is_in_recovery() THEN coalesce( \
               (SELECT received_tli FROM pg_stat_wal_receiver), \
               (SELECT min_recovery_end_timeline FROM pg_control_recovery())) \
             ELSE ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int END",
        )?;
        let parsed = text.parse().map(Timeline);
        parsed.map_err(|_| DemoError::State(format!("{}: invalid timeline ID {text:?}", self.name)))
    }

    /// Returns the last lines of PostgreSQL's log.
    pub fn postgres_log_tail(&self) -> String {
        let log = self.postgres.as_ref().and_then(|p| pgfo_system::limited::read_to_string(&p.log).ok());
        tail(&log.unwrap_or_default()).to_owned()
    }
}
