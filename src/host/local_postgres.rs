//! Builds the commands and the rejoin job for the local PostgreSQL instance from the configuration.

use crate::exit::Refusal;
use anyhow::Context as _;
use pgfo_api::upgrade::{Phase, Record};
use pgfo_config::{Config, Keep, Postgres, RejoinMode};
use pgfo_postgres::rejoin::{Allowed, Job};
use pgfo_postgres::{ConnInfo, Connector, Environment};
use pgfo_postgres::{PgCtl, PgCtlCommands};

/// Returns the configured commands to start, stop and reload PostgreSQL.
pub fn control(postgres: &pgfo_config::Postgres) -> anyhow::Result<PgCtl> {
    let defaults = PgCtlCommands::default();
    let or = |own: &Option<pgfo_config::CommandLine>, default: String| {
        own.as_ref().map_or(default, |line| line.expose().to_owned())
    };
    let commands = PgCtlCommands {
        start: or(&postgres.start_command, defaults.start),
        stop: or(&postgres.stop_command, defaults.stop),
        reload: or(&postgres.reload_command, defaults.reload),
    };
    PgCtl::new(&postgres.bin_directory, &postgres.data_directory, commands)
        .context("invalid start, stop or reload command")
}

/// Returns the job that makes this member follow `primary`.
pub fn job(config: &Config, postgres: &Postgres, primary: &str, rebuild: bool) -> Result<Job, Refusal> {
    // U1: the data may be the only way back.
    let is_source = |it: &Record| {
        it.phase == Phase::Returning && it.discards_new && it.plan.keep.as_ref() == Some(&config.node.name)
    };
    let upgrade = crate::upgrade::record(&config.log.directory)?;
    if let Some(record) = upgrade.as_ref().filter(|it| it.phase == Phase::Stopped || is_source(it)) {
        let (what, remedy) = record.describe(&config.node.name);
        return Err(Refusal::refused(format!("{what}; {remedy}")));
    }
    let member = config.membership.members().iter().find(|member| member.name == primary);
    let Some(conninfo) = member.and_then(|member| member.conninfo.as_ref()) else {
        return Err(Refusal::refused(format!(
            "{primary}, the primary, has no conninfo in the configuration"
        )));
    };
    let connector = |text: &str, whose: &str| {
        let conninfo = ConnInfo::parse(text, &Environment::of_process());
        conninfo.and_then(Connector::new).with_context(|| format!("conninfo of {whose}"))
    };
    Ok(Job {
        member: config.node.name.clone(),
        data_dir: postgres.data_directory.clone(),
        bin_dir: postgres.bin_directory.clone(),
        state_dir: config.log.directory.clone(),
        local: connector(postgres.conninfo.expose(), "[postgres]")?,
        primary: primary.to_owned(),
        primary_connector: connector(conninfo.expose(), primary)?,
        source: None,
        copy_command: None,
        copy_rate_max: config.rejoin.copy_rate_max.map(|rate| rate.0),
        daemon: None,
        allowed: Allowed {
            rebuild: rebuild || config.rejoin.mode == RejoinMode::Rebuild,
            keep_copy: config.rejoin.keep == Keep::Copy,
            ..Allowed::default()
        },
        start_margin: config.settings().start_margin(),
        replaced_major: upgrade
            .filter(|it| matches!(it.phase, Phase::Open | Phase::Complete))
            .map(|it| it.old.major),
    })
}
