//! The disturbances, and the target that applies to each.

use clap::ValueEnum as _;
use serde::Serialize;
use std::time::Duration;

/// How much longer than without pgfo the outage of a surviving primary may be.
pub(super) const BEYOND_PLAIN_MAX: Duration = Duration::from_millis(1_500);
/// How much longer than the lease the outage of a failover may be.
const BEYOND_LEASE_MAX: Duration = Duration::from_millis(700);
/// The documented time within which a primary with hung storage is replaced.
const HUNG_STORAGE_MAX: Duration = Duration::from_secs(20);

/// A disturbance that passes by itself.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands::bench) enum Kind {
    AllLinks,
    AllDisks,
    PrimaryLink,
    PrimaryHost,
    PrimaryDisk,
    VoterStopped,
    Overload,
    MemoryPressure,
}

/// The members' timing, on which the targets depend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    pub(super) lease: Duration,
    pub(super) stall: Duration,
}

/// What the clients of one cluster saw of one disturbance.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Seen {
    pub(super) sessions_survived: bool,
    pub(super) failovers: u64,
    /// The longest time without a commit on any member.
    pub(super) outage_ms: u64,
}

/// What pgfo must achieve in a disturbance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(super) enum Target {
    /// No successor could do better, so the sessions survive.
    NoBetterSuccessor,
    /// The stall is tolerated, so the sessions survive.
    Tolerated,
    /// One failover ends the outage, unless the disturbance ends before the failover is due.
    Failover { within_ms: u64, may_survive: bool },
}

impl Kind {
    pub(super) fn name(self) -> String {
        self.to_possible_value().unwrap_or_default().get_name().to_owned()
    }

    /// Returns whether the disturbance uses so much of the machine that it would distort others.
    pub(super) const fn is_load(self) -> bool {
        matches!(self, Self::Overload | Self::MemoryPressure)
    }

    pub(super) const fn needs_disks(self) -> bool {
        matches!(self, Self::AllDisks | Self::PrimaryDisk)
    }

    pub(super) fn target(self, length: Duration, tolerance: Tolerance) -> Target {
        let failover = |within: Duration| Target::Failover {
            within_ms: within.as_millis() as u64,
            may_survive: length <= within,
        };
        match self {
            Self::VoterStopped | Self::Overload | Self::MemoryPressure => Target::NoBetterSuccessor,
            _ if length < tolerance.stall => Target::Tolerated,
            Self::AllLinks | Self::AllDisks => Target::NoBetterSuccessor,
            Self::PrimaryLink | Self::PrimaryHost => failover(tolerance.lease + BEYOND_LEASE_MAX),
            Self::PrimaryDisk => failover(HUNG_STORAGE_MAX),
        }
    }
}

impl Seen {
    pub(super) const fn is_ridden_out(self) -> bool {
        self.sessions_survived && self.failovers == 0
    }
}

impl Target {
    pub(super) const fn is_reached(self, pgfo: Seen, plain: Seen) -> bool {
        let survives =
            pgfo.is_ridden_out() && pgfo.outage_ms <= plain.outage_ms + BEYOND_PLAIN_MAX.as_millis() as u64;
        match self {
            Self::NoBetterSuccessor | Self::Tolerated => survives,
            Self::Failover { within_ms, may_survive } => {
                pgfo.failovers == 1 && pgfo.outage_ms <= within_ms || may_survive && survives
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_reached(kind: Kind, secs: u64, sessions_survived: bool, failovers: u64, outage_ms: u64) -> bool {
        let tolerance = Tolerance { lease: Duration::from_secs(4), stall: Duration::from_millis(2_420) };
        let plain = Seen { sessions_survived: true, failovers: 0, outage_ms: secs * 1_000 };
        let target = kind.target(Duration::from_secs(secs), tolerance);
        target.is_reached(Seen { sessions_survived, failovers, outage_ms }, plain)
    }

    #[test]
    fn sessions_must_survive_unless_a_successor_does_better() {
        assert!(is_reached(Kind::AllLinks, 30, true, 0, 31_500));
        assert!(!is_reached(Kind::AllLinks, 30, true, 0, 31_501));
        assert!(!is_reached(Kind::AllLinks, 30, false, 0, 30_000));
        assert!(!is_reached(Kind::PrimaryLink, 2, false, 1, 3_000));
    }

    #[test]
    fn a_long_stall_of_the_primary_needs_one_failover_in_time() {
        assert!(is_reached(Kind::PrimaryHost, 6, false, 1, 4_700));
        assert!(!is_reached(Kind::PrimaryHost, 6, false, 1, 4_701));
        assert!(!is_reached(Kind::PrimaryHost, 6, false, 2, 4_000));
        assert!(!is_reached(Kind::PrimaryHost, 6, true, 0, 6_000));
        assert!(is_reached(Kind::PrimaryDisk, 6, true, 0, 6_000));
        assert!(!is_reached(Kind::PrimaryDisk, 30, true, 0, 30_000));
    }
}
