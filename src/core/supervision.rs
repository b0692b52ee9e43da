//! The handling of a role that fails on a record: how often it may fail, what is recorded, and which records it is rebuilt
//! from. This module performs no effects. The code that steps a role, in a daemon or in a simulated member, consults it.

use crate::{MemberView, Nanos};
use pgfo_events::prelude::*;
use pgfo_events::{Actor, Decision, Event, Observation, Record};
use pgfo_replay::{BootNanos, Failures as _, Seq};

/// A role with more restarts than this within [`RESTART_WINDOW_NANOS`] is quarantined. It would only fail again, and a member
/// that votes intermittently is worse than one that does not vote.
const RESTARTS_MAX: usize = 3;
/// The window of the restart budget.
const RESTART_WINDOW_NANOS: u64 = 60_000_000_000;
/// A panic message is truncated to this length, because it goes into a record.
const WHY_CHARS_MAX: usize = 200;

/// If an actor has not reported an outcome within this time, nor within the operation's own timeout, no report will come.
/// Either the report was lost, or the role failed on it.
const REPORT_MAX: Nanos = Nanos::from_millis(60_000);

/// If a role still waits for a deadline this long after it fired, the role failed on it. The deadline fires again after this
/// delay rather than immediately, because the role may fail on it again.
pub const DEADLINE_AGAIN: Nanos = Nanos::from_millis(1_000);

/// Returns whether to stop waiting for the report of an operation that was ordered at `since`.
pub(crate) fn report_overdue(view: &MemberView, since: Option<BootNanos>) -> bool {
    // Streaming the missing WAL may take as long as the follow timeout.
    let settings = &view.settings;
    let longest = settings.follow_timeout.0.saturating_add(settings.freeze_timeout.0.saturating_mul(2));
    let patience = REPORT_MAX.0.max(longest);
    since.is_some_and(|since| view.now.nanos_since(since) >= patience)
}

/// The failures of one role within one process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestartBudget {
    failures: Vec<BootNanos>,
}

impl RestartBudget {
    /// Counts a failure at `at`, and returns the decision that records it.
    #[must_use]
    pub fn spend(&mut self, role: Actor, at: BootNanos, why: &str) -> Decision {
        self.failures.retain(|f| at.nanos_since(*f) < RESTART_WINDOW_NANOS);
        self.failures.push(at);
        let quarantined = self.failures.len() > RESTARTS_MAX;
        let why = why.chars().take(WHY_CHARS_MAX).collect();
        Decision::RoleFailed { role: role.number(), why, quarantined }
    }
}

/// The response to a role's failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy<'b> {
    /// The role is rebuilt from the log before the batch, and then from these records of the batch, except those that it failed
    /// on.
    Rebuild {
        /// The batch, up to the last record that the role failed on.
        records: &'b [Record],
        /// The records of the batch that the role failed on.
        failed: Vec<Seq>,
    },
    /// The process exits. A role that missed the process start would continue as if it were the previous process.
    EndProcess,
}

/// Returns the response to a role's failure on a record of the current batch.
pub fn remedy(batch: &[Record], role: Actor, failed_on: Seq) -> Remedy<'_> {
    let starts = |event: &Event| matches!(event, Event::Observed(Observation::ProcessStarted(_)));
    if matches!(batch.first(), Some(r) if r.seq == failed_on && starts(&r.event)) {
        return Remedy::EndProcess;
    }
    let upto = batch.iter().take_while(|r| r.seq <= failed_on).count();
    // An earlier failure in this batch may be noted in a record that has not been delivered yet.
    let failures = batch.iter().filter(|r| r.event.failed_actor() == Some(role.number()));
    let failed = failures.filter_map(|r| r.cause).chain([failed_on]).collect();
    Remedy::Rebuild { records: batch.get(..upto).unwrap_or(batch), failed }
}

/// Returns whether to stop waiting for the report of a freeze that was ordered at `since`. The actor reports within its timeout
/// whether it observed the freeze. A PostgreSQL instance that was started or resumed in the meantime streams as it is
/// configured (E2). An order that waits for a stalled disk has not been performed yet.
pub(crate) fn freeze_overdue(view: &MemberView, since: Option<BootNanos>) -> bool {
    let patience = view.settings.freeze_timeout.0.saturating_mul(2);
    !view.health.log_stalled && since.is_some_and(|since| view.now.nanos_since(since) >= patience)
}

/// Runs role code that may panic. After a panic, the role must be rebuilt before it is used again.
pub fn catch_panics<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    // Only `std` can catch a panic. It is visible in this function alone.
    extern crate std;
    std::panic::catch_unwind(core::panic::AssertUnwindSafe(work))
        .map_err(|panic| panic_message(panic.as_ref()))
}

/// Returns a panic's message.
pub fn panic_message(panic: &(dyn core::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|s| (*s).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_replay::WallNanos;

    fn record(seq: u64, cause: Option<u64>, event: Event) -> Record {
        let (boot, wall, actor) = (BootNanos(0), WallNanos(0), Actor::Clock.number());
        Record { seq: Seq(seq), boot, wall, actor, cause: cause.map(Seq), event }
    }

    fn failed(role: Actor) -> Event {
        Event::Decided(Decision::RoleFailed { role: role.number(), why: String::new(), quarantined: false })
    }

    #[test]
    fn the_fourth_failure_within_a_minute_is_one_too_many() {
        let mut budget = RestartBudget::default();
        let quarantined = |d| matches!(d, Decision::RoleFailed { quarantined: true, .. });
        for second in [1, 2, 3] {
            let reported = budget.spend(Actor::Voter, BootNanos(second * 1_000_000_000), "");
            assert!(!quarantined(reported), "{second}");
        }
        let mut later = budget.clone();
        assert!(quarantined(budget.spend(Actor::Voter, BootNanos(60_900_000_000), "")));
        assert!(!quarantined(later.spend(Actor::Voter, BootNanos(61_100_000_000), "")));
    }

    #[test]
    fn every_failure_within_the_batch_is_left_out() {
        let batch = [
            record(5, None, Event::Observed(Observation::LogRecovered)),
            record(6, Some(5), failed(Actor::Voter)),
            record(7, Some(5), failed(Actor::Promoter)),
            record(8, Some(6), failed(Actor::Witness)),
        ];
        let Remedy::Rebuild { records, failed } = remedy(&batch, Actor::Voter, Seq(7)) else {
            panic!("the role should be rebuilt")
        };
        assert_eq!((records.len(), failed), (3, vec![Seq(5), Seq(7)]));
    }

    #[test]
    fn a_panic_is_reported_in_its_words() {
        // `resume_unwind` bypasses the panic hook, so nothing is printed.
        let said =
            |words: &'static str| catch_panics(|| std::panic::resume_unwind(Box::new(words.to_owned())));
        assert_eq!(said("no seat"), Err::<(), _>("no seat".to_owned()));
        assert_eq!(catch_panics(|| 7), Ok(7));
    }
}
