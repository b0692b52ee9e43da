//! The sequences of plain PostgreSQL commands with which the outages are compared.

use super::Bench;
use super::spread::Spread;
use crate::testbed::takeover::TakeoverFault;
use crate::testbed::{Load, floor};
use std::time::Duration;

/// A manual promotion that takes longer than this ran into PostgreSQL's `wal_retrieve_retry_interval`, which is 5 s by default.
/// pgfo shortens that interval, so the comparison would flatter pgfo. Such runs do not count toward the floor.
const STALLED: Duration = Duration::from_secs(1);
/// Under load, a slow run need not have stalled. The interval is therefore shortened to this value, and every run counts.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the number of data members in both clusters of a comparison. Under load, a third copy of the buffers would only cost
/// memory and time.
pub(super) fn data_members(load: Load) -> u8 {
    if load.is_none() { 3 } else { 2 }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Manual {
    Promotion,
    Switchover,
    Restart,
}

impl Manual {
    pub(super) const ALL: [Self; 3] = [Self::Promotion, Self::Switchover, Self::Restart];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Promotion => "manual pg_promote() (the floor)",
            Self::Switchover => "the same after a clean shutdown",
            Self::Restart => "manual restart",
        }
    }

    /// Returns the key in the JSON output. The floor has several keys of its own.
    pub(super) const fn key(self) -> Option<&'static str> {
        match self {
            Self::Promotion => None,
            Self::Switchover => Some("switchover_by_hand"),
            Self::Restart => Some("restart_by_hand"),
        }
    }

    /// Measures the outage once, on a new cluster without daemons.
    pub(super) fn one_run(self, bench: &Bench, clients: u16) -> anyhow::Result<Duration> {
        let fault = match self {
            Self::Promotion if bench.load.is_none() => TakeoverFault::Postmaster,
            Self::Promotion => TakeoverFault::Instance,
            Self::Switchover => TakeoverFault::Stop,
            Self::Restart => TakeoverFault::StopAndStart,
        };
        let retry = (!bench.load.is_none()).then_some(RETRY_INTERVAL);
        Ok(floor::measure(fault, data_members(bench.load), retry, clients, bench.load, &bench.sandbox)?
            .outage)
    }

    pub(super) fn can_stall(self, load: Load) -> bool {
        self != Self::Restart && load.is_none()
    }

    /// Returns the spread of the runs that did not stall, and the number of those that did.
    pub(super) fn summary(self, outages: &[Duration], load: Load) -> (Spread, usize) {
        let (stalled, prompt): (Vec<Duration>, Vec<_>) =
            outages.iter().partition(|outage| self.can_stall(load) && **outage >= STALLED);
        (Spread::of(prompt), stalled.len())
    }
}
