//! The daemon's side of `pgfo pause` and `pgfo resume`: checks that the primary is reachable and recognizes the
//! beginning and the end of a pause. It decides nothing.

use super::goal::{self, Delivery, Goal, Prepared, Step};
use crate::health::instances::is_primary;
use crate::refusals::refusal;
use pgfo_actors::postgres_of;
use pgfo_api::requests::{Done, PauseReceipt, Receipt, ResumeReceipt};
use pgfo_api::status::PauseSeen;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, OperatorRequest};
use pgfo_operator::{Action, Answers, Checked, Facts, check};
use pgfo_story::moment;
use pgfo_system::control::ControlError;
use pgfo_system::wait::{Expired, Wait};
use std::time::Duration;
use tokio::time::Instant;

/// A PostgreSQL that was started is probed, and reported to the other members, within this many heartbeats.
const START_HEARTBEATS: u64 = 3;
const START_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn pause(request: OperatorRequest, view: &MemberView) -> Result<Prepared, ControlError> {
    let refused = |code, why: String, remedy: &str| Err(ControlError::new(code, why, remedy));
    let last = view.pauses.planned_pause.as_ref().map(|p| p.until.0);
    let held = view.holds_planned_pause();
    let Some(primary) = view.primary().filter(|p| held || is_primary(view, *p)) else {
        return refused(
            "no-primary",
            "cannot pause the cluster, because it has no primary".to_owned(),
            "`pgfo status` shows why",
        );
    };
    let name = view.settings.name(primary);
    if !view.reaches(primary) {
        return refused(
            "primary-not-heard",
            format!("the daemon of the primary {name} is unreachable"),
            "start that daemon, or run this command there",
        );
    }
    if view.is_suspended(primary) {
        let why = format!("cannot pause the cluster, because PostgreSQL on {name} is suspended");
        return refused("no-primary", why, "restore the network, or start the daemons of the other voters");
    }
    if let Some(to) = view.successor() {
        let why = format!("a switchover from {name} to {} is in progress", view.settings.name(to));
        return refused("switchover", why, "try again after the switchover");
    }
    let warning = view.sync_state().map(|_| {
        format!(
            "during the pause, only {name} is known to have every acknowledged commit: if it is lost, a standby takes over \
             only with `pgfo adopt NAME --accept-data-loss`. Keep its daemon running, or commits hang when the last \
             synchronous standby fails"
        )
    });
    let receipt = Receipt::Pause(PauseReceipt { primary: name.to_owned(), last, warning });
    Ok(Prepared::new(receipt, request, Goal::Pause { last, planned: false }))
}

/// A pause is done when a quorum holds it. The primary sends its plan before its answer.
pub(super) fn pause_step(
    last: Option<i64>,
    planned: &mut bool,
    delivery: Delivery,
    view: &MemberView,
) -> Step {
    match seen(view).filter(|seen| Some(seen.id) != last && delivery != Delivery::Unconfirmed) {
        Some(seen) if seen.begun => return Step::done(Done::Paused(seen)),
        Some(_) => *planned = true,
        None if *planned => return Step::refused("too few members agreed in time".to_owned()),
        None => {}
    }
    Step::Waiting(
        "the cluster is not paused yet, but the pause may still take effect; see `pgfo status`".to_owned(),
    )
}

pub(super) async fn resume(
    confirmed: bool,
    known: impl AsyncFn() -> Result<MemberView, ControlError>,
    config: &Config,
) -> Result<Prepared, ControlError> {
    let view = &with_primarys_answer(known).await?;
    let receipt = |paused| Receipt::Resume(ResumeReceipt { paused });
    match check(view, &Facts::default(), &Answers::default(), &Action::Resume { is_primary_gone: confirmed })
    {
        Ok(Checked::Request(requests)) => {
            Ok(Prepared { receipt: receipt(true), requests, goal: Some(Goal::Resume) })
        }
        Ok(_) => Ok(Prepared::only(receipt(false))),
        Err(why) => Err(refusal(view, config, why)),
    }
}

/// A pause has ended when there is a primary without it. If the paused primary is down, a standby takes over.
pub(super) fn resume_step(view: &MemberView) -> Step {
    // A member without a vote may know the pause only from the heartbeats of the others.
    let goes_on =
        view.pause_known().is_some_and(|p| p.term == view.announced_term() && view.pauses.resumed < Some(p));
    let paused = goes_on || view.pauses.paused.is_some() || view.pauses.planned_pause.is_some();
    match goal::primary(view).filter(|_| !paused) {
        Some(primary) => Step::done(Done::Primary(primary)),
        None => Step::Waiting("there is no primary yet; `pgfo status` shows why".to_owned()),
    }
}

/// O3: returns the view once it contains an answer from the paused primary's PostgreSQL, or once that instance is evidently
/// down. The operator may have started it with different data just before resuming.
async fn with_primarys_answer(
    known: impl AsyncFn() -> Result<MemberView, ControlError>,
) -> Result<MemberView, ControlError> {
    let begun = Instant::now();
    loop {
        let view = known().await?;
        let unanswered = |primary| postgres_of(&view, primary).is_none_or(|p| p.in_recovery.is_none());
        let waits = view.pause_known().is_some_and(|p| view.reaches(p.primary) && unanswered(p.primary));
        let patience = Duration::from_nanos(START_HEARTBEATS * view.settings.heartbeat_interval.0);
        let mut wait = Wait::until(begun + patience.min(START_WAIT_MAX), POLL_INTERVAL);
        if !waits || wait.pause_async().await == Err(Expired) {
            return Ok(view);
        }
    }
}

/// Returns the operator's pause, whether it is only requested or already active.
pub(crate) fn seen(view: &MemberView) -> Option<PauseSeen> {
    let planned = view.pauses.planned_pause.as_ref()?;
    let pause = Some(planned.pause);
    let holds = |m: MemberId| match m == view.me() {
        true => view.pauses.paused == pause,
        false => view.heartbeat(m).is_some_and(|h| h.paused == pause),
    };
    let holders = view.settings.ids().filter(|m| view.settings.votes(*m) && holds(*m)).count();
    let leads = planned.pause.primary;
    let agreed = holders >= view.quorum().needed() && holds(leads);
    Some(PauseSeen {
        holds: planned.is_hold(),
        id: planned.until.0,
        begun: agreed && (leads != view.me() || view.hands_off()),
        primary: view.settings.name(leads).to_owned(),
        by: planned.by.clone(),
        reason: planned.why.clone(),
        since: moment(planned.since),
        until: moment(planned.until),
    })
}
