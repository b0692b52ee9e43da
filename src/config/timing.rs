//! The timing presets: named sets of values for the timing keys. A key that is set in the file takes precedence over the preset.

use super::reader::Section;
use super::schema::{Config, Timing};
use super::units::duration_text;
use super::values;
use super::words::Preset;
use crate::core::Nanos;

/// The default of `escalation.attempts` in every preset.
pub(super) const ATTEMPTS: u32 = 3;
/// The default lease duration when other timing settings are customized. Those settings may have been chosen for this default
/// of earlier releases.
const LEASE_BESIDE_OWN_TIMES: Nanos = Nanos::from_millis(5_000);

/// A timing key, its place in the configuration, and its milliseconds in the presets `default`, `fast` and `tolerant`.
type Key = (&'static str, fn(&mut Config) -> &mut Nanos, [u64; 3]);

/// No preset has a longer heartbeat interval than the default one: see [`Config::longest_heartbeat_interval`].
const KEYS: [Key; 15] = [
    ("heartbeat.interval", |c| &mut c.heartbeat.interval, [1_000, 150, 1_000]),
    ("heartbeat.timeout", |c| &mut c.heartbeat.timeout, [1_000, 150, 3_000]),
    ("heartbeat.reconnect_interval", |c| &mut c.heartbeat.reconnect_interval, [10_000; 3]),
    ("escalation.interval", |c| &mut c.escalation.interval, [300, 30, 1_500]),
    ("escalation.timeout", |c| &mut c.escalation.timeout, [1_000, 200, 2_500]),
    ("escalation.sign_of_life_max", |c| &mut c.escalation.sign_of_life_max, [60_000; 3]),
    ("escalation.not_serving_max", |c| &mut c.escalation.not_serving_max, [10_000, 10_000, 30_000]),
    ("escalation.recovery_max", |c| &mut c.escalation.recovery_max, [300_000; 3]),
    ("escalation.proof_interval", |c| &mut c.escalation.proof_interval, [30_000; 3]),
    ("election.testimony_timeout", |c| &mut c.election.testimony_timeout, [150, 50, 750]),
    ("election.rank_delay", |c| &mut c.election.rank_delay, [200, 100, 1_000]),
    ("election.retry_interval", |c| &mut c.election.retry_interval, [1_000, 100, 1_000]),
    ("election.freeze_timeout", |c| &mut c.election.freeze_timeout, [2_000, 2_000, 5_000]),
    ("lease.duration", |c| &mut c.lease.duration, [4_000, 700, 10_000]),
    ("fencing.reserve", |c| &mut c.fencing.reserve, [500, 100, 1_000]),
];

pub(super) fn read(mut section: Section<'_, '_>) -> Timing {
    Timing { preset: section.or("preset", values::word, Preset::Default) }
}

/// Returns the keys that a preset gives a value.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    KEYS.iter().map(|(key, ..)| *key)
}

impl Preset {
    /// Returns the value of a timing key in this preset.
    pub fn value(self, key: &str) -> Option<Nanos> {
        let (.., values) = KEYS.iter().find(|(name, ..)| *name == key)?;
        Some(Nanos::from_millis(values[self as usize]))
    }
}

impl Config {
    /// Gives each timing key that the file does not set its value in `preset`.
    pub(super) fn apply_preset(&mut self, preset: Preset) {
        self.timing.preset = preset;
        let mut has_own_times = self.escalation.attempts != ATTEMPTS;
        for (key, place, values) in KEYS {
            let value = Nanos::from_millis(values[preset as usize]);
            if self.file.sets(key) {
                has_own_times |= *place(self) != value;
            } else {
                *place(self) = value;
            }
        }
        if preset == Preset::Default && has_own_times && !self.file.sets("lease.duration") {
            self.lease.duration = LEASE_BESIDE_OWN_TIMES;
        }
    }

    /// Returns the keys in the file that replace a value of the preset, each as `key = value`.
    pub fn keys_hiding_preset(&self) -> Vec<String> {
        let mut config = self.clone();
        let varies =
            |(key, _, values): &&Key| self.file.sets(key) && values.iter().any(|it| *it != values[0]);
        let hiding = |(key, place, values): &Key| {
            let value = *place(&mut config);
            (value != Nanos::from_millis(values[self.timing.preset as usize]))
                .then(|| format!("{key} = \"{}\"", duration_text(value)))
        };
        KEYS.iter().filter(varies).filter_map(hiding).collect()
    }

    /// Returns the longest heartbeat interval that a change of the preset can give the members. Timeouts that stay fixed while a
    /// process runs are based on it.
    pub fn longest_heartbeat_interval(&self) -> Nanos {
        match Preset::Default.value("heartbeat.interval") {
            Some(default) if !self.file.sets("heartbeat.interval") => default,
            _ => self.heartbeat.interval,
        }
    }

    /// Returns the longest stall of the primary's host or network that cannot end its lease.
    pub const fn tolerated_stall(&self) -> Nanos {
        let needed = self.fencing.reserve.0.saturating_add(self.heartbeat.interval.0);
        Nanos(self.lease.counted().0.saturating_sub(needed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::reload_changes;

    fn config(rest: &str) -> Config {
        Config::example("a:1", "b:1", rest)
    }

    #[test]
    fn every_preset_suits_quorum_commit_and_detects_a_lost_host_within_its_lease() {
        for (name, stall) in [("default", 2_420), ("fast", 436), ("tolerant", 7_800)] {
            let it = config(&format!("timing.preset = '{name}'"));
            let (heartbeat, lease) = (&it.heartbeat, it.lease.duration.0);
            assert!(lease >= 4 * heartbeat.interval.0, "{name}");
            assert!(heartbeat.interval.0 + heartbeat.timeout.0 + it.escalation.total().0 < lease, "{name}");
            // Otherwise the tracker would take the last retry for lost, and begin again.
            assert!(it.escalation.timeout.0 < it.escalation.interval.0 + 2 * heartbeat.interval.0, "{name}");
            assert!(heartbeat.interval <= it.longest_heartbeat_interval(), "{name}");
            assert_eq!(it.tolerated_stall(), Nanos::from_millis(stall), "{name}");
        }
    }

    #[test]
    fn a_key_in_the_file_hides_the_preset() {
        let it = config("timing.preset = 'fast'\nlease.duration = '2s'\nheartbeat.interval = '150ms'");
        assert_eq!((it.lease.duration.as_millis(), it.fencing.reserve.as_millis()), (2_000, 100));
        assert_eq!(it.keys_hiding_preset(), ["lease.duration = \"2s\""]);
        assert_eq!(config("timing.preset = 'fast'\nescalation.attempts = 2").lease.duration.as_millis(), 700);
    }

    #[test]
    fn a_reload_changes_the_lease_only_together_with_the_preset() {
        let lease = |old: &str, new: &str| {
            let (old, new) = (config(old), config(new).replacing(&config(old)));
            reload_changes(&old, &new).ok().map(|_| new.lease.duration.as_millis())
        };
        assert_eq!(lease("", "timing.preset = 'fast'"), Some(700));
        assert_eq!(lease("timing.preset = 'tolerant'", ""), Some(4_000));
        assert_eq!(lease("lease.duration = '9s'", "timing.preset = 'fast'"), Some(700));
        assert_eq!(lease("", "timing.preset = 'fast'\nlease.duration = '2s'"), None);
    }
}
