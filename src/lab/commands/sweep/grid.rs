//! The grid of a sweep: the combinations of timing settings that the command line selects.

use crate::what_if::refused;
use pgfo_config::read_duration;
use pgfo_core::Nanos;
use pgfo_events::MemberId;
use pgfo_simulator::{Scenario, Timings};

/// A series of heart massages: their number, their interval and their timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Escalation {
    pub(super) attempts: u8,
    pub(super) interval: Nanos,
    /// The timeout for each heart massage, and for each heartbeat's probe.
    pub(super) timeout: Nanos,
}

/// Parses a list such as `500ms,1s,2s`, or a range such as `500ms..2s/4`, which means four evenly spaced values including both
/// ends.
pub(super) fn lengths(text: &str) -> Result<Vec<Nanos>, String> {
    if let Some((from, rest)) = text.split_once("..") {
        let (to, steps) = rest.split_once('/').unwrap_or((rest, "4"));
        let (from, to) = (read_duration(from)?, read_duration(to)?);
        let steps: u64 =
            steps.parse().map_err(|_| format!("{text:?}: {steps:?} is not a valid number of steps"))?;
        if from >= to || !(2..=100).contains(&steps) {
            return Err(format!("{text:?}: write FROM..TO/STEPS, with FROM less than TO and 2 to 100 steps"));
        }
        return Ok((0..steps).map(|i| Nanos(from.0 + (to.0 - from.0) * i / (steps - 1))).collect());
    }
    text.split(',').map(|part| read_duration(part.trim())).collect()
}

/// Parses `3x300ms/1s,2x100ms`: attempts, interval and timeout. The default timeout is 1 s.
pub(super) fn escalations(text: &str) -> Result<Vec<Escalation>, String> {
    let one = |part: &str| {
        let wrong = || {
            format!("{part:?} is not a valid escalation; write ATTEMPTSxINTERVAL/TIMEOUT, such as 3x300ms/1s")
        };
        let (attempts, rest) = part.split_once('x').ok_or_else(wrong)?;
        let attempts: u8 = attempts.parse().ok().filter(|n| (1..=100).contains(n)).ok_or_else(wrong)?;
        let (interval, timeout) = rest.split_once('/').unwrap_or((rest, "1s"));
        Ok(Escalation { attempts, interval: read_duration(interval)?, timeout: read_duration(timeout)? })
    };
    text.split(',').map(|part| one(part.trim())).collect()
}

/// The rows of a sweep.
#[derive(Clone, Debug, Default)]
pub(super) struct Grid {
    /// Every combination that the daemon accepts.
    pub(super) rows: Vec<Timings>,
    /// The number of combinations that the daemon rejects.
    pub(super) left_out: usize,
    /// The reasons for the rejections, without duplicates. Each names the key, the problem and the remedy.
    pub(super) refused: Vec<String>,
}

/// Returns every combination, validated by the same check as a configuration file.
pub(super) fn grid(heartbeats: &[Nanos], escalations: &[Escalation], leases: &[Nanos]) -> Grid {
    let ms = |length: Nanos| length.as_millis().max(1);
    let mut grid = Grid::default();
    for heartbeat in heartbeats {
        for escalation in escalations {
            for lease in leases {
                let timings = Timings {
                    heartbeat_ms: ms(*heartbeat),
                    escalation_attempts: escalation.attempts,
                    escalation_ms: ms(escalation.interval),
                    probe_ms: ms(escalation.timeout).min(ms(*heartbeat)),
                    lease_ms: ms(*lease),
                    ..Timings::default()
                };
                let timeout = Nanos::from_millis(timings.probe_ms);
                let settings = Scenario::default().settings_with(MemberId(0), &timings);
                let why = refused(&settings, [timeout; 2]);
                if why.is_empty() {
                    grid.rows.push(timings);
                    continue;
                }
                grid.left_out += 1;
                let is_new = |why: &String| !grid.refused.contains(why);
                let new: Vec<String> = why.into_iter().filter(is_new).collect();
                grid.refused.extend(new);
            }
        }
    }
    grid
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_ranges() {
        assert_eq!(lengths("500ms, 2s").unwrap(), [Nanos::from_millis(500), Nanos::from_millis(2_000)]);
        let four = [1_000, 2_000, 3_000, 4_000].map(Nanos::from_millis);
        assert_eq!(lengths("1s..4s/4").unwrap(), four);
        for wrong in ["", "5", "4s..1s", "1s..2s/1", "1s..2s/x"] {
            assert!(lengths(wrong).is_err(), "{wrong}");
        }
        let (interval, timeout) = (Nanos::from_millis(300), Nanos::from_millis(1_000));
        assert_eq!(escalations("3x300ms").unwrap(), [Escalation { attempts: 3, interval, timeout }]);
        for wrong in ["3", "0x1s", "x1s", "300x1s", "2x5"] {
            assert!(escalations(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_no_daemon_starts_with_is_left_out() {
        let both = escalations("3x300ms/1s,1x100ms/300ms").unwrap();
        let s = |n: u64| Nanos::from_millis(n * 1_000);
        let grid = grid(&[s(1)], &both, &[s(3), s(5)]);
        let kept: Vec<_> = grid.rows.iter().map(|row| (row.probe_ms, row.lease_ms)).collect();
        // A lease of 3 s is only enough if a lost heartbeat is detected sooner.
        assert_eq!(kept, [(1_000, 5_000), (300, 3_000), (300, 5_000)]);
        let [why] = grid.refused.as_slice() else { panic!("{:?}", grid.refused) };
        assert!(
            why.starts_with("lease.duration: ") && why.contains("would fence a healthy primary"),
            "{why}"
        );
        assert_eq!(grid.left_out, 1);
    }
}
