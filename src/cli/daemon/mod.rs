//! `pgfo daemon`: runs a member. It starts the actors and stops them cleanly, but decides nothing.

mod ahead;
mod answers;
mod apart;
mod archive_gap;
mod as_owner;
mod assemble;
mod attaching;
mod beside;
mod certificate;
mod changing_members;
mod disk;
mod duplicates;
mod ending;
mod exposure;
mod faults;
mod forcing;
mod foreseen;
mod guarding;
mod history;
mod hooks;
mod listen;
mod losses;
mod members;
mod naming;
mod obstacles;
mod own_parts;
mod pausing;
mod preferring;
mod preflight;
mod promotable;
mod rejoining;
mod rejoins;
mod renumbered;
mod restarting;
mod seen;
mod serving;
mod settings;
mod shadowing;
mod sites;
mod start_checks;
mod status;
mod switching;
mod switchover_checks;

use crate::cli::exit::Exit;
use crate::cli::{logging, pipe};
use crate::config::Config;
use crate::events::SHADOW;
use crate::os::{begin_anew, go_to_root_directory};
use anyhow::Context as _;
use slog::{o, warn};
use std::io::Write as _;
use std::path::PathBuf;

/// How the daemon's main loop ended.
enum Ended {
    With(Exit),
    /// The member list changed, so the daemon has to restart.
    ToBeginAnew,
}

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
            anstream::eprintln!("{errors}");
            return Ok(Exit::Usage);
        }
    };
    if args.check
        && let Some(exit) = as_owner::check(args, &config)?
    {
        return Ok(exit);
    }
    let listen = match preflight::look(&config, &args.config) {
        Ok((more, listen)) => {
            warnings.extend(more);
            listen
        }
        Err(errors) => {
            anstream::eprintln!("{errors}");
            return Ok(Exit::Usage);
        }
    };
    if args.check {
        let control = config.node.run_directory.join(super::CONTROL_SOCKET);
        let settings = settings::settings(&config);
        if let Some(why) = renumbered::renumbered_since(&config.log.directory, &control, &settings) {
            anstream::eprintln!("{}: member: {why}", args.config.display());
            return Ok(Exit::Usage);
        }
        for warning in &warnings {
            anstream::eprintln!("{warning}");
        }
        write!(pipe::stdout(), "{}", config.effective().text)?;
        return Ok(Exit::Ok);
    }
    let path =
        std::path::absolute(&args.config).context("could not resolve the path of the configuration file")?;
    let me = format!("{}{}", config.node.name, if config.shadow { SHADOW } else { "" });
    if !crate::allocator::return_large_buffers() {
        anstream::eprintln!(
            "pgfo: could not configure the allocator to release large freed buffers; the daemon's memory use may grow"
        );
    }
    let (logger, guard) = logging::to_stderr(config.log.level, config.log.format, o!("member" => me));
    for warning in &warnings {
        warn!(logger, "{}", warning);
    }
    go_to_root_directory().context("could not change to the root directory")?;
    let system = actix::System::new();
    let served = system.block_on(assemble::serve(config, path, listen, logger, guard));
    let why = match served {
        Ok(Ended::With(exit)) => return Ok(exit),
        // M6: the restart keeps the process, and therefore the lease. The guard enforces the lease meanwhile.
        Ok(Ended::ToBeginAnew) => {
            drop(system);
            anyhow::Error::from(begin_anew()).context("could not restart the daemon with the new member list")
        }
        Err(why) => why,
    };
    // The configuration was validated, so a failure here may be temporary, such as a port that is still in use. The text log
    // was closed when `serve` returned.
    anstream::eprintln!("pgfo: the daemon is exiting: {why:#}");
    Ok(Exit::Internal)
}
