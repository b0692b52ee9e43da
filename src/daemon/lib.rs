//! The service. It starts the actors, answers requests and stops cleanly. The core decides about failover.

mod assessment;
mod authority;
mod awaited;
mod calls;
mod certificate;
mod check_socket;
mod claims;
mod comparison;
pub mod credentials;
mod details;
mod event_feed;
mod exchange;
mod handle;
pub mod health;
mod hooks;
mod incidents;
pub mod listen;
mod local_query;
mod logging;
mod matrix;
mod member_list;
mod member_state;
mod overrides;
mod plans;
mod poolers;
mod record_log;
mod refusals;
mod reports;
mod requests;
mod routing;
pub mod settings;
mod shadow;
mod shutdown;
pub mod startup;
mod status;
mod subscribers;
mod tasks;
mod timelines;
mod trial;
mod verification;
mod wal_store;
mod warming;

use anyhow::Context as _;
use pgfo_config::{Config, Warning};
use pgfo_host::exit::Exit;
use pgfo_system::journal::{self, Priority};
use pgfo_system::os::go_to_root_directory;
use slog::{o, warn};
use startup::{assemble, preflight};
use std::path::Path;

/// Checks the configuration against this host without starting anything, and returns the warnings.
///
/// # Errors
/// Returns the text of the errors that would prevent a start, or break the HTTP server.
pub fn check(config: &Config, file: &Path) -> Result<Vec<Warning>, String> {
    let (mut warnings, _listen) = preflight::check_host(config, file).map_err(|errors| errors.to_string())?;
    let control = config.node.run_directory.join(pgfo_system::control::CONTROL_SOCKET);
    if let Some(why) =
        health::renumbered::renumbered_since(&config.log.directory, &control, &config.settings())
    {
        return Err(format!("{}: member: {why}", file.display()));
    }
    warnings.extend(pgfo_host::http_files::check(config, file).map_err(|errors| errors.to_string())?);
    Ok(warnings)
}

/// Runs the daemon until it is asked to stop. `file` is the configuration file, and `warnings` are logged first.
///
/// # Errors
/// Returns an error if the daemon cannot start. Later failures are reported in the logs.
pub fn run(config: Config, file: &Path, mut warnings: Vec<Warning>) -> anyhow::Result<Exit> {
    let listen = match preflight::check_host(&config, file) {
        Ok((more, listen)) => {
            warnings.extend(more);
            listen
        }
        Err(errors) => {
            journal::report(Priority::Error, errors);
            return Ok(Exit::Usage);
        }
    };
    let path = std::path::absolute(file).context("could not resolve the path of the configuration file")?;
    let me = format!("{}{}", config.node.name, if config.shadow { " (shadow)" } else { "" });
    if !pgfo_system::allocator::return_large_buffers() {
        journal::report(
            Priority::Warning,
            "pgfo: could not configure the allocator to release large freed buffers; the daemon's memory use may grow",
        );
    }
    let (logger, guard) = logging::to_stderr(config.log.level, config.log.format, o!("member" => me));
    for warning in warnings {
        warn!(logger, "{}", warning);
    }
    if let Err(why) = lock_memory() {
        warn!(logger, "could not lock the daemon's memory, so memory pressure may delay its lease"; "why" => %why);
    }
    go_to_root_directory().context("could not change to the root directory")?;
    let system = actix::System::new();
    // The runtime polls its main future at every wake-up, so the service runs as a task of its own.
    let serving = async { actix::spawn(assemble::serve(config, path, listen, logger, guard)).await };
    let served = system.block_on(serving).unwrap_or_else(|ended| match ended.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(cancelled) => Err(cancelled.into()),
    });
    let why = match served {
        Ok(_) if tasks::upgrade::is_restarting() => {
            drop(system);
            anyhow::Error::from(pgfo_system::os::reexec()).context("it could not execute itself again")
        }
        Ok(exit) => return Ok(exit),
        Err(why) => why,
    };
    // The configuration was validated, so a failure here may be temporary, such as a port that is still in use. The text log
    // was closed when `serve` returned.
    journal::report(Priority::Error, format_args!("pgfo: the daemon is exiting: {why:#}"));
    Ok(Exit::Internal)
}

/// Keeps the pages that the daemon has used in memory. Under a finite limit, that could make a later allocation fail.
fn lock_memory() -> rustix::io::Result<()> {
    use rustix::mm::{MlockAllFlags as Flags, mlockall};
    match rustix::process::getrlimit(rustix::process::Resource::Memlock).current {
        None => mlockall(Flags::CURRENT | Flags::FUTURE | Flags::ONFAULT),
        Some(_) => Ok(()),
    }
}
