//! `pgfo daemon`: runs a member. This module has the arguments and `--check`; the service is [`crate::daemon`].

mod as_owner;

use crate::cli::pipe;
use crate::config::Config;
use crate::daemon::health::renumbered;
use crate::daemon::settings;
use crate::daemon::startup::preflight;
use crate::exit::Exit;
use crate::journal::{self, Priority};
use std::io::Write as _;
use std::path::PathBuf;

/// Arguments of `pgfo daemon`.
#[derive(clap::Args, Debug)]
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

/// Runs the daemon until it is asked to stop.
///
/// # Errors
/// Returns an error if the daemon cannot start. Later failures are reported in the logs.
pub fn run(args: &DaemonArgs) -> anyhow::Result<Exit> {
    let (config, mut warnings) = match Config::load(&args.config) {
        Ok((config, warnings)) if args.shadow => (config.into_shadow(), warnings),
        Ok(loaded) => loaded,
        Err(errors) => {
            journal::report(Priority::Error, errors);
            return Ok(Exit::Usage);
        }
    };
    if args.check
        && let Some(exit) = as_owner::check(args, &config)?
    {
        return Ok(exit);
    }
    let listen = match preflight::check_host(&config, &args.config) {
        Ok((more, listen)) => {
            warnings.extend(more);
            listen
        }
        Err(errors) => {
            journal::report(Priority::Error, errors);
            return Ok(Exit::Usage);
        }
    };
    if args.check {
        let control = config.node.run_directory.join(crate::control::CONTROL_SOCKET);
        let settings = settings::settings(&config);
        if let Some(why) = renumbered::renumbered_since(&config.log.directory, &control, &settings) {
            journal::report(Priority::Error, format_args!("{}: member: {why}", args.config.display()));
            return Ok(Exit::Usage);
        }
        match crate::daemon::http_files::check(&config, &args.config) {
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
        return Ok(Exit::Ok);
    }
    crate::daemon::run(config, &args.config, listen, &warnings)
}
