//! Starts, stops and reloads the local PostgreSQL with commands: `pg_ctl`, or commands that the operator configured (such as
//! systemctl). This module must never infer PostgreSQL's state from an exit code. A probe determines the state.

use super::shutdown::{Shutdown, ShutdownLimits};
use crate::command::{CommandEnd, CommandReport, run_command};
use crate::format::expand::{ExpandError, expand};
use crate::processes::process::Postmaster;
use crate::session::since;
use crate::start::options::{NoConfigFile, StartOptions};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The limit on a stop command while the progress of its shutdown cannot be seen.
const UNWATCHED_MAX: Duration = Duration::from_secs(300);

/// The command templates. `%b` is the directory of PostgreSQL's programs, `%d` the data directory and `%m` the stop mode. `%t`
/// is the number of whole seconds until the deadline, at least one. `%o` is the start options ([`StartOptions`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PgCtlCommands {
    pub start: String,
    pub stop: String,
    /// Reloads the configuration.
    pub reload: String,
}

/// The file in the data directory that receives PostgreSQL's startup output when the default command is used.
pub const START_LOG: &str = "pgfo-start.log";

/// Set to 1 in the environment of a start command. A postmaster that has it was started after the decision of `pgfo guard` (L11).
pub const STARTED_BY_PGFO: &str = "PGFO_STARTED";

/// The time that a stop command gets beyond the limits of the shutdown itself.
const COMMAND_MAX: Duration = Duration::from_secs(120);

impl Default for PgCtlCommands {
    fn default() -> Self {
        Self {
            // The startup output needs its own file, because the pipe to this process closes when the command ends.
            start: format!("%b/pg_ctl start -D %d -w -t %t -s -l %d/{START_LOG} -o %o"),
            stop: "%b/pg_ctl stop -D %d -w -t %t -s -m %m".to_owned(),
            reload: "%b/pg_ctl reload -D %d -s".to_owned(),
        }
    }
}

/// Returns the variable with which only the postmaster inherits this process's protection from the out-of-memory killer.
fn oom_adjustment() -> Option<(&'static str, &'static str)> {
    const FILE: &str = "/proc/self/oom_score_adj";
    let is_protected = pgfo_system::limited::read_to_string(FILE).is_ok_and(|it| it.starts_with('-'));
    is_protected.then_some(("PG_OOM_ADJUST_FILE", FILE))
}

/// Why a command was not run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The command's template cannot be expanded.
    #[error(transparent)]
    Template(#[from] ExpandError),
    /// PostgreSQL cannot be started because its configuration file was not found.
    #[error(transparent)]
    Configuration(#[from] NoConfigFile),
}

/// Starts, stops and reloads one PostgreSQL instance.
#[derive(Clone, Debug)]
pub struct PgCtl {
    bin_dir: PathBuf,
    data_dir: PathBuf,
    commands: PgCtlCommands,
}

impl PgCtl {
    /// Returns a controller that uses `commands` for the PostgreSQL instance in `data_dir`.
    pub fn new(bin_dir: &Path, data_dir: &Path, commands: PgCtlCommands) -> Result<Self, ExpandError> {
        let this = Self { bin_dir: bin_dir.to_path_buf(), data_dir: data_dir.to_path_buf(), commands };
        for template in [&this.commands.start, &this.commands.stop, &this.commands.reload] {
            this.expand(template, 1, "")?;
        }
        Ok(this)
    }

    /// Starts PostgreSQL with the configuration file that it was last started with.
    pub async fn start(&self, deadline: Instant) -> Result<CommandReport, ControlError> {
        // An operator's own command finds the configuration itself.
        let options = match self.commands.start.contains("%o") {
            true => StartOptions::find(&self.bin_dir, &self.data_dir, deadline).await?.for_pg_ctl(),
            false => String::new(),
        };
        let seconds = seconds_until(deadline);
        let line = self.expand(&self.commands.start, seconds, &options)?;
        let environment: Vec<_> = oom_adjustment().into_iter().chain([(STARTED_BY_PGFO, "1")]).collect();
        Ok(with_own_timeout(run_command(&line, &environment, deadline).await, seconds))
    }

    /// Stops PostgreSQL with a fast shutdown.
    pub async fn stop(&self, deadline: Instant) -> Result<CommandReport, ControlError> {
        self.run(&self.commands.stop, deadline).await
    }

    /// Stops PostgreSQL, and forces that if it exceeds its limits. `warn` receives each forced step.
    pub async fn shut_down(&self, mut warn: impl FnMut(String)) -> Result<CommandReport, ControlError> {
        // If no postmaster can be opened, the command reports why, or has privileges that this process lacks.
        let postmaster = Postmaster::open(&self.data_dir).ok();
        let enforcing = async {
            let Some(postmaster) = &postmaster else { return sleep(UNWATCHED_MAX).await };
            let begun = Shutdown::take_over(&self.data_dir, postmaster, ShutdownLimits::STOP);
            let Ok(begun) = timeout(UNWATCHED_MAX, begun).await else { return };
            match async { begun?.complete(&mut warn).await }.await {
                Ok(_) => sleep(COMMAND_MAX).await,
                Err(why) => {
                    warn(format!("could not watch the shutdown: {why}"));
                    sleep(UNWATCHED_MAX).await;
                }
            }
        };
        let begun = Instant::now();
        tokio::select! {
            report = self.stop(begun + crate::UNBOUNDED) => report,
            () = enforcing => Ok(CommandReport { end: CommandEnd::TimedOut, output_tail: String::new(), took: since(begun) }),
        }
    }

    /// Reloads PostgreSQL's configuration.
    pub async fn reload(&self, deadline: Instant) -> Result<CommandReport, ControlError> {
        self.run(&self.commands.reload, deadline).await
    }

    async fn run(&self, template: &str, deadline: Instant) -> Result<CommandReport, ControlError> {
        let seconds = seconds_until(deadline);
        let report = run_command(&self.expand(template, seconds, "")?, &[], deadline).await;
        Ok(with_own_timeout(report, seconds))
    }

    fn expand(&self, template: &str, secs: u64, options: &str) -> Result<String, ExpandError> {
        let (bin_dir, data_dir) = (self.bin_dir.display().to_string(), self.data_dir.display().to_string());
        let secs = secs.to_string();
        expand(template, &[('b', &bin_dir), ('d', &data_dir), ('m', "fast"), ('t', &secs), ('o', options)])
    }
}

/// When its own wait of `seconds` expires, `pg_ctl` exits as it does after a failure, although the server continues.
fn with_own_timeout(mut report: CommandReport, seconds: u64) -> CommandReport {
    if report.end == CommandEnd::Exited(1) && Duration::from_nanos(report.took.0).as_secs() >= seconds {
        report.end = CommandEnd::TimedOut;
    }
    report
}

fn seconds_until(deadline: Instant) -> u64 {
    deadline.saturating_duration_since(Instant::now()).as_secs().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_whose_own_wait_expires_has_not_failed() {
        let commands = PgCtlCommands {
            start: "sleep %t; exit 1".to_owned(),
            stop: "sleep %t; exit 1".to_owned(),
            reload: "exit 1".to_owned(),
        };
        let ctl = PgCtl::new(Path::new("/b"), Path::new("/d"), commands).unwrap();
        let after = |millis| Instant::now() + Duration::from_millis(millis);
        assert_eq!(ctl.start(after(1_900)).await.unwrap().end, CommandEnd::TimedOut);
        assert_eq!(ctl.stop(after(1_900)).await.unwrap().end, CommandEnd::TimedOut);
        assert_eq!(ctl.reload(after(60_000)).await.unwrap().end, CommandEnd::Exited(1));
    }

    #[test]
    fn templates_are_checked_and_paths_quoted() {
        let ctl = PgCtl::new(Path::new("/b"), Path::new("/d d"), PgCtlCommands::default()).unwrap();
        let line = ctl.expand(&ctl.commands.stop, 7, "").unwrap();
        assert_eq!(line, "/b/pg_ctl stop -D '/d d' -w -t 7 -s -m fast");
        let wrong = PgCtlCommands { reload: "systemctl reload %x".to_owned(), ..PgCtlCommands::default() };
        assert!(PgCtl::new(Path::new("/b"), Path::new("/d"), wrong).is_err());
    }
}
