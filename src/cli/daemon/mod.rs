//! `pgfo daemon`: runs a member. Puts the actors together, and ends them in order; decides nothing.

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

/// How a daemon's service ended.
enum Ended {
    With(Exit),
    /// Its members are others now.
    ToBeginAnew,
}

/// Arguments of `pgfo daemon`.
#[derive(clap::Args, Debug)]
pub struct DaemonArgs {
    /// Configuration file.
    #[arg(long, short, value_name = "FILE", default_value = "/etc/pgfo/pgfo.toml")]
    pub config: PathBuf,
    /// Reads and checks the configuration, prints it as it takes effect, and ends.
    #[arg(long)]
    pub check: bool,
    /// Watches and votes with the others' shadows, and changes nothing: for a trial beside another failover manager, or none.
    /// Its log lies beside the daemon's own.
    #[arg(long)]
    pub shadow: bool,
}

/// Runs the daemon until it is told to end.
///
/// # Errors
/// When it can't start; what happens later is in the logs.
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
    let path = std::path::absolute(&args.config).context("the configuration's path")?;
    let me = format!("{}{}", config.node.name, if config.shadow { SHADOW } else { "" });
    if !crate::allocator::return_large_buffers() {
        anstream::eprintln!("pgfo: the allocator keeps large buffers that were freed: the daemon may grow");
    }
    let (logger, guard) = logging::to_stderr(config.log.level, config.log.format, o!("member" => me));
    for warning in &warnings {
        warn!(logger, "{}", warning);
    }
    go_to_root_directory().context("changing to the root directory")?;
    let system = actix::System::new();
    let served = system.block_on(assemble::serve(config, path, listen, logger, guard));
    let why = match served {
        Ok(Ended::With(exit)) => return Ok(exit),
        // M6: the process stays, and with it the lease, which the guard holds meanwhile.
        Ok(Ended::ToBeginAnew) => {
            drop(system);
            anyhow::Error::from(begin_anew()).context("beginning anew with other members")
        }
        Err(why) => why,
    };
    // The configuration was checked: what fails now, such as a port that is still taken, may pass. The text log has
    // ended with what it served.
    anstream::eprintln!("pgfo: the daemon ends: {why:#}");
    Ok(Exit::Internal)
}
