//! The member on which a step runs: its configuration, its record and its daemon.

use crate::client::call::call;
use crate::client::{load_file, runtime, status};
use anyhow::{Context as _, ensure};
use pgfo_api::status::StatusReport;
use pgfo_api::upgrade::{InspectUpgrade, Phase, Places, Record, RestartForUpgrade};
use pgfo_config::{Config, FencingMode, Postgres};
use pgfo_host::upgrade;
use pgfo_postgres::guard::GuardClient;
use pgfo_postgres::{ConnInfo, Connector, Environment};
use pgfo_set_up::transfer::Server;
use pgfo_system::os::write_whole;
use pgfo_system::program::{Limit, Run as _};
use pgfo_system::wait::Wait;
use rustix::process::{Pid, Signal, kill_process};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

const REPLY_WITHIN: Duration = Duration::from_secs(2);
const RESTARTED_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many lines of a program's output an error has.
const LINES_MAX: usize = 15;

pub(super) struct Member {
    pub(super) config_file: PathBuf,
    pub(super) config: Config,
    pub(super) postgres: Postgres,
}

impl Member {
    pub(super) fn new(config_file: &Path) -> anyhow::Result<Self> {
        let config = load_file(config_file)?;
        let postgres = config.postgres.clone().context("this member is a witness")?;
        Ok(Self { config_file: config_file.to_owned(), config, postgres })
    }

    pub(super) fn work_directory(&self) -> PathBuf {
        upgrade::work_directory(&self.config.log.directory)
    }

    /// Stores the record with this phase.
    pub(super) fn enter(&self, record: &mut Record, phase: Phase) -> anyhow::Result<()> {
        if record.history.last().is_none_or(|(last, _)| *last != phase) {
            record.history.push((phase, humantime::format_rfc3339_seconds(SystemTime::now()).to_string()));
        }
        record.phase = phase;
        upgrade::write(&upgrade::record_file(&self.config.log.directory), record, 0o600)
    }

    pub(super) fn conninfo(&self) -> anyhow::Result<ConnInfo> {
        Ok(ConnInfo::parse(self.postgres.conninfo.expose(), &Environment::of_process())?)
    }

    /// Logs in to the local instance as the daemon does, in its database or in the given one.
    pub(super) fn connect(&self, database: Option<&str>) -> anyhow::Result<Server> {
        let conninfo = self.conninfo()?;
        let connector = Connector::new(database.map_or(conninfo.clone(), |name| conninfo.in_database(name)))?;
        Server::open(&connector).context("could not log in to its PostgreSQL")
    }

    /// Returns a command for a client program that logs in as the daemon does. It has no timeout.
    pub(super) fn client(&self, program: &str, database_option: &str) -> anyhow::Result<Command> {
        let (conninfo, password) = ConnInfo::password_apart(self.postgres.conninfo.expose());
        let mut command = Command::new(self.postgres.bin_directory.join(program));
        command
            .args(["--no-password", database_option, &conninfo])
            .envs(password.map(|it| ("PGPASSWORD", it)));
        command
            .env("PGOPTIONS", format!("{} -c synchronous_commit=local", pgfo_postgres::NO_TIMEOUT_OPTIONS));
        Ok(command)
    }

    /// Returns a command that runs a script of `psql` in a database. It goes on after an error.
    pub(super) fn script(&self, database: &str, script: &str) -> anyhow::Result<Command> {
        let file = self.work_directory().join("script.sql");
        write_whole(&file, format!("\\connect -reuse-previous=on :database\n{script}\n").as_bytes(), 0o600)?;
        let quoted = database.replace('\\', "\\\\").replace('\'', "\\'");
        let mut psql = self.client("psql", "--dbname")?;
        psql.args(["-XAtq", "--set", &format!("database=dbname='{quoted}'"), "--file"]).arg(file);
        Ok(psql)
    }

    pub(super) fn databases(&self) -> anyhow::Result<Vec<String>> {
        self.connect(None)?
            .column("SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
    }

    /// Drops the state of an interrupted copy before the member changes to another version. That copy was for the other directory.
    pub(super) fn abandon_copy_unless_in(&self, places: &Places) -> anyhow::Result<()> {
        if self.postgres.data_directory == places.data { Ok(()) } else { self.abandon_copy() }
    }

    pub(super) fn abandon_copy(&self) -> anyhow::Result<()> {
        pgfo_set_up::files::remove(&pgfo_postgres::rejoin::noted_in(&self.config.log.directory))
    }

    pub(super) fn name(&self) -> &str {
        &self.config.node.name
    }

    pub(super) fn status(&self) -> anyhow::Result<StatusReport> {
        status(&self.config).map_err(|it| anyhow::anyhow!(it.why))
    }

    pub(super) fn pgfo(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command =
            Command::new(std::env::current_exe().context("could not determine the path of this program")?);
        output(command.args(arguments).arg("--config").arg(&self.config_file)).map(drop)
    }

    /// Makes the guard and the daemon read the configuration again, and waits until the daemon uses `data_dir`.
    pub(super) fn restart_services(&self, data_dir: &Path) -> anyhow::Result<()> {
        let (config, me) = (&self.config, &self.config.node.name);
        let is_current = || matches!(call(config, me, &InspectUpgrade {}, REPLY_WITHIN), Ok(Ok(it)) if it.data_directory == data_dir);
        if is_current() {
            return Ok(());
        }
        if config.fencing.mode == FencingMode::Guard {
            let guard = runtime()?.block_on(async {
                GuardClient::connect(&config.node.run_directory).await.map(|it| it.0.pid())
            });
            let guard = guard
                .context("could not reach its guard")?
                .and_then(Pid::from_raw)
                .context("its guard is not visible")?;
            kill_process(guard, Signal::HUP).context("could not reload its guard")?;
        }
        // The daemon may stop before it has replied.
        let _seen_below = call(config, me, &RestartForUpgrade {}, REPLY_WITHIN);
        await_that("its daemon to restart", RESTARTED_WITHIN, || Ok(is_current()))
    }
}

/// Waits until a condition holds.
pub(super) fn await_that(
    what: &str,
    within: Duration,
    mut holds: impl FnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let mut wait = Wait::within(within, POLL_INTERVAL);
    while !holds()? {
        wait.pause().with_context(|| format!("timed out waiting for {what}"))?;
    }
    Ok(())
}

/// Runs a program, and returns its standard output. An error has the end of all its output.
pub(super) fn output(command: &mut Command) -> anyhow::Result<String> {
    output_with_input(command, Stdio::null())
}

/// Returns whether a program has succeeded. It is an error if the program could not be run to its end.
pub(super) fn has_succeeded(output: anyhow::Result<String>) -> anyhow::Result<bool> {
    match output {
        Err(why) if why.is::<std::io::Error>() => Err(why),
        ended => Ok(ended.is_ok()),
    }
}

pub(super) fn output_with_input(command: &mut Command, input: Stdio) -> anyhow::Result<String> {
    let name = Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
    let output = command
        .env("LC_MESSAGES", "C")
        .run_with_input(input, Limit::DATABASE)
        .with_context(|| format!("could not run {name}"))?;
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let lines: Vec<&str> = out
        .lines()
        .chain(err.lines())
        .filter(|line| !line.trim().is_empty() && !line.ends_with(" ok"))
        .collect();
    ensure!(
        output.status.success(),
        "{name} failed:\n{}",
        lines[lines.len().saturating_sub(LINES_MAX)..].join("\n")
    );
    Ok(out)
}
