//! One module per subcommand. Each parses its arguments and runs the command, but decides nothing about failover.

pub mod acknowledge;
pub mod adopt;
pub mod cert;
pub mod check;
pub mod clone;
pub mod config;
mod consent;
pub mod daemon;
mod difference;
mod each_cluster;
pub mod events;
pub mod explain;
pub mod first_process;
pub mod generate;
pub mod guard;
pub mod haproxy;
pub mod harden;
pub mod help;
mod home;
pub mod hook;
mod host;
pub mod http;
mod http_option;
mod idle_unit;
pub mod import;
pub mod incident;
pub mod init;
pub mod invite;
pub mod join;
mod keys;
pub mod leave;
pub mod location;
pub mod maintenance;
pub mod member;
mod member_hosts;
mod member_move;
mod member_trial;
mod migration;
pub mod overrides;
pub(crate) mod owner;
pub mod pause;
pub mod pgbouncer;
pub mod pipe;
mod plan;
pub mod postgres;
mod recovery;
pub mod rejoin;
pub mod reload;
pub mod replay;
mod report;
pub mod restart;
pub mod restore;
pub mod rotate;
pub mod schedule;
pub mod select;
mod servers;
mod shutdown;
mod standby_configuration;
pub mod status;
pub mod supervise;
pub mod switchover;
pub mod upgrade;
pub mod verify;
pub mod vip;
pub mod width;
mod writable;

use anyhow::Context as _;
use pgfo_config::{Config, Placement};
use pgfo_operations::client::{ask, commit_check, exclusion, request, require_data_member, wait};
use std::path::{Path, PathBuf};

pub use pgfo_operations::client::{call, connect, load_file};

/// Returns the configuration that the variable `PGFO_CONFIG` names. The image and the daemon's unit set it.
fn config_of_environment() -> Option<PathBuf> {
    std::env::var_os("PGFO_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Returns the configuration file that a command reads unless `--config` names another one.
fn default_config() -> PathBuf {
    config_of_environment().unwrap_or_else(|| Placement::First.config())
}

/// Selects the member whose daemon a command contacts.
#[derive(clap::Args, Debug, Clone)]
pub struct Target {
    /// Configuration file of the member whose daemon to contact.
    #[arg(long, short, value_name = "FILE", default_value_os_t = default_config())]
    pub config: PathBuf,
}

/// Loads the configuration for a command that only talks to the daemon. An invalid file is reported, and the last valid one is used.
pub fn load(path: &Path) -> anyhow::Result<Config> {
    load_file(path).or_else(|why| {
        let note = || {
            select::note_on_others(&Placement::of_file(path))
                .map(|note| format!("\n{note}"))
                .unwrap_or_default()
        };
        let (config, _) = Config::load_or_last_valid(path).map_err(|_| anyhow::anyhow!("{why}{}", note()))?;
        pgfo_system::eprint_line!(
            "warning: the last valid configuration is used, because the file is invalid: {why}"
        );
        Ok(config)
    })
}

/// Loads the configuration for a command that runs programs or writes files. Root cannot trust the daemon's copy of it.
fn load_to_act(path: &Path) -> anyhow::Result<Config> {
    if rustix::process::geteuid().is_root() { load_file(path) } else { load(path) }
}

/// Loads the configuration that names the event log, for a command that was given no log.
fn own_config(config: Option<&Path>) -> anyhow::Result<Config> {
    let context =
        "no event log was specified, and the configuration that names this host's log could not be loaded";
    load(config.unwrap_or(&default_config())).map(with_own_log).context(context)
}

/// Returns the configuration of the shadow, on a host where only a shadow has run.
fn with_own_log(config: Config) -> Config {
    let shadow = config.clone().into_shadow();
    if shadow.log.directory.exists() && !config.log.directory.exists() { shadow } else { config }
}

#[cfg(test)]
mod tests {
    use pgfo_host::exit::Exit;

    #[test]
    fn wrong_usage_is_what_clap_says() {
        let error = clap::Command::new("pgfo").try_get_matches_from(["pgfo", "--no-such"]).unwrap_err();
        assert_eq!(error.exit_code(), i32::from(Exit::Usage.code()));
    }
}
