//! The overrides: values that `pgfo replication` and `pgfo timing` have set for the whole cluster. The daemon cannot write the
//! configuration file, so each member stores them next to its event log. They take precedence over the file.

use super::keys::{Member, Replication};
use super::listed::{read_near_log, store_near_log};
use super::reader::is_set;
use super::words::Preset;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use toml::de::DeTable;

const FILE: &str = "overrides.json";
pub(super) const REPLICATION_KEYS: [&str; 3] =
    ["replication.mode", "replication.standbys", "replication.policy"];

/// One override. The higher edition wins. Two commands that ran at the same time can have the same edition, and the greater
/// value wins then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Override<T> {
    /// Increases with each command. It is 0 until the first one.
    pub edition: u32,
    /// `None` if the file applies.
    pub value: Option<T>,
}

/// All overrides. This type is stored and sent as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overrides {
    pub replication: Override<Replication>,
    pub timing: Override<Preset>,
}

impl Overrides {
    /// Returns the newer one of each override.
    #[must_use]
    pub fn merged(self, other: Self) -> Self {
        Self { replication: self.replication.max(other.replication), timing: self.timing.max(other.timing) }
    }

    /// Returns whether no command has ever set an override.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Reads the overrides that belong to the event log in `directory`.
    pub fn read(directory: &Path) -> io::Result<Self> {
        Ok(read_near_log(directory, FILE)?.unwrap_or_default())
    }

    /// Stores the overrides for the event log in `directory`. Removes the file if there are none.
    pub fn store(self, directory: &Path) -> io::Result<()> {
        store_near_log(directory, FILE, Some(&self).filter(|it| !it.is_empty())).map(drop)
    }
}

/// What the file says about the settings that an override, a preset or the member list can replace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileChoices {
    pub replication: Replication,
    pub preset: Preset,
    pub(super) members: Vec<Member>,
    pub(super) priority: u32,
    /// Those of the keys that the file sets.
    keys: Vec<&'static str>,
}

impl FileChoices {
    pub(super) fn new(
        table: &DeTable<'_>,
        replication: Replication,
        preset: Preset,
        timing_keys: impl Iterator<Item = &'static str>,
    ) -> Self {
        let keys = timing_keys.chain(REPLICATION_KEYS).chain(["timing.preset", "rejoin.mode"]);
        Self { replication, preset, keys: keys.filter(|key| is_set(table, key)).collect(), ..Self::default() }
    }

    /// Returns whether the file sets `key`, which must be a timing key, a key of `[replication]` or `rejoin.mode`.
    pub fn sets(&self, key: &str) -> bool {
        self.keys.contains(&key)
    }
}
