//! Waiting with a deadline. This is the only place where the harness sleeps. It must poll, because the awaited events happen in
//! other processes, which send no notification.

use std::time::{Duration, Instant};

/// The shortest poll interval. It is short compared with any awaited event.
const POLL: Duration = Duration::from_millis(15);
/// The longest poll interval, for checks that start processes.
const POLL_MAX: Duration = Duration::from_millis(300);
/// A check that takes longer than [`POLL_MAX`] is followed by a pause of the same length, up to this limit. Each `pgfo status` makes
/// all members inspect their hosts, so it would otherwise keep a slow machine from recovering.
const SLOW_POLL_MAX: Duration = Duration::from_secs(2);

/// How long to wait.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    start: Instant,
    within: Duration,
}

impl Deadline {
    /// Returns a deadline `secs` seconds from now.
    pub fn secs(secs: u64) -> Self {
        Self::after(Duration::from_secs(secs))
    }

    /// Returns a deadline `within` from now.
    pub fn after(within: Duration) -> Self {
        Self { start: Instant::now(), within }
    }

    /// Returns the time since the deadline was set.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Returns true once the deadline has passed.
    pub fn has_passed(&self) -> bool {
        self.start.elapsed() >= self.within
    }
}

/// Calls `check` at least once, and repeats until it succeeds or the deadline has passed. The error is the last state that was
/// seen. An expensive check is repeated less often as the wait goes on, so that it leaves the processor to the cluster.
pub(crate) fn poll<T>(deadline: Deadline, mut check: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        let checked = Instant::now();
        match check() {
            Err(_) if !deadline.has_passed() => {
                let took = checked.elapsed();
                let longest = took.clamp(POLL_MAX, SLOW_POLL_MAX);
                std::thread::sleep((took * 9).min(begun.elapsed() / 4).clamp(POLL, longest));
            }
            seen => return seen,
        }
    }
}
