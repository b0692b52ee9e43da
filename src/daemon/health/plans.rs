//! What the status says about maintenance, the schedule and the preferred primary.

use pgfo_api::plans::{JobSeen, MaintenanceSeen};
use pgfo_api::status::{HealthFault, Role, StatusReport};
use pgfo_config::{Config, JobState, Plans};
use pgfo_system::runbook::Heading;

/// How long a skipped job is a fault, unless an operator dismisses it.
const SKIP_REPORTED_S: i64 = 24 * 3600;

/// The maintenance ends on time even while no primary can record that.
pub(crate) fn maintenance_of(plans: &Plans, member: &str, now: i64) -> Option<MaintenanceSeen> {
    plans.maintenance_of(member).filter(|it| now < it.until).map(MaintenanceSeen::of)
}

pub(crate) fn schedule(plans: &Plans) -> Vec<JobSeen> {
    plans.jobs().map(|(id, job)| JobSeen::of(id, job)).collect()
}

pub(crate) fn faults(plans: &Plans, primary: Option<&str>, now: i64) -> Vec<HealthFault> {
    let maintained = primary.filter(|name| maintenance_of(plans, name, now).is_some()).map(|name| {
        let what = format!(
            "{name} is in maintenance, but has become the primary: stop the work on it, and run `pgfo switchover` or `pgfo maintenance \
             end {name}`"
        );
        HealthFault::new(Heading::PrimaryInMaintenance, what)
    });
    let is_reported =
        |job: &JobSeen| matches!(job.state, JobState::Skipped { at, .. } if now - at < SKIP_REPORTED_S);
    let skipped = schedule(plans).into_iter().filter(is_reported).map(|job| {
        HealthFault::new(
            Heading::JobSkipped,
            format!("{job}; `pgfo schedule cancel {}` dismisses this report", job.id),
        )
    });
    maintained.into_iter().chain(skipped).collect()
}

/// Mentions a preferred primary that is not the primary.
pub(crate) fn preference_hint(config: &Config, status: &StatusReport) -> Option<String> {
    let preferred = config.failover.preferred_primary.as_ref()?;
    let Some(member) = status.members.iter().find(|it| it.name == *preferred && it.role != Role::Witness)
    else {
        return Some(format!(
            "failover.preferred_primary names {preferred}, which is not a data member: run `pgfo set failover.preferred_primary=NAME`"
        ));
    };
    if status.primary.as_ref()? == preferred || member.maintenance.is_some() {
        return None;
    }
    Some(match config.failover.return_window {
        None => format!(
            "the preferred primary is {preferred}: run `pgfo switchover --to {preferred}` to return to it"
        ),
        Some(window) => format!(
            "pgfo returns to the preferred primary {preferred} once it has been sound for {}; the window for that is \"{window}\" in UTC",
            config.failover.return_after
        ),
    })
}
