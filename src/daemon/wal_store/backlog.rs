//! Finds a store that receives WAL, but more slowly than the primary writes it.

use pgfo_actors::WalRate;
use pgfo_core::{BootNanos, Nanos};
use pgfo_system::finding::{Check, Finding};

/// A store that keeps up can seem this far behind, because the primary reports its position only with each heartbeat.
const LARGE_BYTES: u64 = 128 << 20;
const OBSERVED_MIN: Nanos = Nanos::from_millis(5_000);
const CATCHES_UP_WITHIN_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct Backlog {
    /// A large backlog, and when it was seen.
    earlier: Option<(BootNanos, u64)>,
    finding: Option<Finding>,
}

impl Backlog {
    /// Takes the amount of WAL that the store lacks, and returns a hint if it would not catch up soon.
    pub(super) fn update(&mut self, now: BootNanos, bytes: Option<u64>) -> Option<Finding> {
        let Some(bytes) = bytes.filter(|bytes| *bytes > LARGE_BYTES) else {
            *self = Self::default();
            return None;
        };
        let (since, before) = *self.earlier.get_or_insert((now, bytes));
        let elapsed = Nanos(now.nanos_since(since));
        if elapsed >= OBSERVED_MIN {
            let gained =
                before.saturating_sub(bytes).saturating_mul(CATCHES_UP_WITHIN_MS) / elapsed.as_millis();
            (self.earlier, self.finding) = (Some((now, bytes)), (gained < bytes).then(|| finding(bytes)));
        }
        self.finding.clone()
    }
}

/// The size is rounded, because each change of a finding is recorded.
fn finding(bytes: u64) -> Finding {
    let what = format!(
        "the WAL store is at least {} behind the primary and would not catch up within a minute, so it has no copy of recent commits",
        WalRate::size(1 << bytes.ilog2())
    );
    Finding::new(
        Check::WalStoreBehind,
        what,
        "check the network to this member and its disk, or slow down the bulk load",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_backlog_that_lasts_is_reported() {
        let mut backlog = Backlog::default();
        let steps = [
            (0, 900, false),
            (5, 500, false),
            (10, 600, true),
            (11, 595, true),
            (15, 575, true),
            (16, 100, false),
        ];
        for (seconds, mb, is_reported) in steps {
            let found = backlog.update(BootNanos(seconds * 1_000_000_000), Some(mb << 20));
            assert_eq!(
                found.map(|it| it.what.contains("at least 512MB")),
                is_reported.then_some(true),
                "{seconds}"
            );
        }
    }
}
