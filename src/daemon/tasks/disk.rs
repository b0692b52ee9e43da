//! Monitors the event log's disk and reports when it accepts no records, because of an error or a call that does not return. It
//! decides nothing. Meanwhile the roles neither vote nor run for election, but keep their lease.

use pgfo_actors::{Observer, sleep_about};
use pgfo_events::{Event, Observation};
use pgfo_log::{EventLog, LogCondition};
use slog::{Logger, crit, info, warn};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// A disk call that takes this long counts as hung. A working flush takes less than a second.
const HUNG_AFTER: Duration = Duration::from_secs(3);
/// How often a hung disk is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The reasons why the log cannot be written now. Both can apply.
#[derive(Debug, Default)]
struct Disk {
    error: Option<String>,
    hung: bool,
}

impl Disk {
    const fn works(&self) -> bool {
        self.error.is_none() && !self.hung
    }

    /// Applies a change and returns the observation to report, if any.
    fn change(&mut self, change: impl FnOnce(&mut Self)) -> Option<Observation> {
        let worked = self.works();
        change(self);
        match (worked, self.works()) {
            (true, false) => {
                let hung = || format!("the disk has not responded for {} s", HUNG_AFTER.as_secs());
                Some(Observation::LogStalled { why: self.error.clone().unwrap_or_else(hung) })
            }
            (false, true) => Some(Observation::LogRecovered),
            _ => None,
        }
    }
}

/// Monitors the disk for as long as the daemon runs.
pub(crate) async fn watch_the_disk(
    log: Arc<EventLog<Event>>,
    mut conditions: mpsc::Receiver<LogCondition>,
    daemon: Observer,
    logger: Logger,
) {
    let mut disk = Disk::default();
    loop {
        let until_check = async {
            match next_check(log.busy_for()) {
                // The nearest heartbeat is at most half of this period later.
                HUNG_AFTER => sleep_about(HUNG_AFTER * 2 / 3).await,
                left => tokio::time::sleep(left).await,
            }
        };
        let reported = tokio::select! {
            condition = conditions.recv() => match condition {
                None => return,
                Some(LogCondition::Stalled { why }) => disk.change(|d| d.error = Some(why)),
                Some(LogCondition::Recovered) => disk.change(|d| d.error = None),
                Some(LogCondition::Slow { nanos }) => {
                    warn!(logger, "flushing the event log was slow"; "took_ms" => nanos / 1_000_000);
                    None
                }
            },
            () = until_check => {
                let hung = log.busy_for() >= HUNG_AFTER;
                disk.change(|d| d.hung = hung)
            }
        };
        match &reported {
            Some(Observation::LogStalled { why }) => crit!(logger,
                "could not write the event log: this member neither votes nor runs for election"; "why" => why),
            Some(_) => info!(logger, "the event log can be written again"),
            None => continue,
        }
        if let Some(observation) = reported {
            daemon.report(observation).await;
        }
    }
}

/// Returns the time until the current disk call, or one that starts now, could first count as hung.
fn next_check(busy: Duration) -> Duration {
    match HUNG_AFTER.saturating_sub(busy) {
        Duration::ZERO => POLL_INTERVAL,
        left => left,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_checks_when_a_hang_can_first_be_detected() {
        assert_eq!(next_check(Duration::ZERO), HUNG_AFTER);
        assert_eq!(next_check(Duration::from_secs(1)) + Duration::from_secs(1), HUNG_AFTER);
        assert_eq!(next_check(HUNG_AFTER), POLL_INTERVAL);
        assert_eq!(next_check(HUNG_AFTER * 2), POLL_INTERVAL);
    }

    #[test]
    fn a_hung_disk_is_reported_like_a_full_one_and_recovery_once_both_are_over() {
        let mut disk = Disk::default();
        let stalled = |o: Option<Observation>| matches!(o, Some(Observation::LogStalled { .. }));
        assert!(disk.change(|d| d.hung = false).is_none());
        assert!(stalled(disk.change(|d| d.hung = true)));
        assert!(disk.change(|d| d.hung = true).is_none());
        assert!(disk.change(|d| d.error = Some("no space left".to_owned())).is_none());
        assert!(disk.change(|d| d.hung = false).is_none());
        assert_eq!(disk.change(|d| d.error = None), Some(Observation::LogRecovered));
        assert!(stalled(disk.change(|d| d.error = Some("no space left".to_owned()))));
    }
}
