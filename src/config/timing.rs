//! The timing presets: sets of values for the timing keys. A key that is set in the file takes precedence over the preset.

use super::finding::ConfigFault;
use super::keys::Lease;
use super::preset::Preset;
use super::schema::Config;
use super::shown::Toml;
use super::table::{Key, Table, Unset, literal};
use super::units::duration_text;
use super::values;
use pgfo_replay::Nanos;

/// The default lease duration when other timing settings are customized. Those settings may have been chosen for this default
/// of earlier releases.
const LEASE_BESIDE_OWN_TIMES: Nanos = Nanos::from_millis(5_000);

/// The time from the end of a network outage to the next renewal: a connection attempt that began too early, the pause after it,
/// the handshake, and the wait for a heartbeat, with one second for each.
const RECONNECTION_MS: u64 = 4_000;

/// Returns the keys that a preset gives a value.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    Key::all().filter(|key| matches!(key.unset, Unset::Presets(_))).map(|key| key.path)
}

/// Returns the values of a timing key in the named presets.
fn presets(key: &str) -> Option<[Nanos; 3]> {
    let Unset::Presets(texts) = Key::named(key)?.unset else { return None };
    Some(texts.map(|text| literal(text, values::duration)))
}

impl Preset {
    /// Returns the value of a timing key in this preset.
    pub fn value(self, key: &str) -> Option<Nanos> {
        let [default, fast, tolerant] = presets(key)?;
        Some(match self {
            Self::Default => default,
            Self::Fast => fast,
            Self::Tolerant => tolerant,
            Self::Stall(seconds) => derived(key, u64::from(seconds) * 1_000, tolerant),
        })
    }

    /// Returns [`Config::tolerated_stall`] for a file that sets no timing key.
    pub fn tolerated_stall(self) -> Nanos {
        let value = |key| self.value(key).unwrap_or_default();
        let lease = Lease { duration: value("lease.duration") };
        tolerated_stall(&lease, value("fencing.reserve"), value("heartbeat.interval"))
    }
}

/// Returns the value with which the primary survives a stall. The keys that the stall does not affect are those of `tolerant`.
fn derived(key: &str, stall_ms: u64, tolerant: Nanos) -> Nanos {
    let millis = |key| Preset::Tolerant.value(key).unwrap_or_default().as_millis();
    let counted_ms = stall_ms + RECONNECTION_MS + millis("fencing.reserve") + millis("heartbeat.interval");
    let counted_per_second = Lease { duration: Nanos::from_millis(1_000) }.counted().as_millis();
    let lease = Nanos::from_millis(counted_ms.div_ceil(counted_per_second) * 1_000);
    match key {
        "lease.duration" => lease,
        // The last of the three retries begins after the stall, even if the probes before it failed at once.
        "escalation.interval" => Nanos::from_millis(stall_ms / 2),
        "escalation.not_serving_max" | "escalation.sign_of_life_max" => lease.max(tolerant),
        _ => tolerant,
    }
}

const fn tolerated_stall(lease: &Lease, reserve: Nanos, interval: Nanos) -> Nanos {
    Nanos(lease.counted().0.saturating_sub(reserve.0.saturating_add(interval.0)))
}

impl Config {
    /// Returns each timing key with its field and its value in the current preset.
    fn times(&mut self) -> impl Iterator<Item = (&'static str, &mut Nanos, Nanos)> {
        let preset = self.timing.preset;
        let probes = self.heartbeat.times().chain(self.escalation.times());
        let all = probes.chain(self.election.times()).chain(self.lease.times()).chain(self.fencing.times());
        all.filter_map(move |(key, field)| Some((key, field, preset.value(key)?)))
    }

    /// Gives each timing key that the file does not set its value in `preset`.
    pub(super) fn apply_preset(&mut self, preset: Preset) {
        self.timing.preset = preset;
        let file = self.file.clone();
        let is_changed =
            |(key, value): (&Key, Toml)| matches!(key.unset, Unset::Default(it) if it != value.shown);
        let mut has_own_times = self.escalation.values().any(is_changed);
        for (key, field, value) in self.times() {
            if file.sets(key) {
                has_own_times |= *field != value;
            } else {
                *field = value;
            }
        }
        if preset == Preset::Default && has_own_times && !file.sets("lease.duration") {
            self.lease.duration = LEASE_BESIDE_OWN_TIMES;
        }
    }

    /// Returns the keys in the file that replace a value of the preset, each as `key = value`.
    pub fn keys_hiding_preset(&self) -> Vec<String> {
        let hiding = |(key, field, value): (&str, &mut Nanos, Nanos)| {
            let varies = presets(key) != Some([value; 3]);
            (self.file.sets(key) && varies && *field != value)
                .then(|| format!("{key} = \"{}\"", duration_text(*field)))
        };
        self.clone().times().filter_map(hiding).collect()
    }

    /// Checks that no key in the file keeps the primary from surviving the stall that the preset names.
    pub(super) fn survives_chosen_stall(&self) -> Result<(), ConfigFault> {
        let Preset::Stall(seconds) = self.timing.preset else { return Ok(()) };
        let escalation = &self.escalation;
        let limits = [
            (
                self.tolerated_stall().as_millis().saturating_sub(RECONNECTION_MS),
                &["lease.duration", "fencing.reserve", "heartbeat.interval"][..],
            ),
            (escalation.total().as_millis(), &["escalation.attempts", "escalation.interval"]),
            (escalation.not_serving_max.as_millis(), &["escalation.not_serving_max"]),
            (escalation.sign_of_life_max.as_millis(), &["escalation.sign_of_life_max"]),
        ];
        let too_short = limits.into_iter().filter(|(limit_ms, _)| *limit_ms < u64::from(seconds) * 1_000);
        let keys: Vec<_> =
            too_short.flat_map(|(_, keys)| keys).copied().filter(|key| self.file.sets(key)).collect();
        if keys.is_empty() {
            return Ok(());
        }
        Err(ConfigFault::new(
            format!(
                "the primary would not survive a stall of {seconds} s, because the file sets {}",
                keys.join(", ")
            ),
            "remove those keys from the file, and restart the daemon",
        ))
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
        tolerated_stall(&self.lease, self.fencing.reserve, self.heartbeat.interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reload_changes;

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
    fn every_chosen_stall_is_survived_and_a_lost_host_is_detected_within_the_lease() {
        for seconds in crate::STALL_SECONDS.map(u64::from) {
            let it = config(&format!("timing.preset = '{seconds}s'"));
            let (stall, heartbeat, escalation) =
                (Nanos::from_millis(seconds * 1_000), &it.heartbeat, &it.escalation);
            assert_eq!(it.tolerated_stall().as_millis() / 1_000, seconds + 4);
            assert!(escalation.total().0 - escalation.timeout.0 >= stall.0, "{seconds}");
            assert!(escalation.not_serving_max.min(escalation.sign_of_life_max) > stall, "{seconds}");
            assert!(heartbeat.interval.0 + heartbeat.timeout.0 + escalation.total().0 < it.lease.duration.0);
            assert!(escalation.timeout.0 < escalation.interval.0 + 2 * heartbeat.interval.0, "{seconds}");
        }
    }

    #[test]
    fn a_stall_that_a_key_in_the_file_would_cut_short_is_refused() {
        let overrides = serde_json::from_str(r#"{"timing":{"edition":1,"value":"30s"}}"#).unwrap();
        let conflict = |line: &str| config(line).with_overrides(&overrides).preset_conflict();
        for (key, value) in [
            ("lease.duration", "'33s'"),
            ("escalation.attempts", "2"),
            ("escalation.not_serving_max", "'20s'"),
        ] {
            assert!(conflict(&format!("{key} = {value}")).unwrap().problem.ends_with(key));
        }
        assert!(conflict("lease.duration = '40s'").is_none());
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
