//! Stops the local PostgreSQL instance for a rejoin or a restore, and starts it again. An instance that has a systemd unit is started only by that
//! unit, because systemd could neither stop nor restart it otherwise.

use super::runtime;
use crate::wait::{Progress, poll};
use anyhow::Context as _;
use pgfo_config::{Config, Postgres};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::local_postgres::control;
use pgfo_host::start_guard;
use pgfo_host::unit::Units;
use pgfo_postgres::{CommandEnd, Postmaster, PostmasterError, START_LOG, unit_of};
use pgfo_set_up::systemd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Timeout for a start, which first replays the WAL that the new primary has written since the fork.
const START_MAX: Duration = Duration::from_secs(600);
/// A service manager restarts a stopped service within seconds.
const UNIT_MAX: Duration = Duration::from_secs(20);
/// Timeout for a postmaster to write the `postmaster.pid` that it has created.
const LOCK_FILE_MAX: Duration = Duration::from_secs(20);
/// Starts the unit `$0` when a line arrives, and ends without any effect when the pipe is closed.
const START_ON_REQUEST: &str = r#"read -r _ && exec systemctl start --no-block -- "$0""#;

/// What starts PostgreSQL after the rejoin.
pub(crate) enum Starter {
    /// This process, like `pgfo postgres start`.
    Own,
    /// A unit, which restarts PostgreSQL unless the operator has stopped it.
    Unit(String),
    /// A unit that the process from [`delegate_start`] starts.
    Root(String),
}

/// Leaves a process of root behind that starts PostgreSQL's unit for `rejoin`, which runs as the owner of the data. The unit may have
/// been stopped, and only root can start it.
pub(super) fn delegate_start(rejoin: &mut Command, postgres: &Postgres, config: &Path) -> anyhow::Result<()> {
    if !systemd::is_there() || postgres.start_command.is_some() {
        return Ok(());
    }
    let Some(unit) = Units::of(postgres, &std::path::absolute(config)?).guarded()? else { return Ok(()) };
    let (requests, request) = std::io::pipe()?;
    let mut waiting = Command::new("/bin/sh");
    waiting.args(["-c", START_ON_REQUEST, &unit]).current_dir("/").stdin(requests).stdout(Stdio::null());
    waiting.spawn().with_context(|| format!("could not prepare the start of {unit}"))?;
    rejoin.arg(format!("--unit={unit}")).stdin(request);
    Ok(())
}

impl Starter {
    /// Must be called before PostgreSQL is stopped. `last_unit` counts if PostgreSQL is down already, as between two starts of that unit.
    pub(crate) fn find(
        postgres: &Postgres,
        delegated: Option<String>,
        last_unit: Option<String>,
    ) -> Result<Self, Refusal> {
        if postgres.start_command.is_some() {
            return Ok(Self::Own);
        }
        let unit = match postmaster(&postgres.data_directory)? {
            Some(running) => unit_of(running.pid()).context("could not find PostgreSQL's systemd unit")?,
            None if delegated.is_some() => None,
            None => last_unit,
        };
        // The unit that runs PostgreSQL restarts it, and would compete with another one.
        Ok(unit.map(Self::Unit).or(delegated.map(Self::Root)).unwrap_or(Self::Own))
    }

    pub(crate) fn start(&self, config: &Config, postgres: &Postgres) -> Result<(), Refusal> {
        let (Self::Unit(unit) | Self::Root(unit)) = self else { return start_own(config, postgres) };
        if matches!(self, Self::Root(_)) {
            rustix::io::write(std::io::stdin(), b"\n")
                .with_context(|| format!("could not start {unit}: run `systemctl start {unit}`"))?;
        }
        poll(UNIT_MAX, || {
            let why = format!(
                "{unit} has not started PostgreSQL: run `systemctl start {unit}` on {}",
                config.node.name
            );
            Ok(if runs(&postgres.data_directory)? { Progress::Done(()) } else { Progress::Pending(why) })
        })
    }
}

fn start_own(config: &Config, postgres: &Postgres) -> Result<(), Refusal> {
    start_guard::decided(config, false)?;
    let control = control(postgres)?;
    let started = runtime()?.block_on(async { control.start(tokio::time::Instant::now() + START_MAX).await });
    let report = started.context("could not start PostgreSQL")?;
    // Another process may have started PostgreSQL first.
    if report.end == CommandEnd::Exited(0) || runs(&postgres.data_directory)? {
        return Ok(());
    }
    let (said, log) = (report.output_tail.trim(), postgres.data_directory.join(START_LOG));
    Err(Refusal {
        exit: Exit::Internal,
        why: format!("PostgreSQL did not start: {said}; see {}", log.display()),
    })
}

/// Stops a running instance. `note` gets the measures against a shutdown that does not end.
pub(crate) fn stop(postgres: &Postgres, note: &mut dyn FnMut(String)) -> Result<(), Refusal> {
    let control = control(postgres)?;
    let report = runtime()?.block_on(control.shut_down(note));
    let report = report.context("could not stop PostgreSQL")?;
    if runs(&postgres.data_directory)? {
        let why = format!(
            "PostgreSQL did not stop (the stop command {}): {}",
            report.end,
            report.output_tail.trim()
        );
        return Err(Refusal { exit: Exit::Unknown, why });
    }
    Ok(())
}

pub(crate) fn runs(data_dir: &Path) -> Result<bool, Refusal> {
    Ok(postmaster(data_dir)?.is_some())
}

/// A postmaster creates `postmaster.pid` before it writes it, so this waits for the contents.
fn postmaster(data_dir: &Path) -> Result<Option<Postmaster>, Refusal> {
    poll(LOCK_FILE_MAX, || match Postmaster::open(data_dir) {
        Ok(running) => Ok(Progress::Done(Some(running))),
        Err(PostmasterError::NotRunning { .. }) => Ok(Progress::Done(None)),
        Err(why @ PostmasterError::Malformed { .. }) => Ok(Progress::Pending(why.to_string())),
        Err(why) => Err(anyhow::Error::from(why).into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_postmaster_that_has_yet_to_write_its_lock_file_is_awaited() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("postmaster.pid"), "").unwrap();
        assert!(postmaster(dir.path()).unwrap().is_none(), "a crash has left the file empty");

        // A real postmaster cannot be held between the two steps.
        let program = dir.path().join("postgres");
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut slow = Command::new(program);
        slow.args(["-c", "echo; sleep 0.3; echo $$ >> postmaster.pid; read -r _"]).current_dir(&dir);
        let mut slow = slow.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        std::io::Read::read_exact(slow.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        assert_eq!(postmaster(dir.path()).unwrap().unwrap().pid().cast_unsigned(), slow.id());
        slow.wait().unwrap();
    }
}
