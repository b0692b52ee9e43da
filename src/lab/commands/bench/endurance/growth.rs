//! Tracks the resources that the members' processes use over time, and detects growth.

use super::super::idle;
use crate::testbed::Cluster;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The minimum number of samples of a process that can show a trend.
const SAMPLES_MIN: usize = 16;
/// The minimum observation time. Before this time, a daemon is still filling the cache of its event log.
const SECONDS_MIN: u64 = 20 * 60;
/// The tolerated growth of resident memory, in KiB. This is more than an allocator retains.
const RESIDENT_MAX_KIB: u64 = 1024;
/// The tolerated growth in descriptors or threads. A connection may be opening or closing at any time.
const COUNT_MAX: u64 = 3;

/// One sample: seconds since the start, then resident KiB, descriptors and threads.
type Sample = (u64, [u64; 3]);

/// The samples of every process that was seen, by member, kind of process and PID.
#[derive(Debug, Default)]
pub(super) struct Held(BTreeMap<(String, &'static str, u32), Vec<Sample>>);

impl Held {
    pub(super) fn sample(&mut self, cluster: &Cluster, seconds: u64) {
        for node in cluster.nodes() {
            let daemon = node.daemon_pid().map(|pid| ("daemon", pid));
            for (what, pid) in
                daemon.into_iter().chain(node.guard_pids().into_iter().map(|pid| ("guard", pid)))
            {
                // A process that is exiting right now cannot be sampled.
                let Ok(now) = idle::count(pid) else { continue };
                let held = [now.resident_kib, now.descriptors as u64, now.threads as u64];
                self.0.entry((node.name().to_owned(), what, pid)).or_default().push((seconds, held));
            }
        }
    }

    /// Returns a table with the longest-lived process of each kind on each member, all samples as JSON, and a list of the
    /// resources that grew.
    pub(super) fn judge(&self) -> (String, Value, Vec<String>) {
        let mut text = format!(
            "{:<20}{:>10}{:>16}{:>14}{:>12}\n",
            "first, last", "observed", "resident MB", "descriptors", "threads"
        );
        let mut grown = Vec::new();
        let mut longest: BTreeMap<(&str, &str), &Vec<Sample>> = BTreeMap::new();
        for ((member, what, _), samples) in &self.0 {
            let kept = longest.entry((member.as_str(), *what)).or_insert(samples);
            if samples.len() > kept.len() {
                *kept = samples;
            }
            if seen_for(samples) < SECONDS_MIN {
                continue;
            }
            let bounds = [RESIDENT_MAX_KIB, COUNT_MAX, COUNT_MAX];
            for (at, (name, bound)) in
                ["KiB resident", "descriptors", "threads"].into_iter().zip(bounds).enumerate()
            {
                let values: Vec<u64> = samples.iter().map(|(_, held)| held[at]).collect();
                if let Some((from, to)) = growth(&values, bound) {
                    grown.push(format!("the {what} of {member} grew from {from} to {to} {name}"));
                }
            }
        }
        for ((member, what), samples) in longest {
            let (Some((from, a)), Some((to, b))) = (samples.first(), samples.last()) else { continue };
            let mb = |kib: u64| kib as f64 * 1024.0 / 1e6;
            text += &format!("{:<20}{:>8} s", format!("{member} {what}"), to - from);
            text += &format!(
                "{:>8.1},{:>7.1}{:>8},{:>5}{:>6},{:>5}\n",
                mb(a[0]),
                mb(b[0]),
                a[1],
                b[1],
                a[2],
                b[2]
            );
        }
        if !self.0.values().any(|samples| seen_for(samples) >= SECONDS_MIN) {
            text += &format!("growth is only evaluated after {} minutes\n", SECONDS_MIN / 60);
        }
        let processes = self.0.iter().map(|((member, what, pid), samples)| {
            json!({ "member": member, "process": what, "pid": pid,
                "looks": samples.iter().map(|(at, held)| json!({
                    "seconds": at, "resident_kib": held[0], "descriptors": held[1], "threads": held[2],
                })).collect::<Value>() })
        });
        (text, processes.collect(), grown)
    }
}

fn seen_for(samples: &[Sample]) -> u64 {
    samples.last().map_or(0, |(last, _)| last - samples[0].0)
}

/// Returns the medians of the second and the last quarter, if the last is larger by more than `bound`. The first quarter is
/// ignored, because caches fill during that time.
fn growth(values: &[u64], bound: u64) -> Option<(u64, u64)> {
    let quarter = values.len() / 4;
    let median = |part: &[u64]| {
        let mut part = part.to_vec();
        part.sort_unstable();
        part.get(part.len() / 2).copied().unwrap_or(0)
    };
    let (early, late) = (median(&values[quarter..2 * quarter]), median(&values[values.len() - quarter..]));
    (values.len() >= SAMPLES_MIN && late > early + bound).then_some((early, late))
}

#[cfg(test)]
mod tests {
    use super::growth;

    #[test]
    fn a_leak_is_distinguished_from_a_start_and_from_a_peak() {
        let leaks: Vec<u64> = (0..40).collect();
        assert_eq!(growth(&leaks, 3), Some((15, 35)));
        let fills: Vec<u64> = (0..40).map(|n| n.min(9)).collect();
        assert_eq!(growth(&fills, 3), None);
        let peaks: Vec<u64> = (0..40).map(|n| if n % 5 == 4 { 30 } else { 9 }).collect();
        assert_eq!(growth(&peaks, 3), None);
    }
}
