//! Describes the disturbances that pgfo rides out: a slow (D5) or suspended (L14) primary, a lease without a spare voter (M12), and a fault that
//! follows the primary (E19).

use super::names;
use pgfo_api::status::{HealthFault, seconds};
use pgfo_core::{MemberView, Nanos, RECURRENCE_WINDOW};
use pgfo_events::{MemberId, PrimaryFault, Refusal};
use pgfo_system::runbook::Heading;

/// One late answer is not worth a report.
const SLOW_MIN: Nanos = Nanos::from_millis(3_000);

pub(super) fn faults(view: &MemberView, primary: Option<MemberId>) -> impl Iterator<Item = HealthFault> {
    let recurring = recurring(view, true).map(|what| HealthFault::new(Heading::FaultFollows, what));
    primary.and_then(|primary| slow(view, primary)).into_iter().chain(recurring)
}

pub(crate) fn hints(view: &MemberView, primary: Option<MemberId>) -> impl Iterator<Item = String> {
    primary.and_then(|primary| last_voters(view, primary)).into_iter().chain(recurring(view, false))
}

/// Describes the faults that follow the primary, and have or have not kept it in place yet. Two failovers alone may be a drill.
fn recurring(view: &MemberView, has_kept: bool) -> impl Iterator<Item = String> {
    let is_kept = |fault| match (fault, &view.winners.history[..]) {
        (PrimaryFault::Crash, [.., before, last]) => {
            before.primary == last.primary && view.primary_fault_of(last.primary) == Some(fault)
        }
        (PrimaryFault::Crash, _) => false,
        (PrimaryFault::Stall, _) => super::serving::unserved(view).is_some(),
    };
    let applies = move |fault: &PrimaryFault| view.follows_primary(*fault) && is_kept(*fault) == has_kept;
    [PrimaryFault::Crash, PrimaryFault::Stall].into_iter().filter(applies).map(|fault| describe(view, fault))
}

pub(super) fn suspended(view: &MemberView) -> Option<HealthFault> {
    let name = view.settings.name(view.primary().filter(|primary| view.is_suspended(*primary))?);
    let when = view.suspended().map_or("after fencing.suspend_max".to_owned(), |suspended| {
        let until = suspended.since.plus_nanos(view.settings.extensions.suspend_max.0);
        format!("in {}", seconds(Nanos(until.nanos_since(view.now)).as_millis()))
    });
    let what = format!(
        "PostgreSQL on {name} is suspended, because its lease has ended; it resumes with its sessions once enough voters \
         respond, and is otherwise killed {when}; check the network and the other members' daemons"
    );
    Some(HealthFault::new(Heading::PrimarySuspended, what).about(name))
}

fn slow(view: &MemberView, primary: MemberId) -> Option<HealthFault> {
    let lasted = view
        .primary_unanswered_for()
        .filter(|lasted| *lasted >= SLOW_MIN && !view.primary_status.verdict.is_down())?;
    let (name, lasted) = (view.settings.name(primary), seconds(lasted.as_millis()));
    if view.primary_hangs() {
        let what = format!(
            "PostgreSQL on {name} hangs: it has answered no probe for {lasted}; pgfo leaves it running, because no other \
             member would do better; to force an election, kill its postmaster"
        );
        return Some(HealthFault::new(Heading::PrimaryNotServing, what).about(name));
    }
    let what = format!(
        "{name} is slow: its PostgreSQL has answered no probe in time for {lasted}; pgfo keeps it as the primary while it \
         commits or has no successor; check the load on its host, and run `pgfo status` there"
    );
    Some(HealthFault::new(Heading::PrimarySlow, what).about(name))
}

fn describe(view: &MemberView, fault: PrimaryFault) -> String {
    let (did, next) = match fault {
        PrimaryFault::Crash => ("crashed", "restarts the primary on its own host after a crash"),
        PrimaryFault::Stall => ("stopped committing", "leaves a stalled primary running"),
    };
    format!(
        "repeated failovers have not removed a fault: the primary's PostgreSQL {did} on {}; pgfo {next} until that has not \
         happened for {} minutes, but still replaces a lost host; look for the cause in PostgreSQL's log",
        names(view, &view.struck_by(fault)),
        RECURRENCE_WINDOW.as_millis() / 60_000
    )
}

/// Returns the warning that the primary's lease needs every voter that is left.
fn last_voters(view: &MemberView, primary: MemberId) -> Option<String> {
    let runs = |member| member == view.me() || view.heartbeat(member).is_some();
    let is_needed =
        |lost: &MemberId| *lost != primary && !view.is_blocking(|member| member != *lost && runs(member));
    let needed: Vec<MemberId> = view.settings.ids().filter(is_needed).collect();
    let can_agree = |member| {
        let able =
            if member == view.me() { Some(view.ability()) } else { view.heartbeat(member).map(|it| it.able) };
        matches!(able, Some(Ok(()) | Err(Refusal::SilentAfterRestart { .. })))
    };
    let stop = match view.is_quorum(can_agree) {
        true => "a clean stop of a daemon pauses the cluster instead",
        false => "that includes a clean stop, because too few voters could agree to a pause",
    };
    (view.leases() && view.pauses.paused.is_none() && view.is_blocking(runs) && !needed.is_empty()).then(
        || {
            format!(
                "one more lost voter would stop the primary, because its lease needs {}; {stop}",
                names(view, &needed)
            )
        },
    )
}
