//! Runs the trials of a sweep and counts their results. This module must never recommend a row: it only marks the rows that no
//! other row beats on every measure.

use crate::ordered_parallel::all_in_order;
use pgfo_simulator::{Profile, Scenario, SimNanos, Timings, trial};
use serde::Serialize;

/// With fewer samples, the 95th percentile cannot be distinguished from the maximum.
const P95_SAMPLES_MIN: usize = 20;

/// The results for one row of the grid.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Row {
    /// `heartbeat.interval`, milliseconds.
    pub(super) heartbeat_ms: u64,
    /// `escalation.attempts`.
    pub(super) attempts: u8,
    /// `escalation.interval`, milliseconds.
    pub(super) interval_ms: u64,
    /// The probe timeout, in milliseconds.
    pub(super) timeout_ms: u64,
    /// `lease.duration`, milliseconds.
    pub(super) lease_ms: u64,
    /// The simulated time with only transient faults, in milliseconds.
    pub(super) quiet_ms: u64,
    /// The number of failovers in that time. They are false, because there was no permanent failure.
    pub(super) false_failovers: u64,
    /// How often in that time the guard fenced a writable primary because its lease expired.
    pub(super) lease_fences: u64,
    pub(super) failures: u64,
    /// The number of failures after which no member took over in time.
    pub(super) not_recovered: u64,
    /// The median time from the failure until another member had taken over, in milliseconds.
    pub(super) median_ms: Option<u64>,
    /// The 95th percentile, or `None` if there were fewer than 20 recoveries, which is too few to compute it.
    pub p95_ms: Option<u64>,
    pub(super) max_ms: Option<u64>,
    /// Whether no other row is at least as good on every measure and better on one.
    pub(super) pareto: bool,
}

/// The parameters of the trials.
#[derive(Clone, Debug)]
pub(super) struct Trials {
    pub(super) profile: Profile,
    /// The cluster to simulate. Each row replaces its timings.
    pub(super) base: Scenario,
    pub(super) grid: Vec<Timings>,
    /// The number of failures, and of periods of transient faults, per row.
    pub(super) seeds: u64,
    /// The length of a period of transient faults, in milliseconds.
    pub(super) noise_ms: u64,
    pub(super) threads: usize,
}

impl Trials {
    /// Runs all rows, and calls `done` after each.
    pub(super) fn run(&self, done: impl FnMut()) -> Vec<Row> {
        let mut rows = all_in_order(self.threads, self.grid.iter(), |timings| self.row(timings), done);
        mark(&mut rows);
        rows
    }

    fn row(&self, timings: &Timings) -> Row {
        let base = Scenario { timings: timings.clone(), ..self.base.clone() };
        let (mut false_failovers, mut lease_fences, mut not_recovered) = (0, 0, 0);
        let mut times = Vec::new();
        for seed in 0..self.seeds {
            let quiet = trial(&self.profile.noise(&base, seed, self.noise_ms), SimNanos(0), false);
            false_failovers += quiet.promotions;
            lease_fences += quiet.guard_fences;
            let (scenario, at_ms) = self.profile.failure(&base, seed);
            match trial(&scenario, SimNanos::from_millis(at_ms), true).promoted {
                Some((_, took)) => times.push(took.as_millis()),
                None => not_recovered += 1,
            }
        }
        times.sort_unstable();
        // Use the nearest-rank method: at least `p` percent of the recoveries took no longer.
        let rank = |p: usize| (times.len() * p).div_ceil(100).max(1) - 1;
        let percentile = |p: usize| times.get(rank(p)).copied();
        Row {
            heartbeat_ms: timings.heartbeat_ms,
            attempts: timings.escalation_attempts,
            interval_ms: timings.escalation_ms,
            timeout_ms: timings.probe_ms,
            lease_ms: timings.lease_ms,
            quiet_ms: self.noise_ms * self.seeds,
            false_failovers,
            lease_fences,
            failures: self.seeds,
            not_recovered,
            median_ms: percentile(50),
            p95_ms: percentile(95).filter(|_| times.len() >= P95_SAMPLES_MIN),
            max_ms: percentile(100),
            pareto: false,
        }
    }
}

/// Returns the measures by which rows are compared. Smaller is better for each of them.
fn merits(row: &Row) -> [u64; 5] {
    let never = u64::MAX;
    [
        row.false_failovers,
        row.lease_fences,
        row.not_recovered,
        row.median_ms.unwrap_or(never),
        row.p95_ms.or(row.max_ms).unwrap_or(never),
    ]
}

fn mark(rows: &mut [Row]) {
    let all: Vec<[u64; 5]> = rows.iter().map(merits).collect();
    for (row, own) in rows.iter_mut().zip(&all) {
        let beats = |other: &[u64; 5]| other != own && other.iter().zip(own).all(|(a, b)| a <= b);
        row.pareto = !all.iter().any(beats);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_another_beats_is_not_marked() {
        let row = |false_failovers, median_ms| Row {
            false_failovers,
            median_ms: Some(median_ms),
            p95_ms: Some(median_ms),
            ..Row::default()
        };
        let mut rows = [row(0, 900), row(2, 400), row(2, 900), row(0, 900)];
        mark(&mut rows);
        assert_eq!(rows.map(|r| r.pareto), [true, true, false, true]);
    }
}
