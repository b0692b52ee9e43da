//! The series about past failovers and their losses.

use super::exposition::Exposition;
use pgfo_api::incidents::{IncidentHistory, IncidentOutcome, IncidentSummary};
use pgfo_api::status::StatusReport;
use std::time::Duration;

pub(super) fn write(out: &mut Exposition, status: &StatusReport, history: Option<&IncidentHistory>) {
    let losses = || status.lost_commits.iter();
    let (bytes, transactions): (u64, u64) =
        (losses().map(|loss| loss.bytes).sum(), losses().filter_map(|loss| loss.transactions).sum());
    out.gauge("pgfo_unacknowledged_loss_bytes", "The lost WAL that was not acknowledged.", Some(bytes));
    out.gauge(
        "pgfo_unacknowledged_loss_transactions",
        "The lost commits that were not acknowledged.",
        Some(transactions),
    );

    // Zeros would look like a reset of the counters.
    let Some(IncidentHistory { recent, totals, .. }) = history else { return };
    for (name, help, value) in [
        ("pgfo_failovers_total", "The failovers in this member's incident history.", totals.failovers),
        ("pgfo_switchovers_total", "The switchovers in this member's incident history.", totals.switchovers),
        (
            "pgfo_reelections_total",
            "How often the primary lost its lease and was elected again.",
            totals.reelections,
        ),
        ("pgfo_lost_transactions_total", "The commits that those incidents lost.", totals.lost_transactions),
    ] {
        out.counters(name, help, [(Vec::new(), value)]);
    }
    let phases = || totals.phases.iter().map(|(phase, total)| (vec![("phase", phase.as_str())], total));
    out.header("pgfo_failover_phase_seconds", "summary", "The time that failovers spent in each phase.");
    out.series(
        "pgfo_failover_phase_seconds_sum",
        phases().map(|(labels, total)| (labels, seconds(total.took_ns))),
    );
    out.series("pgfo_failover_phase_seconds_count", phases().map(|(labels, total)| (labels, total.count)));

    let last = recent.iter().find(|incident| incident.outcome == IncidentOutcome::Failover);
    // The shipped alert takes the latest time of all members.
    let last = last.filter(|last| !last.noticed_late);
    let began = last.map(|last| last.began_ms / 1_000);
    out.gauge("pgfo_last_failover_timestamp_seconds", "When the last failover began.", began);
    let outage = last.and_then(|last| last.outage_max_ns).map(seconds);
    out.gauge(
        "pgfo_last_failover_outage_seconds",
        "The upper bound of the last failover's write outage.",
        outage,
    );
    let phases = last.into_iter().flat_map(IncidentSummary::time_by_phase);
    let phases = phases.map(|(phase, nanos)| (vec![("phase", phase)], seconds(nanos)));
    out.gauges(
        "pgfo_last_failover_phase_seconds",
        "The time that the last failover spent in each phase.",
        phases,
    );
}

fn seconds(nanos: u64) -> f64 {
    Duration::from_nanos(nanos).as_secs_f64()
}
