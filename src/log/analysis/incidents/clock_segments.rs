//! Splits a log into segments at the points where its wall clock was set or its host was rebooted. Within one boot, setting the
//! wall clock does not affect the boot-time clock, so a comparison of the two reveals the step. Drift must never be mistaken
//! for a step.

use crate::detection::CLOCK_STEP_NANOS;
use pgfo_core::States;
use pgfo_events::{BootId, Event, Observation, Record};
use pgfo_replay::{BootNanos, Seq, WallNanos};

/// A step must exceed [`CLOCK_STEP_NANOS`] by one part in this many of the time between two records. Two clocks of one host drift
/// less than that.
const DRIFT_PARTS: i64 = 50;

/// A segment of a log within which the wall clock was not set.
#[derive(Clone, Copy, Debug)]
pub struct Stretch {
    pub from: Seq,
    /// The step of the clock at the start of the segment, in nanoseconds. `None` if it is unknown because the log or a boot
    /// begins there.
    pub set_by_nanos: Option<i64>,
    /// How far this clock was ahead of the common time, in nanoseconds.
    pub ahead_nanos: i64,
}

/// Watches the clocks of one log, record by record.
#[derive(Debug, Default)]
pub(super) struct ClockWatch {
    boot_id: Option<BootId>,
    last: Option<(BootNanos, WallNanos)>,
    pub(super) stretches: Vec<Stretch>,
}

impl ClockWatch {
    /// Starts after a checkpoint.
    pub(super) fn resume(&mut self, states: &States) {
        self.boot_id = states.start.as_ref().map(|start| start.process.boot_id);
    }

    pub(super) fn see(&mut self, record: &Record) {
        let (from, wall) = (record.seq, record.wall);
        let mut is_new_boot = self.last.is_none();
        if let Event::Observed(Observation::ProcessStarted(start)) = &record.event {
            let boot_id = Some(start.process.boot_id);
            is_new_boot |= boot_id != self.boot_id;
            self.boot_id = boot_id;
        }
        let step = self.last.filter(|_| !is_new_boot).and_then(|last| step(last, (record.boot, wall)));
        if is_new_boot || step.is_some() {
            self.stretches.push(Stretch { from, set_by_nanos: step, ahead_nanos: 0 });
        }
        self.last = Some((record.boot, wall));
    }
}

fn step(before: (BootNanos, WallNanos), after: (BootNanos, WallNanos)) -> Option<i64> {
    let passed = i64::try_from(after.0.nanos_since(before.0)).unwrap_or(i64::MAX);
    let by = after.1.0.saturating_sub(before.1.0).saturating_sub(passed);
    (by.saturating_abs() > CLOCK_STEP_NANOS.saturating_add(passed / DRIFT_PARTS)).then_some(by)
}

/// Returns the index of the segment that contains a record.
pub(super) fn stretch_of(stretches: &[Stretch], seq: Seq) -> Option<usize> {
    stretches.partition_point(|stretch| stretch.from <= seq).checked_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_is_no_step() {
        let second = 1_000_000_000;
        let at = |boot: u64, wall: i64| (BootNanos(boot), WallNanos(wall));
        for (after, by) in [
            (at(2, 2), None),
            (at(second, 1_010_000_000), None),
            (at(3_600 * second, 3_636_000_000_000), None),
            (at(second, 2 * 1_000_000_000), Some(1_000_000_000)),
            (at(second, -1_000_000_000), Some(-2_000_000_000)),
        ] {
            assert_eq!(step(at(0, 0), after), by, "{after:?}");
        }
    }
}
