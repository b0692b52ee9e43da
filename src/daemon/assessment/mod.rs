//! Judges the status for monitors: could the cluster fail over, and which faults does planned work explain?

mod failover;
pub(crate) mod notices;
mod planned;
mod sync_watch;

use crate::health::local_status::StatusInputs;
use failover::Prospects;
use notices::NoticesSeen;
use pgfo_api::assessment::{
    Assessment, BlockerKind, FAILOVER_IMPOSSIBLE, Level, PlannedWork, Problem, WORK_OVERDUE,
};
use pgfo_api::status::{HealthFault, StatusReport};
use pgfo_core::MemberView;
use pgfo_replay::WallNanos;
use pgfo_system::runbook::Heading;
use planned::Work;
use std::time::Duration;
pub(crate) use sync_watch::SyncWatch;

/// Returns the assessment of a status that was built from `view` and `beside`.
pub(crate) fn assess(
    view: &MemberView,
    status: &StatusReport,
    inputs: &StatusInputs,
    notices: &NoticesSeen,
    wall: WallNanos,
) -> Assessment {
    let (overdue, mut on_time): (Vec<Work>, Vec<Work>) =
        planned::in_progress(view, inputs, notices, wall).into_iter().partition(|work| work.is_overdue);
    on_time.extend(planned::sync_changes(&on_time, view, status, inputs));
    let announced = on_time.len();
    on_time.extend(planned::missed_probes(view, inputs));
    let is_explained = |fault: &HealthFault| planned::explains(&on_time, fault, view, status);
    // A pause keeps a failed primary from being replaced, so its fault has the command that ends the outage.
    let is_outage =
        status.faults.iter().any(|it| it.heading() == Some(Heading::PrimaryDown) && !is_explained(it));
    let (expected, unexpected): (Vec<HealthFault>, Vec<HealthFault>) = (status.faults.iter().cloned())
        .partition(|fault| is_explained(fault) && !(is_outage && fault.heading() == Some(Heading::Paused)));
    // Work whose end was not noticed is not overdue, as long as it has left no fault behind.
    let has_left_faults = |work: &&Work| {
        let work = std::slice::from_ref(*work);
        work[0].explains.is_empty() || unexpected.iter().any(|it| planned::explains(work, it, view, status))
    };
    let mut assessment = Assessment { expected, ..Assessment::default() };
    for work in on_time[..announced].iter().chain(overdue.iter().filter(has_left_faults)) {
        let shown = PlannedWork { kind: work.kind, what: work.what.clone(), overdue: work.is_overdue };
        if assessment.planned.contains(&shown) {
            continue;
        }
        assessment.planned.push(shown);
        if work.is_overdue {
            let what = format!("planned work is overdue: {}", work.what);
            assessment.problems.push(problem(Level::Warning, WORK_OVERDUE, work.runbook(), what));
        }
    }
    // An election that would wait always has one of these faults, unless the cluster is paused.
    let is_wait_unexpected = unexpected
        .iter()
        .any(|fault| matches!(fault.heading(), Some(Heading::CopiesMissing | Heading::FailoverWouldWait)));
    // In quorum mode, pgfo is about to end a short wait itself.
    let wait_max = Duration::from_nanos(sync_watch::wait_max(view.settings.lease_duration).0);
    let is_wait_short = view.sync_state().is_some()
        && !inputs.sync.lasting.contains(&Heading::CommitsWait)
        && inputs.commits_waiting.as_ref().and_then(|it| it.lasted).is_some_and(|lasted| lasted < wait_max);
    assessment.problems.extend(unexpected.into_iter().map(|fault| Problem {
        // A stale view has only this fault, and names no primary.
        level: match fault.heading() {
            Some(Heading::DaemonTrouble) if status.out_of_touch => Level::Critical,
            Some(Heading::CommitsWait) if is_wait_short => Level::Warning,
            heading => heading.map_or(Level::Warning, Level::of),
        },
        fault,
    }));

    let prospects = Prospects::new(view, status, inputs);
    assessment.failover = prospects.now();
    if !assessment.failover.possible
        && let Some(blocker) = prospects.blocker_after(&on_time)
        && (blocker.kind != BlockerKind::MemberNeeded || is_wait_unexpected)
    {
        // The operator has chosen these modes, so they must not look like an outage.
        let is_chosen = matches!(blocker.kind, BlockerKind::Manual | BlockerKind::Shadow);
        let level = if is_chosen { Level::Warning } else { Level::Critical };
        let what = format!("no automatic failover is possible: {}", blocker.what);
        assessment.problems.insert(0, problem(level, FAILOVER_IMPOSSIBLE, Heading::NoFailover, what));
        assessment.failover.blocker = Some(blocker);
    }
    assessment.conclude();
    assessment
}

fn problem(level: Level, kind: &str, heading: Heading, what: String) -> Problem {
    Problem { level, fault: HealthFault { kind: kind.to_owned(), ..HealthFault::new(heading, what) } }
}
