//! One module per subcommand. Each parses its arguments and runs the command, but decides nothing about failover.

pub mod acknowledge;
pub mod adopt;
pub mod call;
pub mod cert;
pub mod check;
pub mod clone;
mod commit_check;
pub mod config;
mod consent;
pub mod daemon;
mod difference;
pub mod events;
mod exclusion;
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
pub mod import;
pub mod incident;
pub mod init;
pub mod invite;
pub mod join;
mod keys;
pub mod leave;
pub mod member;
mod member_hosts;
mod member_trial;
pub mod overrides;
pub(crate) mod owner;
pub mod pause;
pub mod pgbouncer;
pub mod pipe;
mod plan;
pub mod postgres;
pub mod rejoin;
pub mod reload;
pub mod replay;
mod report;
mod request;
pub mod restart;
pub mod rotate;
mod servers;
mod standby_configuration;
pub mod status;
pub mod supervise;
pub mod switchover;
pub mod upgrade;
pub mod vip;
mod wait;
pub mod width;

use anyhow::Context as _;
use pgfo_config::Config;
use pgfo_system::control::{CONTROL_SOCKET, Client, ClientError, Request};
use std::path::{Path, PathBuf};

/// The configuration file that a command reads unless `--config` names another one.
const DEFAULT_CONFIG: &str = "/etc/pgfo/pgfo.toml";

/// Selects the member whose daemon a command contacts.
#[derive(clap::Args, Debug, Clone)]
pub struct Target {
    /// Configuration file of the member whose daemon to contact.
    #[arg(long, short, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    pub config: PathBuf,
}

/// Loads the configuration for a command that only talks to the daemon. An invalid file is reported, and the last valid one is used.
pub fn load(path: &Path) -> anyhow::Result<Config> {
    load_file(path).or_else(|why| {
        let (config, _) = Config::load_or_last_valid(path).map_err(|_| anyhow::anyhow!("{why}"))?;
        anstream::eprintln!(
            "warning: the last valid configuration is used, because the file is invalid: {why}"
        );
        Ok(config)
    })
}

/// Loads the configuration file itself, ignoring warnings.
pub fn load_file(path: &Path) -> anyhow::Result<Config> {
    Config::load(path).map(|(config, _)| config).map_err(|errors| anyhow::anyhow!("{errors}"))
}

/// Loads the configuration for a command that runs programs or writes files. Root cannot trust the daemon's copy of it.
fn load_to_act(path: &Path) -> anyhow::Result<Config> {
    if rustix::process::geteuid().is_root() { load_file(path) } else { load(path) }
}

/// K5: refuses a command that changes the members, the credentials or the settings on a witness. The other members would refuse it.
fn require_data_member(config: &Config) -> Result<(), pgfo_host::exit::Refusal> {
    let why = || {
        format!(
            "{} is a witness, which may not change that: run the command on a data member",
            config.node.name
        )
    };
    config.postgres.as_ref().map(drop).ok_or_else(|| pgfo_host::exit::Refusal::refused(why()))
}

/// Loads the configuration that names the event log, for a command that was given no log.
fn own_config(config: Option<&Path>) -> anyhow::Result<Config> {
    let context =
        "no event log was specified, and the configuration that names this host's log could not be loaded";
    load(config.unwrap_or(Path::new(DEFAULT_CONFIG))).context(context)
}

/// Connects to the configured daemon.
pub fn connect(config: &Config) -> Result<Client, ClientError> {
    Client::connect(&config.node.run_directory.join(CONTROL_SOCKET))
}

/// Sends one request to the configured daemon. It uses a new connection each time, because the daemon closes idle connections.
pub(crate) fn ask(config: &Config, request: &Request) -> Result<serde_json::Value, ClientError> {
    connect(config)?.call(request)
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
