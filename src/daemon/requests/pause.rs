//! The daemon's side of `pgfo pause` and `pgfo resume`: checks that the primary is reachable and forwards the request to the
//! core. It decides nothing.

use crate::actors::{Observer, postgres_of};
use crate::control::ControlError;
use crate::core::MemberView;
use crate::daemon::api::status::PauseSeen;
use crate::daemon::health::instances::is_primary;
use crate::daemon::health::other_data::{has_other_data, other_data_refusal};
use crate::events::{MemberId, Observation, OperatorRequest, PauseRequest};
use crate::story::moment;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A PostgreSQL that was started is probed, and reported to the other members, within this many heartbeats.
const START_HEARTBEATS: u64 = 3;
const START_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn pause(
    request: PauseRequest,
    view: &MemberView,
    daemon: &Observer,
) -> Result<Value, ControlError> {
    let refused = |code, why: String, remedy: &str| Err(ControlError::new(code, why, remedy));
    let last = view.pauses.planned_pause.as_ref();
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
    if let Some(to) = view.successor() {
        let why = format!("a switchover from {name} to {} is in progress", view.settings.name(to));
        return refused("switchover", why, "try again after the switchover");
    }
    daemon.report(Observation::OperatorRequested(OperatorRequest::Pause(Arc::new(request)))).await;
    Ok(json!({ "primary": name, "last": last.map(|p| p.until.0) }))
}

pub(crate) async fn resume(
    confirmed: bool,
    known: impl AsyncFn() -> Result<MemberView, ControlError>,
    daemon: &Observer,
) -> Result<Value, ControlError> {
    let view = &with_primarys_answer(known).await?;
    let Some(pause) = view.pause_known() else {
        return Ok(json!({ "paused": false }));
    };
    let heard = view.reaches(pause.primary);
    if !heard && !confirmed {
        let name = view.settings.name(pause.primary);
        return Err(ControlError::new(
            "primary-not-heard",
            format!("the daemon of {name} is unreachable, and its PostgreSQL may still accept writes"),
            format!(
                "start the daemon of {name}; if that is not possible, make sure that no PostgreSQL process remains \
                 there and that none will start, then add --paused-primary-is-gone"
            ),
        ));
    }
    if has_other_data(view, pause.primary) {
        return Err(other_data_refusal(view, pause.primary));
    }
    let asked = OperatorRequest::Resume { confirmed: !heard };
    daemon.report(Observation::OperatorRequested(asked)).await;
    Ok(json!({ "paused": true }))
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
        if !waits || begun.elapsed() >= patience.min(START_WAIT_MAX) {
            return Ok(view);
        }
        sleep(POLL_INTERVAL).await;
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
        id: planned.until.0,
        begun: agreed && (leads != view.me() || view.hands_off()),
        primary: view.settings.name(leads).to_owned(),
        by: planned.by.clone(),
        reason: planned.why.clone(),
        since: moment(planned.since),
        until: moment(planned.until),
    })
}
