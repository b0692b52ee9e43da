//! Owns the trials of a sweep and what is counted in them. It must never prefer a row: it marks those that no
//! other row beats in everything.

use crate::lab::in_order::all_in_order;
use crate::simulator::{Profile, Scenario, SimNanos, Timings, trial};
use serde::Serialize;

/// Of fewer samples, the 95th percentile is the longest, or less than it.
const P95_SAMPLES_MIN: usize = 20;

/// What one row of the grid came to.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Row {
    /// `heartbeat.interval`, milliseconds.
    pub(super) heartbeat_ms: u64,
    /// `escalation.attempts`.
    pub(super) attempts: u8,
    /// `escalation.interval`, milliseconds.
    pub(super) interval_ms: u64,
    /// Time-out of a probe, milliseconds.
    pub(super) timeout_ms: u64,
    /// `lease.duration`, milliseconds.
    pub(super) lease_ms: u64,
    /// Simulated time with nothing but what passes by itself, milliseconds.
    pub(super) quiet_ms: u64,
    /// Take-overs in it: nothing was wrong for good.
    pub(super) false_failovers: u64,
    /// Fences of a primary that accepted writes in it, by its guard at the lease's end.
    pub(super) lease_fences: u64,
    pub(super) failures: u64,
    /// Of them, those that nobody took over from in time.
    pub(super) not_recovered: u64,
    /// From the failure until another had taken over: median, milliseconds.
    pub(super) median_ms: Option<u64>,
    /// The 95th percentile; `None` of fewer than 20 that recovered: no such share of them can be told.
    pub p95_ms: Option<u64>,
    pub(super) max_ms: Option<u64>,
    /// Whether no other row is at least as good in everything and better in something.
    pub(super) pareto: bool,
}

/// What is tried.
#[derive(Clone, Debug)]
pub(super) struct Trials {
    pub(super) profile: Profile,
    /// The cluster, its timings aside.
    pub(super) base: Scenario,
    pub(super) grid: Vec<Timings>,
    /// Failures, and stretches of noise, a row.
    pub(super) seeds: u64,
    /// Length of a stretch of noise, milliseconds.
    pub(super) noise_ms: u64,
    pub(super) threads: usize,
}

impl Trials {
    /// Runs all rows, telling `done` after each.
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
        // The nearest rank: at least so many of a hundred took no longer.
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

/// The smaller the better, each of them.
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
