//! Combines the file with the overrides, which take precedence over it, and with the defaults that depend on either of them.

use super::finding::ConfigFault;
use super::keys::Replication;
use super::overrides::{Overrides, REPLICATION_KEYS};
use super::preset::Preset;
use super::schema::Config;
use super::tags::{NO_SYNC, TagValue};
use super::validate_times::LeaseTimes;
use super::words::{FencingMode, RejoinMode, ReplicationMode};
use pgfo_events::SyncPolicy;

impl Config {
    /// Sets `[replication]`, and the default of `rejoin.mode`, which depends on it. In quorum mode, a former primary has no
    /// acknowledged commit after the fork, and the cluster lacks a copy until that member has rejoined.
    pub(super) fn apply_replication(&mut self) {
        let replication = self.overrides.replication.value.unwrap_or_else(|| self.replication_of_file());
        self.replication = replication;
        if !self.file.sets("rejoin.mode") && self.setting("rejoin.mode").is_none_or(str::is_empty) {
            self.rejoin.mode = if replication.is_quorum() { RejoinMode::Rewind } else { RejoinMode::Manual };
        }
    }

    /// Returns the mode that applies without an override.
    pub fn replication_of_file(&self) -> Replication {
        match self.file.sets("replication.mode") || self.overrides.default_mode_applies {
            true => self.file.replication,
            false => Replication { mode: ReplicationMode::Asynchronous, ..self.file.replication },
        }
    }

    /// Returns whether the operator has chosen no mode, and the cluster has not changed to the default yet.
    pub fn awaits_default_mode(&self) -> bool {
        self.overrides.replication.value.is_none() && self.replication_of_file() != self.file.replication
    }

    /// Returns the policy that this member is configured for.
    pub fn sync_policy(&self) -> SyncPolicy {
        self.replication.sync_policy(self.overrides.replication.edition)
    }

    /// Returns whether this member has the tag `nosync`.
    pub fn is_nosync(&self) -> bool {
        self.node.tags.get(NO_SYNC) == Some(&TagValue::Boolean(true))
    }

    /// Returns this configuration with other overrides. A preset that does not fit the timing keys in the file is not applied,
    /// because the member must still be able to start. [`Config::preset_conflict`] reports it.
    #[must_use]
    pub fn with_overrides(&self, overrides: &Overrides) -> Self {
        let mut new = Self { overrides: overrides.clone(), ..self.clone() };
        if overrides.settings != self.overrides.settings {
            new.apply_settings();
        }
        new.apply_replication();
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
            _ => tried.survives_chosen_stall(),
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
            now.is_quorum() && file.confirm != now.confirm,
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
        warnings.extend(self.keys_hidden_by_settings());
        warnings.extend(self.preset_conflict().map(|fault| ("timing.preset", fault)));
        warnings
    }

    /// Returns the comment that the effective text has in a section whose values come from an override.
    pub(super) fn override_comment(&self, section: &str) -> Option<String> {
        let Overrides { replication, timing, .. } = self.overrides;
        let (command, edition, file) = match section {
            "[replication]" if self.awaits_default_mode() && self.postgres.is_some() && !self.shadow => {
                let default = self.file.replication;
                return Some(format!(
                    "# No mode is chosen. The cluster changes to {default} once it is ready for that."
                ));
            }
            "[replication]" => replication
                .value
                .map(|_| ("replication", replication.edition, self.file.replication.to_string()))?,
            "[timing]" => timing
                .value
                .filter(|preset| *preset == self.timing.preset)
                .map(|_| ("timing", timing.edition, self.file.preset.to_string()))?,
            _ => {
                let keys: Vec<_> =
                    self.settings_of(section.trim_matches(['[', ']'])).map(|it| it.0).collect();
                return (!keys.is_empty()).then(|| format!("# Set by `pgfo set`: {}", keys.join(", ")));
            }
        };
        Some(format!("# Set by `pgfo {command}` (edition {edition}). The file would give: {file}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Override, ReplicationPolicy, check_synchronous_name};

    /// The file as release 0.3 writes it.
    const SAMPLE: &str = include_str!("../../tests/golden/overrides.json");
    const STRICT: Replication = Replication {
        mode: ReplicationMode::Quorum,
        standbys: 2,
        policy: ReplicationPolicy::Strict,
        confirm: crate::Confirm::Any,
    };

    fn strict_and_fast() -> Overrides {
        Overrides {
            replication: Override { edition: 3, value: Some(STRICT) },
            timing: Override { edition: 1, value: Some(Preset::Fast) },
            ..Overrides::default()
        }
    }

    #[test]
    fn the_recorded_override_of_confirm_opens() {
        let recorded: Overrides =
            serde_json::from_str(include_str!("../../tests/golden/overrides-with-confirm.json")).unwrap();
        assert_eq!(config("").with_overrides(&recorded).replication.confirm, crate::Confirm::OtherLocation);
    }

    #[test]
    fn the_default_mode_applies_once_the_cluster_is_ready_unless_another_is_chosen() {
        let ready: Overrides =
            serde_json::from_str(include_str!("../../tests/golden/overrides-with-default-mode.json"))
                .unwrap();
        let waiting = config("");
        assert!(waiting.awaits_default_mode());
        assert_eq!(waiting.cluster_wide(), config("replication.mode = 'asynchronous'").cluster_wide());
        let changed = waiting.with_overrides(&Overrides::default().merged(&ready));
        assert_eq!((changed.replication, changed.rejoin.mode), (Replication::default(), RejoinMode::Rewind));
        assert!(changed.replication.is_quorum() && !changed.awaits_default_mode());
        assert!(!changed.into_shadow().replication.is_quorum());

        let by_file = config("replication.mode = 'asynchronous'");
        assert!(!by_file.awaits_default_mode() && !by_file.with_overrides(&ready).replication.is_quorum());
        // The operator's command wins against a change that happens at the same time.
        let replication = Override { value: Some(Replication::ASYNCHRONOUS), ..ready.replication };
        let by_command = ready.merged(&Overrides { replication, ..Overrides::default() });
        assert!(!waiting.with_overrides(&by_command).replication.is_quorum());
    }

    fn config(rest: &str) -> Config {
        Config::example("a:1", "b:1", rest)
    }

    #[test]
    fn the_stored_format_is_stable_and_outlives_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let (log, file) = (dir.path().join("log"), dir.path().join("log.overrides.json"));
        strict_and_fast().store(&log).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), SAMPLE.trim_end());
        assert_eq!(Overrides::read(&log).unwrap(), strict_and_fast());
        Overrides::default().store(&log).unwrap();
        assert!(!file.exists() && Overrides::read(&log).unwrap().is_empty());
    }

    #[test]
    fn all_members_arrive_at_the_same_overrides_in_any_order() {
        let other = Overrides {
            replication: Override { edition: 3, value: Some(Replication::ASYNCHRONOUS) },
            timing: Override { edition: 2, value: None },
            ..strict_and_fast()
        };
        let merged = Overrides {
            replication: strict_and_fast().replication,
            timing: other.timing,
            ..strict_and_fast()
        };
        assert_eq!(
            (strict_and_fast().merged(&other), other.merged(&strict_and_fast())),
            (merged.clone(), merged)
        );
    }

    #[test]
    fn an_override_hides_the_file_until_it_is_reset() {
        let file = config("replication.mode = 'asynchronous'\ntiming.preset = 'tolerant'");
        let set = file.with_overrides(&strict_and_fast());
        assert_eq!((set.sync_policy(), set.rejoin.mode), (STRICT.sync_policy(3), RejoinMode::Rewind));
        let keys: Vec<_> = set.override_warnings().into_iter().map(|(key, _)| key).collect();
        assert_eq!((keys, set.lease.duration.as_millis()), (vec!["replication.mode", "timing.preset"], 700));
        assert!(
            set.effective().text.contains("(edition 1). The file would give: tolerant\npreset = \"fast\"")
        );
        let reset = set.with_overrides(&Overrides {
            replication: Override { edition: 4, value: None },
            timing: Override { edition: 2, value: None },
            ..strict_and_fast()
        });
        assert_eq!((reset.effective(), reset.sync_policy().edition), (file.effective(), 4));
    }

    #[test]
    fn a_preset_that_would_fence_a_healthy_primary_is_not_applied() {
        let set = config("heartbeat.interval = '1s'").with_overrides(&strict_and_fast());
        assert_eq!((set.timing.preset, set.replication), (Preset::Default, STRICT));
        assert!(set.preset_conflict().unwrap().problem.contains("heartbeat.interval = \"1s\""));
    }

    #[test]
    fn quorum_mode_reaches_the_core_and_rewinds_by_default() {
        let strict = config("replication = { mode = 'quorum', standbys = 2, policy = 'strict' }");
        assert_eq!(
            strict.sync_policy(),
            SyncPolicy { standbys: 2, strict: true, other_location: false, edition: 0 }
        );
        assert_eq!(strict.rejoin.mode, RejoinMode::Rewind);
        assert_eq!(strict.into_shadow().sync_policy(), SyncPolicy::default());
        assert_eq!(
            config("replication.mode = 'quorum'\nrejoin.mode = 'manual'").rejoin.mode,
            RejoinMode::Manual
        );
        assert_eq!(config("replication.policy = 'strict'").sync_policy(), SyncPolicy::default());
        assert!(
            config("node.tags.nosync = true").is_nosync() && !config("node.tags.nosync = false").is_nosync()
        );
        assert!(check_synchronous_name("WalReceiver").is_err() && check_synchronous_name("any").is_ok());
    }
}
