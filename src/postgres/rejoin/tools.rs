//! Runs PostgreSQL's programs and queries servers from blocking code.

use super::error::RejoinError;
use crate::command::run_watched;
use crate::stall::{Stall, group_work};
use crate::{CommandEnd, CommandReport, Connector, Link, LinkError, NO_TIMEOUT_OPTIONS, Relay, shell_quote};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::Instant;

/// How long a program may make no progress.
pub(super) const STALL_MAX: Duration = Duration::from_nanos(pgfo_events::rejoin::STUCK_AFTER.0);
/// The limit for a program whose progress shows in the work of its processes.
pub(super) const STALL: Stall<'static> = Stall { max: STALL_MAX, work: &group_work };
/// Timeout for one connection attempt or query.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(60);
/// Timeout for a query that examines every file, and shows no progress. It allows a million files 3 ms each.
pub(super) const FILES_MAX: Duration = Duration::from_secs(3_000);
/// Whether so few ordinary connections are left that clients may take them before a program has started.
const NEARLY_FULL: &str = "SELECT count(*) + 5 + current_setting('superuser_reserved_connections')::int \
 + coalesce(current_setting('reserved_connections', true)::int, 0) > current_setting('max_connections')::int \
 FROM pg_stat_activity WHERE backend_type = 'client backend'";

/// The programs of one PostgreSQL installation.
#[derive(Debug)]
pub(super) struct Tools {
    runtime: Runtime,
    bin_dir: PathBuf,
}

impl Tools {
    pub(super) fn new(bin_dir: &Path) -> Result<Self, RejoinError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|e| RejoinError::Failed(format!("could not start the async runtime: {e}")))?;
        Ok(Self { runtime, bin_dir: bin_dir.to_path_buf() })
    }

    pub(super) fn bin_dir(&self) -> &Path {
        &self.bin_dir
    }

    pub(super) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Runs a program to completion, with untranslated messages and without the server's timeouts.
    pub(super) fn run(
        &self,
        stall: Stall<'_>,
        program: &str,
        arguments: &[&str],
        env: &[(&str, &str)],
        output: &mut dyn FnMut(&[u8]),
        said: &mut dyn FnMut(&[u8]),
    ) -> CommandReport {
        self.wait(self.running(stall, program, arguments, env, output, said))
    }

    /// Like [`Self::run`]. The program is killed if the future is dropped.
    pub(super) async fn running(
        &self,
        stall: Stall<'_>,
        program: &str,
        arguments: &[&str],
        env: &[(&str, &str)],
        output: &mut dyn FnMut(&[u8]),
        said: &mut dyn FnMut(&[u8]),
    ) -> CommandReport {
        let mut line = format!("exec {}", shell_quote(&self.bin_dir.join(program).display().to_string()));
        for argument in arguments {
            line.push(' ');
            line.push_str(&shell_quote(argument));
        }
        // The planner overestimates pg_rewind's queries, and compiling them takes the primary longer than running them.
        // pg_rewind switches off `transaction_timeout` itself, and pg_basebackup begins no transaction.
        let options =
            format!("-c jit=off {} {NO_TIMEOUT_OPTIONS}", std::env::var("PGOPTIONS").unwrap_or_default());
        let env: Vec<_> = env.iter().copied().chain([("LC_ALL", "C"), ("PGOPTIONS", &options)]).collect();
        run_watched(&line, &env, stall, output, said).await
    }

    /// Runs a shell command to completion.
    pub(super) fn shell(&self, line: &str, stall: Stall<'_>) -> CommandReport {
        self.wait(run_watched(line, &[], stall, &mut |_| {}, &mut |_| {}))
    }

    /// Runs a program that only prints information, and returns its output.
    pub(super) fn text(&self, program: &str, arguments: &[&str]) -> Result<String, RejoinError> {
        let mut text = Vec::new();
        let report =
            self.run(STALL, program, arguments, &[], &mut |bytes| text.extend_from_slice(bytes), &mut |_| {});
        succeeded(program, &report)?;
        Ok(pgfo_system::raw_text::decode(&text))
    }

    /// Connects to a server.
    pub(super) fn open(&self, connector: &Connector) -> Result<Link, String> {
        let opened = self.wait(async { connector.open_needed(None, Instant::now() + ANSWER_MAX).await });
        opened.map_err(|e| e.to_string())
    }

    /// Returns a connection string for one run of a program, if the server may have no ordinary connection left for it.
    pub(super) fn relay_if_full(&self, connector: &Connector) -> Option<(String, Relay)> {
        // If any step fails, the program connects by itself, and reports what it finds.
        let link = self.open(connector).ok()?;
        let is_full = link.is_relayed() || self.rows(&link, NEARLY_FULL).ok()? == [[Some("t".to_owned())]];
        drop(link);
        is_full.then(|| self.wait(connector.relay_for_program(Instant::now() + ANSWER_MAX)).ok()).flatten()
    }

    /// Runs statements, and returns their rows as text.
    pub(super) fn rows(&self, link: &Link, sql: &str) -> Result<Vec<Vec<Option<String>>>, String> {
        self.query(link, sql).map_err(|e| e.to_string())
    }

    /// Like [`Self::rows`], for a caller that distinguishes errors.
    pub(super) fn query(&self, link: &Link, sql: &str) -> Result<Vec<Vec<Option<String>>>, LinkError> {
        self.wait(async { link.rows(sql, Instant::now() + ANSWER_MAX).await })
    }

    /// Tries a replication connection with libpq, which PostgreSQL and its programs use.
    pub(super) fn identify_system(&self, conninfo: &str, password: Option<&str>) -> CommandReport {
        let conninfo = format!("{conninfo} connect_timeout=10 dbname=replication replication=true");
        let env = password.map(|password| ("PGPASSWORD", password));
        let arguments = ["-X", "-w", "-d", conninfo.as_str(), "-c", "IDENTIFY_SYSTEM"];
        self.run(
            Stall { max: ANSWER_MAX, work: &group_work },
            "psql",
            &arguments,
            env.as_slice(),
            &mut |_| {},
            &mut |_| {},
        )
    }
}

/// Returns an error with the program's own message if the program failed.
pub(super) fn succeeded(program: &str, report: &CommandReport) -> Result<(), RejoinError> {
    let how = report.end;
    if how == CommandEnd::Exited(0) {
        return Ok(());
    }
    if how == CommandEnd::TimedOut {
        return Err(RejoinError::Unreachable(format!("{program} was stopped, because it made no progress")));
    }
    let said = last_words(&report.output_tail);
    Err(RejoinError::Failed(format!("{program} {how}{}{said}", if said.is_empty() { "" } else { ": " })))
}

/// Returns the error lines in a program's output, or the last line if there are none.
pub(super) fn last_words(output: &str) -> String {
    let lines: Vec<&str> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let is_error =
        |line: &&&str| ["error:", "fatal:", "FATAL:", "detail:"].iter().any(|word| line.contains(word));
    let errors: Vec<&str> = lines.iter().filter(is_error).copied().collect();
    if errors.is_empty() { lines.last().copied().unwrap_or_default().to_owned() } else { errors.join("; ") }
}
