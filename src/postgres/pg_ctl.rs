//! Start, stop and reload of the local PostgreSQL by commands: `pg_ctl`, or what the operator configured (such as
//! systemctl). It must never conclude from an exit code what PostgreSQL does: a probe tells that.

use super::command::{CommandReport, run_command};
use super::expand::{ExpandError, expand};
use super::start_options::{NoConfigFile, StartOptions};
use std::path::{Path, PathBuf};
use tokio::time::Instant;

/// How to stop a PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// Sessions are ended, a shutdown checkpoint is written, standbys get everything.
    Fast,
    /// At once, with crash recovery at the next start.
    Immediate,
}

/// The command templates. `%b` is the directory of PostgreSQL's programs, `%d` the data directory, `%m` the stop
/// mode, `%t` the whole seconds until the deadline, at least one, `%o` the options of a start ([`StartOptions`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PgCtlCommands {
    pub start: String,
    pub stop: String,
    /// Has it read its configuration again.
    pub reload: String,
}

/// Where PostgreSQL's first words go by the default command, in the data directory.
pub const START_LOG: &str = "pgfo-start.log";

/// Set to 1 in the environment of a start command. A postmaster that has it was started after the decision of `pgfo guard` (L11).
pub const STARTED_BY_PGFO: &str = "PGFO_STARTED";

impl Default for PgCtlCommands {
    fn default() -> Self {
        Self {
            // Its first words need a place of their own: the pipe to this process does not outlive the command.
            start: format!("%b/pg_ctl start -D %d -w -t %t -s -l %d/{START_LOG} -o %o"),
            stop: "%b/pg_ctl stop -D %d -w -t %t -s -m %m".to_owned(),
            reload: "%b/pg_ctl reload -D %d -s".to_owned(),
        }
    }
}

/// Why a command was not run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// Its template can't be filled in.
    #[error(transparent)]
    Template(#[from] ExpandError),
    /// PostgreSQL can't be started without its configuration.
    #[error(transparent)]
    Configuration(#[from] NoConfigFile),
}

/// Starts, stops and reloads one PostgreSQL.
#[derive(Clone, Debug)]
pub struct PgCtl {
    bin_dir: PathBuf,
    data_dir: PathBuf,
    commands: PgCtlCommands,
}

impl PgCtl {
    /// Returns the control of the PostgreSQL in `data_dir` by `commands`.
    pub fn new(bin_dir: &Path, data_dir: &Path, commands: PgCtlCommands) -> Result<Self, ExpandError> {
        let this = Self { bin_dir: bin_dir.to_path_buf(), data_dir: data_dir.to_path_buf(), commands };
        for template in [&this.commands.start, &this.commands.stop, &this.commands.reload] {
            this.expand(template, StopMode::Fast, 1, "")?;
        }
        Ok(this)
    }

    /// Starts it, by the configuration file that it was last started with.
    pub async fn start(&self, deadline: Instant) -> Result<CommandReport, ControlError> {
        // A command of the operator's own knows by itself.
        let options = match self.commands.start.contains("%o") {
            true => StartOptions::find(&self.bin_dir, &self.data_dir, deadline).await?.for_pg_ctl(),
            false => String::new(),
        };
        let line = self.expand(&self.commands.start, StopMode::Fast, seconds_until(deadline), &options)?;
        Ok(run_command(&line, &[(STARTED_BY_PGFO, "1")], deadline).await)
    }

    /// Stops it.
    pub async fn stop(&self, mode: StopMode, deadline: Instant) -> Result<CommandReport, ControlError> {
        self.run(&self.commands.stop, mode, deadline).await
    }

    /// Has it read its configuration again.
    pub async fn reload(&self, deadline: Instant) -> Result<CommandReport, ControlError> {
        self.run(&self.commands.reload, StopMode::Fast, deadline).await
    }

    async fn run(
        &self,
        template: &str,
        mode: StopMode,
        deadline: Instant,
    ) -> Result<CommandReport, ControlError> {
        Ok(run_command(&self.expand(template, mode, seconds_until(deadline), "")?, &[], deadline).await)
    }

    fn expand(
        &self,
        template: &str,
        mode: StopMode,
        secs: u64,
        options: &str,
    ) -> Result<String, ExpandError> {
        let mode = match mode {
            StopMode::Fast => "fast",
            StopMode::Immediate => "immediate",
        };
        let (bin_dir, data_dir) = (self.bin_dir.display().to_string(), self.data_dir.display().to_string());
        let secs = secs.to_string();
        expand(template, &[('b', &bin_dir), ('d', &data_dir), ('m', mode), ('t', &secs), ('o', options)])
    }
}

fn seconds_until(deadline: Instant) -> u64 {
    deadline.saturating_duration_since(Instant::now()).as_secs().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_are_checked_and_paths_quoted() {
        let ctl = PgCtl::new(Path::new("/b"), Path::new("/d d"), PgCtlCommands::default()).unwrap();
        let line = ctl.expand(&ctl.commands.stop, StopMode::Immediate, 7, "").unwrap();
        assert_eq!(line, "/b/pg_ctl stop -D '/d d' -w -t 7 -s -m immediate");
        let wrong = PgCtlCommands { reload: "systemctl reload %x".to_owned(), ..PgCtlCommands::default() };
        assert!(PgCtl::new(Path::new("/b"), Path::new("/d"), wrong).is_err());
    }
}
