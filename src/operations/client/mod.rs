//! The client with which every operation and command talks to the local daemon, and through it to the other members.

pub mod call;
pub mod commit_check;
pub mod exclusion;
pub mod pause;
pub mod plans;
pub mod request;
pub mod shutdown;
pub mod switchover;
pub mod wait;
pub mod wal_survey;

use anyhow::Context as _;
use pgfo_api::membership::Members;
use pgfo_api::status::StatusReport;
use pgfo_config::Config;
use pgfo_config::Unit;
use pgfo_host::exit::Refusal;
use pgfo_system::control::{CONTROL_SOCKET, Client, ClientError, Request};
use std::path::Path;
use std::time::Duration;
use wait::{Progress, poll};

/// Loads the configuration file itself, ignoring warnings.
pub fn load_file(path: &Path) -> anyhow::Result<Config> {
    Config::load(path).map(|(config, _)| config).map_err(|errors| anyhow::anyhow!("{errors}"))
}

/// Returns a runtime for the asynchronous calls of a command.
pub fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("could not start the I/O runtime")
}

/// Connects to the configured daemon.
pub fn connect(config: &Config) -> Result<Client, ClientError> {
    Client::connect(&config.node.run_directory.join(CONTROL_SOCKET))
}

/// Sends one request to the configured daemon. It uses a new connection each time, because the daemon closes idle connections.
pub fn ask(config: &Config, request: &Request) -> Result<serde_json::Value, ClientError> {
    connect(config)?.call(request)
}

/// Queries the configured daemon for the status.
pub fn status(config: &Config) -> Result<StatusReport, Refusal> {
    let answer = ask(config, &Request::Status).map_err(|why| Refusal::from(&why))?;
    Ok(serde_json::from_value(answer)
        .context("the daemon runs a different pgfo version than this command")?)
}

/// Polls the daemon until `is_done` accepts its status. On timeout, returns the last reason why it did not.
pub fn await_status(
    config: &Config,
    within: Duration,
    mut is_done: impl FnMut(&StatusReport) -> Result<(), String>,
) -> Result<(), Refusal> {
    poll(within, || {
        Ok(match status(config).map_err(|it| it.why).and_then(|status| is_done(&status)) {
            Ok(()) => Progress::Done(()),
            Err(why) => Progress::Pending(format!(
                "timed out, but the operation may still complete: {why}; see `pgfo status` and {}",
                config.placement.journalctl(Unit::Daemon)
            )),
        })
    })
}

/// Queries the configured daemon for the member list.
pub fn members(config: &Config) -> Result<Members, ClientError> {
    let answer = ask(config, &Request::Members)?;
    serde_json::from_value(answer).map_err(|e| ClientError::Reply(e.to_string()))
}

/// Returns the data members that have not been removed.
pub fn data_members(config: &Config) -> Vec<&str> {
    config.membership.data_members().map(|(_, member)| member.name.as_str()).collect()
}

/// K5: refuses a command that changes the members, the credentials or the settings on a witness. The other members would refuse it.
pub fn require_data_member(config: &Config) -> Result<(), Refusal> {
    let why = || {
        format!(
            "{} is a witness, which may not change that: run the command on a data member",
            config.node.name
        )
    };
    config.postgres.as_ref().map(drop).ok_or_else(|| Refusal::refused(why()))
}
