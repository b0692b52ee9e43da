//! Owns how long a cluster may take, once everything is mended, until one primary leads and all agree who (V1, V2). It
//! follows from the scenario alone.

use super::fault::Fault;
use super::scenario::{Scenario, Timings};
use super::time::SimNanos;

/// From a host's boot, or from when everything is mended, until a PostgreSQL that was down has replayed its WAL: the
/// most that [`super::postgres_events`] and [`super::faults`] draw for it.
const STARTS_MS: u64 = 7_000;
/// A candidacy is tried so many times: two may give way to a better placed member (E5).
const CANDIDACIES: u64 = 3;
/// A report of the own actors that never comes is given up after that.
const REPORT_LOST_MS: u64 = 60_000;

/// Returns from when on V1 and V2 must hold, whatever went wrong before.
pub(super) fn settles_at(s: &Scenario) -> SimNanos {
    let retimed = s.faults.iter().filter_map(|f| match &f.fault {
        Fault::Retime { timings, .. } => Some(&**timings),
        _ => None,
    });
    let elects_ms = retimed.chain([&s.timings]).map(|t| elects_ms(t, s.members.len())).max().unwrap_or(0);
    let restart_ms = s.postgres_restart_ms.unwrap_or(0) + STARTS_MS;
    // Whoever stands may first wait for a standby that has more WAL and is just starting (E5).
    let awaits_ms = longest_lease_ms(s);
    let bound_ms = restart_ms + silent_ms(s) + awaits_ms + elects_ms + lost_report_ms(s);
    SimNanos::from_millis(left_alone_from_ms(s) + bound_ms)
}

/// A voter that comes back is silent for the longest promise there ever was (L4). A log that was lost is registered only after the
/// primary waited for as long once more (M1).
pub(super) fn silent_ms(s: &Scenario) -> u64 {
    2 * longest_lease_ms(s)
}

/// Returns from when on nothing holds the cluster back: an operator's pause outlasts the mending, and with it what broke within it (M5).
fn left_alone_from_ms(s: &Scenario) -> u64 {
    let pauses_end_ms = s.faults.iter().filter_map(|f| match f.fault {
        Fault::Pause { for_ms, .. } => Some(f.at_ms + for_ms),
        _ => None,
    });
    pauses_end_ms.fold(s.heal_at_ms, u64::max)
}

/// From a primary's death to the order to promote another, its lease aside.
fn elects_ms(t: &Timings, members: usize) -> u64 {
    let suspects_ms = t.heartbeat_ms + t.probe_ms;
    let escalates_ms = u64::from(t.escalation_attempts) * (t.escalation_ms + t.probe_ms);
    let candidacy_ms = t.testimony_ms + t.rank_delay_ms * members as u64 + t.freeze_ms + t.retry_ms;
    suspects_ms + escalates_ms + CANDIDACIES * candidacy_ms
}

fn longest_lease_ms(s: &Scenario) -> u64 {
    let own = s.members.iter().filter_map(|m| m.lease_ms);
    let changed = s.faults.iter().filter_map(|f| match &f.fault {
        Fault::Reload { lease_ms, .. } => Some(*lease_ms),
        Fault::Retime { timings, .. } => Some(timings.lease_ms),
        _ => None,
    });
    own.chain(changed).fold(s.timings.lease_ms, u64::max)
}

/// Who promotes and is not told how that ended waits for `promote_timeout`, and then another is elected.
fn lost_report_ms(s: &Scenario) -> u64 {
    // A role that fails on the report has not heard it either.
    let loses = |f: &Fault| {
        matches!(f, Fault::Promotion { .. } | Fault::LoseReports { .. } | Fault::RolePanics { .. })
    };
    if s.faults.iter().any(|f| loses(&f.fault)) { s.timings.promote_ms.max(REPORT_LOST_MS) } else { 0 }
}
