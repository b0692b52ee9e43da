//! `pgfo guard`: decides whether the local PostgreSQL may start unsealed (L9), for use in `ExecStartPre=`. With `--serve`, it
//! runs the guard process itself (L6).

use super::exit::Exit;
use super::unit::{self, Installed, Units, monitor};
use super::{Target, connect, load, pipe};
use crate::config::{Config, FencingMode};
use crate::control::Request;
use crate::core::Nanos;
use crate::guard::protocol::{GuardState, Reply, Status};
use crate::guard::{self, GuardError, ServeOptions, seal};
use crate::os::boot_now;
use crate::rejoin::{self, Standing};
use crate::set_up::systemd;
use anyhow::Context as _;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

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
    if args.install {
        return Ok(install(&args.target.config).unwrap_or_else(|why| {
            anstream::eprintln!("pgfo: {why:#}");
            Exit::NotInstalled
        }));
    }
    if args.uninstall {
        let config = std::path::absolute(&args.target.config)
            .context("could not resolve the path of the configuration file")?;
        unit::remove(&config)?;
        return Ok(Exit::Ok);
    }
    let config = load(&args.target.config)?;
    if args.check_units {
        let Some(postgres) = &config.postgres else { return Ok(Exit::Ok) };
        let path = std::path::absolute(&args.target.config)
            .context("could not resolve the path of the configuration file")?;
        match monitor::serve(Units::of(postgres, &path))? {}
    }
    let Some(postgres) = &config.postgres else {
        anyhow::bail!(
            "{}: this member is a witness; there is no PostgreSQL to guard",
            args.target.config.display()
        );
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
                anstream::eprintln!("pgfo: {why}");
                Ok(Exit::Internal)
            }
        };
    }
    if !args.dry_run {
        await_rejoin(&config)?;
    }
    decide(&config, args.dry_run)?;
    Ok(Exit::Ok)
}

/// Waits for a running rejoin, so that a start through this command proceeds as soon as the rejoin ends.
fn await_rejoin(config: &Config) -> anyhow::Result<()> {
    let state_dir = &config.log.directory;
    let looking = || format!("could not read the rejoin state in {}", state_dir.display());
    if rejoin::standing(state_dir).with_context(looking)? == Standing::UnderWay {
        anstream::eprintln!("pgfo: a rejoin is in progress: PostgreSQL starts when it ends");
        rejoin::wait_for_end(state_dir).with_context(looking)?;
    }
    Ok(())
}

/// Installs the drop-ins. A unit that stays unguarded causes only a warning, because the guard's own unit runs this first and
/// has to start. `pgfo status` reports that fault. A failure to write the output is not an error either.
fn install(path: &Path) -> anyhow::Result<Exit> {
    let config = load(path)?;
    let Some(postgres) = &config.postgres else {
        writeln!(pipe::stdout(), "this member is a witness; there is no PostgreSQL to guard").ok();
        return Ok(Exit::Degraded);
    };
    let units = Units::of(
        postgres,
        &std::path::absolute(path).context("could not resolve the path of the configuration file")?,
    );
    if systemd::runs_this_process() && units.is_installed()? {
        return Ok(Exit::Ok);
    }
    let installed = units.install()?;
    if installed.is_empty() {
        anstream::eprintln!(
            "pgfo: found no systemd unit that runs PostgreSQL in {}: whatever starts PostgreSQL must run `pgfo guard` first",
            postgres.data_directory.display()
        );
    }
    for Installed { unit, changed, problem } in installed {
        if let Some(problem) = problem {
            anstream::eprintln!("pgfo: {problem}");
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

/// L9: seals the data directory, unless this member holds a valid lease or the cluster has no history. Returns a description of
/// the action and its reason.
///
/// # Errors
/// Returns an error if the seal cannot be checked or written. PostgreSQL must not start in that case.
pub(super) fn decided(config: &Config, dry_run: bool) -> anyhow::Result<String> {
    let Some(postgres) = &config.postgres else { return Ok("there is no PostgreSQL".to_owned()) };
    let data = &postgres.data_directory;
    let state_dir = &config.log.directory;
    let standing = rejoin::standing(state_dir);
    match standing.with_context(|| format!("could not read the rejoin state in {}", state_dir.display()))? {
        Standing::Free => {}
        Standing::UnderWay => {
            anyhow::bail!("a rejoin is in progress: PostgreSQL stays stopped until it ends")
        }
        Standing::Interrupted { doing } => anyhow::bail!(
            "a rejoin was interrupted while {doing}, so PostgreSQL cannot start: run `pgfo rejoin` to continue"
        ),
    }
    // E13. A standby is read-only either way, so a failure does not keep it from starting.
    if !dry_run
        && !config.shadow
        && data.join(seal::SEAL_FILE).exists()
        && let Err(why) = rejoin::close_archive_for_start(&postgres.bin_directory, data)
    {
        anstream::eprintln!("pgfo: the standby may follow any timeline in the WAL archive: {why}");
    }
    if config.fencing.mode == FencingMode::Off {
        return Ok("fencing is off: PostgreSQL starts without a check".to_owned());
    }
    if seal::is_sealed(data)
        .with_context(|| format!("could not check for standby.signal in {}", data.display()))?
    {
        return Ok("standby.signal exists: PostgreSQL starts in recovery".to_owned());
    }
    let marked = seal::is_marked(data)
        .with_context(|| format!("could not check for {} in {}", seal::MARK_FILE, data.display()))?;
    let (unsealed, why) = ask(config, marked);
    if unsealed {
        return Ok(format!("PostgreSQL may start as a primary: {why}"));
    }
    if dry_run {
        return Ok(format!("PostgreSQL would be sealed with standby.signal and start read-only: {why}"));
    }
    seal::seal(data).with_context(|| format!("could not seal {}", data.display()))?;
    Ok(format!(
        "sealed with standby.signal, so PostgreSQL starts read-only: {why}. It can become the primary by winning an \
         election; if no member has newer data, request one with `pgfo adopt {}`",
        config.node.name
    ))
}

/// Timeout for the guard's answer. PostgreSQL does not start meanwhile.
const GUARD_ANSWER_MAX: Duration = Duration::from_secs(2);

/// Asks the daemon whether PostgreSQL may start unsealed. Without a positive answer, the lease counts as invalid.
fn ask(config: &Config, marked: bool) -> (bool, String) {
    let answer = connect(config).map_err(|e| e.to_string());
    let answer = answer.and_then(|mut client| client.call(&Request::MayStart).map_err(|e| e.to_string()));
    let answer = match answer {
        Ok(value) => value,
        Err(why) => return (false, format!("the daemon is unreachable ({why})")),
    };
    let why = answer["why"].as_str().unwrap_or("the daemon gave no reason").to_owned();
    let by = answer["by"].as_str();
    match answer["unsealed"].as_bool().unwrap_or(false).then_some(by) {
        None => (false, why),
        // All event logs may have been lost, so there may have been a primary that no member remembers.
        Some(Some("nobody")) if marked => (
            false,
            format!(
                "{why}, but this data directory was guarded before (it contains {}), so it may belong to a former primary",
                seal::MARK_FILE
            ),
        ),
        Some(Some("nobody" | "pause")) => (true, why),
        // A daemon of an older release does not report what allows the start.
        Some(_) if config.fencing.mode == FencingMode::Guard => catch_panics(config, why),
        Some(_) => (true, why),
    }
}

/// A lease allows a start only if a guard is armed to fence when the lease expires. A restarted guard knows of no lease.
fn catch_panics(config: &Config, why: String) -> (bool, String) {
    match guard_time_left(&config.node.run_directory) {
        Ok(Some(left)) if left > config.fencing.reserve => (true, why),
        Ok(_) => (false, format!("{why}, but no guard is armed to fence PostgreSQL when the lease expires")),
        Err(e) => (false, format!("{why}, but its guard is unreachable ({e})")),
    }
}

/// Returns the time until the deadline for which the guard is armed.
fn guard_time_left(run_dir: &Path) -> anyhow::Result<Option<Nanos>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(async {
        let (client, _events) = guard::GuardClient::connect(run_dir).await?;
        client.request(guard::protocol::Request::Status, GUARD_ANSWER_MAX).await
    })?;
    Ok(match status {
        Reply::Status(Status { state: GuardState::Armed { deadline, .. }, .. }) => {
            Some(Nanos(deadline.nanos_since(boot_now())))
        }
        _ => None,
    })
}
