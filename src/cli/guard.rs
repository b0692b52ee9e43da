//! `pgfo guard`: decides whether the local PostgreSQL may start unsealed (L9), for use in `ExecStartPre=`. With `--serve`, it
//! runs the guard process itself (L6).

use super::{Target, load, load_file, load_to_act, owner, pipe};
use anyhow::Context as _;
use pgfo_config::Config;
use pgfo_host::exit::Exit;
use pgfo_host::start_guard::decided;
use pgfo_host::unit::{self, Installed, Units, monitor};
use pgfo_postgres::guard::{self, GuardError, ServeOptions};
use pgfo_postgres::rejoin::{self, RejoinState};
use pgfo_set_up::systemd;
use pgfo_system::journal::{self, Priority};
use pgfo_system::wait::Wait;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

const WITNESS: &str = "this member is a witness; there is no PostgreSQL to guard";

/// Arguments of `pgfo guard`.
#[derive(clap::Args, Debug)]
pub struct GuardArgs {
    #[command(flatten)]
    target: Target,
    /// Runs the guard process in the foreground. The guard stops the primary's PostgreSQL when its lease expires.
    #[arg(long)]
    serve: bool,
    /// With --serve: detaches from the parent's session.
    #[arg(long, requires = "serve")]
    detach: bool,
    /// Shows what would be done without changing anything.
    #[arg(long, conflicts_with = "serve")]
    dry_run: bool,
    /// Installs a drop-in for each systemd unit that starts the configured PostgreSQL. The unit then runs this command before
    /// each start, and restarts PostgreSQL when it exits. Exits with 1 on a witness, which has no PostgreSQL, and with 255
    /// after an error.
    #[arg(long, conflicts_with_all = ["serve", "dry_run"])]
    install: bool,
    /// Removes the drop-ins that --install wrote, so that systemd starts PostgreSQL without this check.
    #[arg(long, conflicts_with_all = ["serve", "dry_run", "install"])]
    uninstall: bool,
    /// Continuously verifies PostgreSQL's systemd units for the daemon. pgfo-unit-check.service runs this as root on a host
    /// without D-Bus.
    #[arg(long, conflicts_with_all = ["serve", "dry_run", "install", "uninstall"])]
    check_units: bool,
    /// Moves a running postmaster into the systemd unit that runs this command.
    #[arg(long, value_name = "PID", hide = true)]
    adopt: Option<i32>,
}

impl GuardArgs {
    /// Returns whether this is the guard process itself.
    pub const fn serves(&self) -> bool {
        self.serve
    }
}

/// Runs the command.
///
/// # Errors
/// Returns an error if the configuration cannot be read or the seal cannot be written. PostgreSQL must not start in that case.
pub fn run(args: &GuardArgs) -> anyhow::Result<Exit> {
    if let Some(postmaster) = args.adopt {
        return unit::adoption::take(postmaster).map(|()| Exit::Ok);
    }
    if args.install {
        return Ok(install(&args.target.config).unwrap_or_else(|why| {
            journal::report(Priority::Error, format_args!("pgfo: {why:#}"));
            Exit::NotInstalled
        }));
    }
    if args.uninstall {
        let config = std::path::absolute(&args.target.config)
            .context("could not resolve the path of the configuration file")?;
        unit::remove(&config)?;
        return Ok(Exit::Ok);
    }
    if args.check_units && load(&args.target.config)?.postgres.is_none() {
        return Ok(Exit::Ok);
    }
    let config = load_to_act(&args.target.config)?;
    if args.check_units {
        let Some(postgres) = &config.postgres else { return Ok(Exit::Ok) };
        let path = std::path::absolute(&args.target.config)
            .context("could not resolve the path of the configuration file")?;
        match monitor::serve(Units::of(postgres, &path))? {}
    }
    let Some(postgres) = &config.postgres else {
        anyhow::ensure!(
            args.serve && systemd::runs_this_process(),
            "{}: {WITNESS}",
            args.target.config.display()
        );
        return Ok(super::idle_unit::skip_unit(Priority::Info, WITNESS));
    };
    if args.serve {
        let served = guard::serve(ServeOptions {
            run_dir: config.node.run_directory.clone(),
            data_dir: postgres.data_directory.clone(),
            fence_reserve: config.fencing.reserve,
            detach: args.detach,
            announce: args.detach,
            log: guard::log::stderr(),
        });
        return match served {
            Ok(()) => Ok(Exit::Ok),
            Err(why @ GuardError::NotOwner { .. }) => Err(why.into()),
            // Another guard may have to exit first, or the run directory may not exist yet, so the next start may succeed.
            Err(why) => {
                journal::report(Priority::Error, format_args!("pgfo: {why}"));
                Ok(Exit::Internal)
            }
        };
    }
    owner::continue_as_owner(
        &postgres.data_directory,
        &args.target.config,
        "guard",
        args.dry_run.then_some("--dry-run"),
    )?;
    if !args.dry_run {
        await_rejoin(&config)?;
        await_restore(&config)?;
    }
    decide(&config, args.dry_run)?;
    Ok(Exit::Ok)
}

/// Waits for a running rejoin, so that a start through this command proceeds as soon as the rejoin ends.
fn await_rejoin(config: &Config) -> anyhow::Result<()> {
    let state_dir = &config.log.directory;
    let read_failed = || format!("could not read the rejoin state in {}", state_dir.display());
    if rejoin::rejoin_state(state_dir).with_context(read_failed)? == RejoinState::UnderWay {
        pgfo_system::eprint_line!("pgfo: a rejoin is in progress: PostgreSQL starts when it ends");
        rejoin::wait_for_end(state_dir).with_context(read_failed)?;
    }
    Ok(())
}

/// Waits a limited time while a restore holds the member. A unit that repeats this command then starts PostgreSQL without a delay.
fn await_restore(config: &Config) -> anyhow::Result<()> {
    let mut wait = Wait::within(Duration::from_secs(20), Duration::from_millis(50));
    while pgfo_host::restore::obstacle_to_start(config)?.is_some() && wait.pause().is_ok() {}
    Ok(())
}

/// Installs the drop-ins. A unit that stays unguarded causes only a warning, because the guard's own unit runs this first and
/// has to start. `pgfo status` reports that fault. A failure to write the output is not an error either.
fn install(path: &Path) -> anyhow::Result<Exit> {
    let config = load(path)?;
    let Some(postgres) = &config.postgres else {
        writeln!(pipe::stdout(), "{WITNESS}").ok();
        return Ok(Exit::Degraded);
    };
    // The drop-ins exist if the daemon has run before, and the guard has to start.
    if load_file(path).is_err() {
        return Ok(Exit::Ok);
    }
    let units = Units::of(
        postgres,
        &std::path::absolute(path).context("could not resolve the path of the configuration file")?,
    );
    if systemd::runs_this_process() && units.is_installed()? {
        return Ok(Exit::Ok);
    }
    let installed = units.install()?;
    if installed.is_empty() {
        journal::report(
            Priority::Warning,
            format_args!(
                "pgfo: found no systemd unit that runs PostgreSQL in {}: whatever starts PostgreSQL must run `pgfo guard` first",
                postgres.data_directory.display()
            ),
        );
    }
    for Installed { unit, changed, problem } in installed {
        if let Some(problem) = problem {
            journal::report(Priority::Warning, format_args!("pgfo: {problem}"));
        } else {
            let since = if changed { ", from now on" } else { "" };
            writeln!(pipe::stdout(), "{unit} runs `pgfo guard` before each start{since}").ok();
        }
    }
    Ok(Exit::Ok)
}

/// Calls [`decided`] and prints the result.
pub(super) fn decide(config: &Config, dry_run: bool) -> anyhow::Result<()> {
    if config.postgres.is_some() {
        writeln!(pipe::stdout(), "{}", decided(config, dry_run)?)?;
    }
    Ok(())
}
