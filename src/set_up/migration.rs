//! The record of a change from another failover manager. It is written before the first step, so that a repeated command continues, and
//! `pgfo leave --hand-back` can restore what was there.

use super::files::{self, Owner};
use super::managers::Manager;
use anyhow::{Context as _, ensure};
use pgfo_config::{Config, Override, Overrides, Placement, Preset, Replication};
use pgfo_events::ListedMember;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::limited;
use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

pub const VERSION: u32 = 1;

/// Only root can read this file, because the manager's environment can hold passwords.
pub fn record_file(placement: &Placement) -> PathBuf {
    placement.directory().join("migration.json")
}

/// This empty file shows the daemon that the command on this host has not run to its end.
pub fn unfinished_file(placement: &Placement) -> PathBuf {
    placement.directory().join("migration.unfinished")
}

/// A lock on this file shows the check before PostgreSQL's start that the former manager has just confirmed that there is no other primary.
/// The lock ends with its command, so an interrupted command permits no later start.
pub fn only_primary_file(placement: &Placement) -> PathBuf {
    format!("/run/pgfo-migration{}.only-primary", placement.suffix()).into()
}

/// The cluster as the former manager knew it. The invitations contain it too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerCluster {
    pub manager: Manager,
    /// The manager's configuration on the host that wrote this.
    pub file: PathBuf,
    pub members: Vec<ListedMember>,
    /// The physical slots that the manager kept for its members.
    pub slots: Vec<String>,
    /// The preset that tolerates the same stalls. It applies at the end, because each join waits for two leases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timing: Option<Preset>,
}

/// A process that the migration stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Launcher {
    Unit {
        name: String,
        was_enabled: bool,
    },
    /// The command line of a process without a permanent unit.
    Command(Vec<String>),
}

/// PostgreSQL's unit, and its state before the migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PostgresUnit {
    pub name: String,
    /// The contents of the unit file, if pgfo writes one.
    pub text: Option<String>,
    pub ran_postgres: bool,
    /// systemd's `UnitFileState`.
    pub state: String,
    /// The word in Debian's `start.conf`.
    pub start_mode: Option<String>,
}

/// The migration of this host. It has no `Debug`, because it may hold passwords.
#[derive(Clone, Serialize, Deserialize)]
pub struct Migration {
    pub version: u32,
    pub former: FormerCluster,
    /// The manager's settings, as the text of a `pgfo.toml`.
    pub imported: String,
    pub overrides: Overrides,
    /// The data directory that the manager controls. A witness of repmgr has one too.
    pub data_dir: Option<PathBuf>,
    /// The manager's command-line program, and the variables that it needs.
    pub tool: PathBuf,
    pub variables: Vec<(String, String)>,
    pub launchers: Vec<Launcher>,
    pub unit: Option<PostgresUnit>,
    /// Whether `pgfo init` ran on this host.
    pub is_first: bool,
    /// Whether the command on this host has run to its end.
    pub is_done: bool,
    #[serde(skip)]
    pub placement: Placement,
}

impl Migration {
    pub fn load(placement: &Placement) -> anyhow::Result<Option<Self>> {
        let file = record_file(placement);
        let bytes =
            if_there(limited::read(&file)).with_context(|| format!("could not read {}", file.display()))?;
        bytes.map(|bytes| Self::parse(&bytes, placement)).transpose()
    }

    fn parse(bytes: &[u8], placement: &Placement) -> anyhow::Result<Self> {
        let file = record_file(placement).display().to_string();
        // The parser's own message could quote a secret.
        let record: Self = serde_json::from_slice(bytes).ok().with_context(|| {
            format!("{file} is damaged: restore it, or delete it to give up the way back")
        })?;
        ensure!(record.version <= VERSION, "a newer release of pgfo wrote {file}: install that release");
        Ok(Self { placement: placement.clone(), ..record })
    }

    pub fn save(&self) -> anyhow::Result<()> {
        match self.is_done {
            true => files::remove(&unfinished_file(&self.placement))?,
            false => files::write(&unfinished_file(&self.placement), "", 0o644, Owner::ROOT)?,
        }
        files::write(&record_file(&self.placement), &serde_json::to_string_pretty(self)?, 0o600, Owner::ROOT)
    }

    pub fn exists(placement: &Placement) -> bool {
        record_file(placement).exists()
    }

    /// Returns the manager's settings as a configuration.
    pub fn imported_config(&self) -> Result<Config, String> {
        let parsed = Config::parse(&self.placement.config(), &self.imported);
        parsed.map(|(config, _)| config).map_err(|errors| errors.to_string())
    }
}

/// Returns the override with which a migrated cluster begins. pgfo leaves `synchronous_standby_names` as the former manager wrote it,
/// until the last data member has joined and resets the override.
pub fn first_override() -> Override<Replication> {
    Override { edition: 1, value: Some(Replication::ASYNCHRONOUS) }
}

/// Returns whether this member's cluster is still being migrated.
pub fn is_open(config: &Config) -> bool {
    config.overrides.replication == first_override() && Migration::exists(&config.placement)
}

/// Returns whether no other member has joined yet, so that this one elects itself.
pub fn is_only_voter(config: &Config) -> bool {
    config.membership.members().iter().all(|it| it.has_vote() == (it.name == config.node.name))
}

/// Returns the fault of a host whose migration or way back has not ended. `config` is `None` if the host has no valid configuration.
pub fn unfinished(placement: &Placement, config: Option<&Config>) -> Option<Finding> {
    let is_unfinished =
        unfinished_file(placement).exists() || config.map_or_else(|| !placement.config().exists(), is_open);
    (Migration::exists(placement) && is_unfinished).then(|| {
        Finding::new(
            Check::Migration,
            "the migration from another failover manager is unfinished, so neither manager fails over",
            "to go on, repeat a command that was interrupted, and run `pgfo join` on each remaining host; if the primary stays stopped \
             because pgfo cannot log in to the standbys, repeat `pgfo init --from` there; to go back, run `pgfo leave --hand-back` on the primary",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recorded_file_is_read_and_written_unchanged() {
        let recorded = include_str!("../../tests/golden/migration.json");
        let parse = |text: &str| Migration::parse(text.as_bytes(), &Placement::First);
        let read = parse(recorded).unwrap();
        assert_eq!(serde_json::to_string_pretty(&read).unwrap(), recorded.trim_end());
        assert!(read.imported_config().is_ok());
        let timed = recorded.replacen("\"slots\":", "\"timing\": \"20s\", \"slots\":", 1);
        assert_eq!(parse(&timed).unwrap().former.timing, Some(Preset::Stall(20)));
        assert!(parse(&recorded.replacen("\"version\": 1", "\"version\": 2", 1)).is_err());
    }
}
