//! The overrides: values that `pgfo replication`, `pgfo timing` and `pgfo set` have set for the whole cluster. The daemon cannot write the
//! configuration file, so each member stores them next to its event log. They take precedence over the file.

use super::edition::{Override, merge_entries};
use super::keys::{Member, Replication};
use super::near_log::{read_near_log, store_near_log};
use super::plans::Plans;
use super::preset::Preset;
use super::reader::is_set;
use super::table::{Key, Sent};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use toml::de::DeTable;

const FILE: &str = "overrides.json";
pub(super) const REPLICATION_KEYS: [&str; 4] =
    ["replication.mode", "replication.standbys", "replication.policy", "replication.confirm"];

/// TOML that may hold a secret.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Debug)]
#[debug("TomlText")]
pub struct TomlText(pub String);

/// All overrides. This type is stored and sent as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overrides {
    pub replication: Override<Replication>,
    pub timing: Override<Preset>,
    /// Whether a file without `replication.mode` means quorum commit. Until the cluster is known to be ready for that, such a file
    /// means asynchronous replication, as it does to the members of earlier releases.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub default_mode_applies: bool,
    /// The keys of `pgfo set`, each with its value in TOML. An empty value stands for a key that is not set.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, Override<TomlText>>,
    #[serde(skip_serializing_if = "Plans::is_empty")]
    pub plans: Plans,
}

impl Overrides {
    /// Returns the newer one of each override.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let settings = merge_entries(&self.settings, &other.settings);
        let (replication, timing) = (self.replication.max(other.replication), self.timing.max(other.timing));
        let default_mode_applies = self.default_mode_applies || other.default_mode_applies;
        Self { replication, timing, default_mode_applies, settings, plans: self.plans.merged(&other.plans) }
    }

    /// Returns the part that a witness may see.
    #[must_use]
    pub fn for_witness(mut self) -> Self {
        self.settings.retain(|key, _| Key::named(key).is_some_and(|key| key.sent == Sent::ToWitness));
        self
    }

    /// Returns whether no command has ever set an override.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Reads the overrides that belong to the event log in `directory`.
    pub fn read(directory: &Path) -> io::Result<Self> {
        Ok(read_near_log(directory, FILE)?.unwrap_or_default())
    }

    /// Stores the overrides for the event log in `directory`. Returns the file, or removes it if there are none.
    pub fn store(&self, directory: &Path) -> io::Result<Option<std::path::PathBuf>> {
        store_near_log(directory, FILE, Some(self).filter(|it| !it.is_empty()))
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
    pub(super) text: FileText,
}

/// The text of the file, to which the keys of `pgfo set` are applied. Its form makes no difference between two configurations.
#[derive(Clone, Debug, Default, Eq)]
pub(super) struct FileText(pub(super) Arc<TomlText>);

impl PartialEq for FileText {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl FileChoices {
    pub(super) fn new(
        table: &DeTable<'_>,
        replication: Replication,
        preset: Preset,
        timing_keys: impl Iterator<Item = &'static str>,
    ) -> Self {
        let keys = timing_keys.chain(REPLICATION_KEYS).chain([
            "timing.preset",
            "escalation.attempts",
            "rejoin.mode",
        ]);
        Self { replication, preset, keys: keys.filter(|key| is_set(table, key)).collect(), ..Self::default() }
    }

    /// Returns whether the file lists more than one member. That of `pgfo init` does not.
    pub fn has_other_members(&self) -> bool {
        self.members.len() > 1
    }

    /// Returns whether the file sets `key`, which must be a timing key, a key of `[replication]` or `rejoin.mode`.
    pub fn sets(&self, key: &str) -> bool {
        self.keys.contains(&key)
    }
}
