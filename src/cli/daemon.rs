//! `pgfo daemon`: runs a member. This module has the arguments and the output of `--check`. The service is in `src/daemon/`.

mod as_owner;

use crate::pipe;
use pgfo_config::{Config, Warning};
use pgfo_host::exit::Exit;
use pgfo_system::journal::{self, Priority};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Arguments of `pgfo daemon`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 stopped cleanly, or the configuration is valid; 2 the configuration is invalid; 70 internal \
                  failure or missing resource; 130 a second signal forced the exit."
)]
pub struct DaemonArgs {
    /// Configuration file.
    #[arg(long, short, value_name = "FILE", default_value = "/etc/pgfo/pgfo.toml")]
    pub config: PathBuf,
    /// Validates the configuration, prints the effective settings and exits.
    #[arg(long)]
    pub check: bool,
    /// Runs in shadow mode: monitors and votes with the other shadow daemons, but changes nothing. Use it to try pgfo, with or
    /// without another failover manager. A shadow has its own event log, next to the regular one.
    #[arg(long)]
    pub shadow: bool,
}

/// The entry points of the service. The executable passes them in, so that the commands do not depend on the service's crate.
pub struct Service {
    /// Checks the configuration against this host. It returns the warnings, or the text of the errors.
    pub check: fn(&Config, &Path) -> Result<Vec<Warning>, String>,
    /// Runs the service, and logs the warnings first.
    pub run: fn(Config, &Path, Vec<Warning>) -> anyhow::Result<Exit>,
}

/// Runs the daemon until it is asked to stop.
///
/// # Errors
/// Returns an error if the daemon cannot start. Later failures are reported in the logs.
pub fn run(args: &DaemonArgs, service: &Service) -> anyhow::Result<Exit> {
    let is_strict = args.check || rustix::process::geteuid().is_root();
    let load = if is_strict { Config::load } else { Config::load_or_last_valid };
    let (config, mut warnings) = match load(&args.config) {
        Ok((config, warnings)) if args.shadow => (config.into_shadow(), warnings),
        Ok(loaded) => loaded,
        Err(errors) => {
            journal::report(Priority::Error, errors);
            return Ok(Exit::Usage);
        }
    };
    if !args.check {
        return (service.run)(config, &args.config, warnings);
    }
    if let Some(exit) = as_owner::check(args, &config)? {
        return Ok(exit);
    }
    match (service.check)(&config, &args.config) {
        Ok(more) => warnings.extend(more),
        Err(errors) => {
            journal::report(Priority::Error, errors);
            return Ok(Exit::Usage);
        }
    }
    for warning in &warnings {
        journal::report(Priority::Warning, warning);
    }
    write!(pipe::stdout(), "{}", config.effective().text)?;
    Ok(Exit::Ok)
}
