//! Keeps systemd from killing a start that makes progress. After an upgrade, the daemon may have to fold its whole event log, and
//! every further start would begin that again.

use pgfo_system::proc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The default of `TimeoutStartSec`.
const EXTENSION_MICROS: u32 = 90_000_000;

/// Runs `work`, and renews the unit's start timeout for as long as this process computes.
pub(super) fn extending_start_timeout<T>(work: impl FnOnce() -> T) -> T {
    let ticks = || Some(proc::cpu_ticks(&proc::stat("self").ok()??));
    // The notification fails without systemd, which is harmless.
    let extend = || _ = sd_notify::notify(&[sd_notify::NotifyState::ExtendTimeoutUsec(EXTENSION_MICROS)]);
    report_progress(CHECK_INTERVAL, ticks, extend, work)
}

/// Runs `work`, and calls `report` after each interval in which `measure` has changed.
fn report_progress<T>(
    interval: Duration,
    mut measure: impl FnMut() -> Option<u64> + Send,
    report: impl Fn() + Send,
    work: impl FnOnce() -> T,
) -> T {
    std::thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            let mut before = None;
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let now = measure();
                if std::mem::replace(&mut before, now) != now {
                    report();
                }
            }
        });
        work()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_start_that_makes_progress_gets_more_time() {
        let ((reported, reports), (measured, all_measured)) = (channel(), channel());
        let mut ticks = [1, 1, 2, 2].into_iter();
        let measure = move || ticks.next().or_else(|| measured.send(()).map(|()| 2).ok());
        let report = move || reported.send(()).unwrap();
        report_progress(Duration::from_millis(1), measure, report, || all_measured.recv().unwrap());
        assert_eq!(reports.iter().count(), 2);
    }
}
