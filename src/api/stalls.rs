//! The longest stalls that the primaries have had, compared with the stalls that the timing tolerates.

use crate::words::words;
use pgfo_config::{Config, Preset, STALL_SECONDS};
use serde::{Deserialize, Serialize};
use std::time::{Duration, UNIX_EPOCH};

/// The number of days for which a stall is remembered.
pub const STALL_DAYS: u64 = 30;
/// A suggested duration is a multiple of this many seconds.
const SUGGESTION_STEP: u8 = 5;

words! {
    #[derive(PartialOrd, Ord)]
    StallKind {
        /// The primary had no contact with the voters that its lease needs.
        Host = "host",
        /// The storage of its data directory did not respond.
        Storage = "storage",
    }
}

impl StallKind {
    /// Returns the longest stall of this kind that a preset tolerates.
    pub fn tolerated_ms(self, preset: Preset) -> u64 {
        match self {
            Self::Host => preset.tolerated_stall().as_millis(),
            Self::Storage => preset.value("escalation.not_serving_max").unwrap_or_default().as_millis(),
        }
    }
}

/// One stall of a primary. Longer stalls sort later. This type is stored and sent as JSON.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stall {
    pub length_ms: u64,
    /// When the stall ended, in milliseconds since 1970.
    pub ended_ms: u64,
    pub kind: StallKind,
    pub member: String,
}

impl Stall {
    const fn is_near(&self, tolerated_ms: u64) -> bool {
        self.length_ms >= tolerated_ms / 4 * 3
    }
}

/// The longest recent stall of one kind, and its limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallMargin {
    pub kind: StallKind,
    pub tolerated_ms: u64,
    pub longest: Option<Stall>,
    /// Whether that stall took at least three quarters of the tolerated time.
    pub near_limit: bool,
    /// The argument of `pgfo timing` that leaves more room, if the stall is near the limit and there is one.
    pub suggested: Option<Preset>,
}

impl StallMargin {
    /// Returns the margin for each kind of stall.
    pub fn all(config: &Config, stalls: &[Stall]) -> Vec<Self> {
        let (host, storage) = (config.tolerated_stall(), config.escalation.not_serving_max);
        Self::within([(StallKind::Host, host.as_millis()), (StallKind::Storage, storage.as_millis())], stalls)
    }

    fn within(limits: [(StallKind, u64); 2], stalls: &[Stall]) -> Vec<Self> {
        let longest = |kind| stalls.iter().filter(|stall| stall.kind == kind).max();
        // One preset must suit both kinds, and must lower neither limit.
        let suits = |preset: &Preset| {
            limits.iter().all(|&(kind, current_ms)| {
                let tolerated_ms = kind.tolerated_ms(*preset);
                tolerated_ms >= current_ms && longest(kind).is_none_or(|stall| !stall.is_near(tolerated_ms))
            })
        };
        let best = || {
            let durations = STALL_SECONDS.filter(|it| it.is_multiple_of(SUGGESTION_STEP)).map(Preset::Stall);
            let mut presets = [Preset::Default, Preset::Tolerant].into_iter().chain(durations);
            presets.find(suits).unwrap_or(Preset::Stall(*STALL_SECONDS.end()))
        };
        let margin = |(kind, tolerated_ms): (StallKind, u64)| {
            let near_limit = longest(kind).is_some_and(|stall| stall.is_near(tolerated_ms));
            let suggested = near_limit.then(best).filter(|preset| kind.tolerated_ms(*preset) > tolerated_ms);
            Self { kind, tolerated_ms, longest: longest(kind).cloned(), near_limit, suggested }
        };
        limits.map(margin).into()
    }

    const fn subject(&self) -> &'static str {
        match self.kind {
            StallKind::Host => "host or network",
            StallKind::Storage => "storage",
        }
    }

    /// Returns the length, the member and the time of the longest stall.
    fn described(&self) -> Option<String> {
        let Stall { length_ms, ended_ms, member, .. } = self.longest.as_ref()?;
        let ended = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(*ended_ms));
        Some(format!("{} ({member}, {ended})", seconds(*length_ms)))
    }

    /// Describes the longest stall, if there was one.
    pub fn sentence(&self) -> Option<String> {
        let (subject, stall) = (self.subject(), self.described()?);
        Some(format!("The longest stall of the primary's {subject} in {STALL_DAYS} days took {stall}."))
    }

    /// Returns the warning about a stall near the limit, with its remedy.
    pub fn warning(&self) -> Option<String> {
        let stall = self.described().filter(|_| self.near_limit)?;
        let remedy = self.suggested.map_or_else(
            || "no preset tolerates more, so look for the cause on that host".to_owned(),
            |preset| {
                let lease = seconds(preset.value("lease.duration").unwrap_or_default().as_millis());
                format!("run `pgfo timing {preset}` to survive such stalls; replacing a lost host then takes {lease}")
            },
        );
        let (subject, tolerated) = (self.subject(), seconds(self.tolerated_ms));
        Some(format!(
            "the primary's {subject} stalled for {stall}, and the timing tolerates {tolerated}; {remedy}"
        ))
    }
}

/// Formats a time for display, rounded down to a tenth of a second.
pub fn seconds(millis: u64) -> String {
    match (millis / 1000, millis % 1000) {
        (0, _) => format!("{millis} ms"),
        (whole, rest) if rest < 100 => format!("{whole} s"),
        (whole, rest) => format!("{whole}.{} s", rest / 100),
    }
}

#[cfg(test)]
mod tests {
    use super::StallKind::{Host, Storage};
    use super::*;

    #[test]
    fn the_shortest_preset_with_enough_room_is_suggested() {
        for (preset, kind, length_ms, near_limit, suggested) in [
            ("default", Host, 1_700, false, None),
            ("fast", Host, 400, true, Some("default")),
            ("default", Host, 1_900, true, Some("tolerant")),
            ("default", Host, 10_000, true, Some("10s")),
            ("default", Storage, 6_000, false, None),
            ("20s", Storage, 25_000, true, Some("30s")),
            ("default", Host, 55_000, true, Some("60s")),
            ("60s", Host, 55_000, true, None),
        ] {
            let limits = [Host, Storage].map(|kind| (kind, kind.tolerated_ms(preset.parse().unwrap())));
            let stall = Stall { length_ms, ended_ms: 0, kind, member: "a".to_owned() };
            let margin = StallMargin::within(limits, &[stall]).remove(kind as usize);
            let expected = (near_limit, suggested.map(|it| it.parse().unwrap()));
            assert_eq!((margin.warning().is_some(), margin.suggested), expected, "{preset}, {length_ms}");
        }
    }
}
