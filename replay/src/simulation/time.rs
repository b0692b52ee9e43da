//! Simulated time, and each host's boot-time clock, which runs a little fast or slow.

use crate::stamp::{BootNanos, Nanos};
use serde::{Deserialize, Serialize};

/// True time since the simulation began, in nanoseconds. No member ever sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SimNanos(pub u64);

impl SimNanos {
    /// Returns the instant `millis` milliseconds after the beginning.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis * 1_000_000)
    }

    /// Returns this instant moved forward.
    pub const fn plus(self, length: Nanos) -> Self {
        Self(self.0.saturating_add(length.0))
    }

    /// Returns the time from `earlier` to this instant, zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Nanos {
        Nanos(self.0.saturating_sub(earlier.0))
    }
}

/// The value of a host's boot-time clock at boot. It is not zero, so that instants long in the past can be represented.
const BOOT_OFFSET: u64 = 20_000_000_000;

/// `CLOCK_BOOTTIME` of one boot of one host.
#[derive(Clone, Copy, Debug)]
pub struct HostClock {
    booted_at: SimNanos,
    /// How fast this clock runs, in parts per million. It is within ±10 000, so two clocks differ by at most 2 %.
    ppm: i64,
}

impl HostClock {
    /// Creates the clock of one boot.
    pub const fn new(booted_at: SimNanos, ppm: i64) -> Self {
        Self { booted_at, ppm }
    }

    /// Returns the clock's value at the true time `now`.
    pub fn boot(&self, now: SimNanos) -> BootNanos {
        let elapsed = now.0.saturating_sub(self.booted_at.0);
        // Up to five hours fit into 64-bit arithmetic. 128-bit division is many times slower.
        let local = match elapsed.checked_mul(self.rate()) {
            Some(product) => product / MILLION,
            None => narrow(u128::from(elapsed) * u128::from(self.rate()) / u128::from(MILLION)),
        };
        BootNanos(BOOT_OFFSET.saturating_add(local))
    }

    /// Returns the first instant at which the clock shows `boot` or more.
    pub fn instant(&self, boot: BootNanos) -> SimNanos {
        let local = boot.0.saturating_sub(BOOT_OFFSET);
        let elapsed = match local.checked_mul(MILLION) {
            Some(product) => product.div_ceil(self.rate()),
            None => narrow((u128::from(local) * u128::from(MILLION)).div_ceil(u128::from(self.rate()))),
        };
        SimNanos(self.booted_at.0.saturating_add(elapsed))
    }

    /// Returns the nanoseconds that this clock counts per million true nanoseconds.
    const fn rate(&self) -> u64 {
        MILLION.saturating_add_signed(self.ppm)
    }
}

const MILLION: u64 = 1_000_000;

fn narrow(wide: u128) -> u64 {
    u64::try_from(wide).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_is_never_early() {
        for ppm in [-10_000, -1, 0, 3, 9_999] {
            let clock = HostClock::new(SimNanos(12_345), ppm);
            // The last value is too large for 64-bit arithmetic.
            for local in [0, 1, 4_900_000_001, 90_000_000_000_123] {
                let boot = BOOT_OFFSET + local;
                let at = clock.instant(BootNanos(boot));
                assert!(clock.boot(at) >= BootNanos(boot));
                assert!(at.0 == 12_345 || clock.boot(SimNanos(at.0 - 2)) < BootNanos(boot));
            }
        }
    }
}
