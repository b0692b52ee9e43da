//! Stamps: the numbers that order and date a record. They hold no policy and read no clock.

use core::fmt;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// The number of a record in one member's log. The first record is number 1, and there are no gaps.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[display("#{_0}")]
pub struct Seq(pub u64);

impl Seq {
    /// Returns the number that follows.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Nanoseconds of `CLOCK_BOOTTIME`: the time since the host booted, including time suspended. Values are comparable only within
/// one boot of one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BootNanos(pub u64);

impl BootNanos {
    /// Returns this instant moved forward by `nanos`, saturating.
    pub const fn plus_nanos(self, nanos: u64) -> Self {
        Self(self.0.saturating_add(nanos))
    }

    /// Returns the nanoseconds from `earlier` to `self`, zero if `earlier` is later.
    pub const fn nanos_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Nanoseconds of the wall clock since 1970-01-01 UTC. It may be set at any time, so no election or lease reads it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WallNanos(pub i64);

/// A length of time in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Nanos(pub u64);

impl Nanos {
    /// Returns a length of `millis` milliseconds.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis * 1_000_000)
    }

    /// Returns the whole milliseconds.
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }
}

impl fmt::Display for Nanos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0 / 1_000;
        if micros >= 1_000_000 {
            write!(f, "{}.{:03} s", micros / 1_000_000, micros / 1_000 % 1_000)
        } else {
            write!(f, "{}.{:01} ms", micros / 1_000, micros / 100 % 10)
        }
    }
}
