//! The overrides: values that `pgfo replication` and `pgfo timing` have set for the whole cluster. The daemon cannot write the
//! configuration file, so each member stores them next to its event log. They take precedence over the file.

use super::finding::ConfigFault;
use super::listed::{read_near_log, store_near_log};
use super::replication::Replication;
use super::schema::Config;
use super::timing;
use super::validate_times::LeaseTimes;
use super::words::{FencingMode, Preset};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use toml::de::DeTable;

const FILE: &str = "overrides.json";
const REPLICATION_KEYS: [&str; 3] = ["replication.mode", "replication.standbys", "replication.policy"];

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

/// What the file says about the settings that an override or a preset can replace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileChoices {
    pub replication: Replication,
    pub preset: Preset,
    /// Those of the keys that the file sets.
    keys: Vec<&'static str>,
}

impl FileChoices {
    pub(super) fn new(table: &DeTable<'_>, replication: Replication, preset: Preset) -> Self {
        let is_set = |path: &&str| {
            path.split_once('.').is_some_and(|(section, key)| {
                table
                    .get(section)
                    .and_then(|it| it.get_ref().as_table())
                    .is_some_and(|it| it.contains_key(key))
            })
        };
        let keys = timing::keys().chain(REPLICATION_KEYS).chain(["timing.preset", "rejoin.mode"]);
        Self { replication, preset, keys: keys.filter(is_set).collect() }
    }

    /// Returns whether the file sets `key`, which must be a timing key, a key of `[replication]` or `rejoin.mode`.
    pub fn sets(&self, key: &str) -> bool {
        self.keys.contains(&key)
    }
}

impl Config {
    /// Returns this configuration with other overrides. A preset that does not fit the timing keys in the file is not applied,
    /// because the member must still be able to start. [`Config::preset_conflict`] reports it.
    #[must_use]
    pub fn with_overrides(&self, overrides: Overrides) -> Self {
        let mut new = Self { overrides, ..self.clone() };
        new.apply_replication(overrides.replication.value.unwrap_or(self.file.replication));
        let fits = |preset: &Preset| self.check_preset(*preset).is_ok();
        let preset = overrides.timing.value.filter(fits).unwrap_or(self.file.preset);
        if preset != self.timing.preset {
            new.apply_preset(preset);
        }
        new
    }

    /// Returns why the preset that a command has set is not applied on this member.
    pub fn preset_conflict(&self) -> Option<ConfigFault> {
        self.check_preset(self.overrides.timing.value?).err()
    }

    fn check_preset(&self, preset: Preset) -> Result<(), ConfigFault> {
        let mut tried = self.clone();
        tried.apply_preset(preset);
        let times = LeaseTimes::of(&tried);
        match times.reserve_fits().and_then(|()| times.outlasts_one_lost_heartbeat()) {
            Err(fault) if self.fencing.mode != FencingMode::Off => {
                let keys = tried.keys_hiding_preset().join(", ");
                let problem =
                    format!("the preset \"{preset}\" does not fit {keys} in the file: {}", fault.problem);
                Err(ConfigFault::new(problem, "remove those keys from the file, and restart the daemon"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the keys of the file that have no effect because of an override, and an override that has no effect.
    pub(super) fn override_warnings(&self) -> Vec<(&'static str, ConfigFault)> {
        let hidden = |command: &str, value: String| {
            ConfigFault::new(
                format!("the key has no effect, because `pgfo {command}` has set {value} for the cluster"),
                format!(
                    "change it with `pgfo {command}`, or return to the files with `pgfo {command} reset`"
                ),
            )
        };
        let (file, now) = (self.file.replication, self.replication);
        let differs = [
            file.mode != now.mode,
            now.is_quorum() && file.standbys != now.standbys,
            now.is_quorum() && file.policy != now.policy,
        ];
        let keys = REPLICATION_KEYS
            .into_iter()
            .zip(differs)
            .filter(|(key, differs)| *differs && self.file.sets(key));
        let mut warnings: Vec<_> =
            keys.map(|(key, _)| (key, hidden("replication", now.to_string()))).collect();
        if self.file.sets("timing.preset") && self.file.preset != self.timing.preset {
            warnings
                .push(("timing.preset", hidden("timing", format!("the preset \"{}\"", self.timing.preset))));
        }
        warnings.extend(self.preset_conflict().map(|fault| ("timing.preset", fault)));
        warnings
    }

    /// Returns the comment that the effective text has in a section whose values come from an override.
    pub(super) fn override_comment(&self, section: &str) -> Option<String> {
        let Overrides { replication, timing } = self.overrides;
        let (command, edition, file) = match section {
            "[replication]" => replication
                .value
                .map(|_| ("replication", replication.edition, self.file.replication.to_string()))?,
            "[timing]" => timing
                .value
                .filter(|preset| *preset == self.timing.preset)
                .map(|_| ("timing", timing.edition, self.file.preset.to_string()))?,
            _ => return None,
        };
        Some(format!("# Set by `pgfo {command}` (edition {edition}). The file would give: {file}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{RejoinMode, ReplicationMode, ReplicationPolicy};

    /// The file as release 0.3 writes it.
    const SAMPLE: &str = include_str!("../../tests/golden/overrides.json");
    const STRICT: Replication =
        Replication { mode: ReplicationMode::Quorum, standbys: 2, policy: ReplicationPolicy::Strict };
    const OVERRIDES: Overrides = Overrides {
        replication: Override { edition: 3, value: Some(STRICT) },
        timing: Override { edition: 1, value: Some(Preset::Fast) },
    };

    fn config(rest: &str) -> Config {
        Config::example("a:1", "b:1", rest)
    }

    #[test]
    fn the_stored_format_is_stable_and_outlives_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let (log, file) = (dir.path().join("log"), dir.path().join("log.overrides.json"));
        OVERRIDES.store(&log).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), SAMPLE.trim_end());
        assert_eq!(Overrides::read(&log).unwrap(), OVERRIDES);
        Overrides::default().store(&log).unwrap();
        assert!(!file.exists() && Overrides::read(&log).unwrap().is_empty());
    }

    #[test]
    fn all_members_arrive_at_the_same_overrides_in_any_order() {
        let other = Overrides {
            replication: Override { edition: 3, value: Some(Replication::default()) },
            timing: Override { edition: 2, value: None },
        };
        let merged = Overrides { replication: OVERRIDES.replication, timing: other.timing };
        assert_eq!((OVERRIDES.merged(other), other.merged(OVERRIDES)), (merged, merged));
    }

    #[test]
    fn an_override_hides_the_file_until_it_is_reset() {
        let file = config("replication.mode = 'asynchronous'\ntiming.preset = 'tolerant'");
        let set = file.with_overrides(OVERRIDES);
        assert_eq!((set.sync_policy(), set.rejoin.mode), (STRICT.sync_policy(3), RejoinMode::Rewind));
        let keys: Vec<_> = set.override_warnings().into_iter().map(|(key, _)| key).collect();
        assert_eq!((keys, set.lease.duration.as_millis()), (vec!["replication.mode", "timing.preset"], 700));
        assert!(
            set.effective().text.contains("(edition 1). The file would give: tolerant\npreset = \"fast\"")
        );
        let reset = set.with_overrides(Overrides {
            replication: Override { edition: 4, value: None },
            timing: Override { edition: 2, value: None },
        });
        assert_eq!((reset.effective(), reset.sync_policy().edition), (file.effective(), 4));
    }

    #[test]
    fn a_preset_that_would_fence_a_healthy_primary_is_not_applied() {
        let set = config("heartbeat.interval = '1s'").with_overrides(OVERRIDES);
        assert_eq!((set.timing.preset, set.replication), (Preset::Default, STRICT));
        assert!(set.preset_conflict().unwrap().problem.contains("heartbeat.interval = \"1s\""));
    }
}
