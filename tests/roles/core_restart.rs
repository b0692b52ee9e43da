//! A planned restart that fails, and a primary that does not serve: when the pause ends, and what the other members learn (M8, I4).

use crate::core_operators_pause::paused;
use crate::member_support::{A, Member, SECOND, leads};
use pgfo_core::Nanos;
use pgfo_events::{
    Decision, FenceOutcome, MemberId, Observation, OperatorRequest, PauseRequest, RESTART_REASON,
    RestartNotice, Service, StartCheck, Unelectable,
};
use std::sync::Arc;

fn failed_start() -> Observation {
    Observation::RestartNoticed(Arc::new(RestartNotice::StartFailed { why: "no library".to_owned() }))
}

fn is_over(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::PauseOver(_)))
}

fn minute(why: &str) -> Arc<PauseRequest> {
    Arc::new(PauseRequest { lasts: Nanos(60 * SECOND), by: "dba".to_owned(), why: why.to_owned() })
}

/// `A` has stopped its PostgreSQL for a restart, within an operator's pause of a minute that has this reason.
fn restarting(why: &str) -> Member {
    restarting_after(|a| a.see(Observation::OperatorRequested(OperatorRequest::Pause(minute(why)))))
}

fn restarting_after(request: impl FnOnce(&mut Member) -> Vec<Decision>) -> Member {
    let (mut a, _) = paused();
    assert!(request(&mut a).iter().any(|d| matches!(d, Decision::PausePlanned(_))));
    a.see(Observation::OperatorRequested(OperatorRequest::Restart { member: A, postmaster_started: 5 }));
    a.see(Observation::PostmasterGone { sealed: false });
    assert!(!is_over(&a.flushed()));
    a
}

fn ends_with_a_failed_start(mut a: Member) -> bool {
    a.see(failed_start());
    is_over(&a.flushed())
}

#[test]
fn a_failed_start_ends_only_the_pause_that_was_begun_for_the_restart() {
    let ends = |requests: &[OperatorRequest]| {
        ends_with_a_failed_start(restarting_after(|a| {
            requests.iter().flat_map(|it| a.see(Observation::OperatorRequested(it.clone()))).collect()
        }))
    };
    let (ordinary, for_restart) =
        (OperatorRequest::Pause(minute(RESTART_REASON)), OperatorRequest::PauseForRestart(minute("")));
    assert!(ends(&[ordinary.clone(), for_restart.clone()]));
    assert!(!ends(std::slice::from_ref(&ordinary)), "the reason is only text");
    assert!(!ends(&[for_restart, ordinary]), "an operator has taken the pause over");
}

#[test]
fn a_restart_does_not_prolong_a_pause() {
    let mut a = restarting("new kernel");
    a.now = a.now.plus_nanos(63 * SECOND);
    assert!(!is_over(&a.flushed()), "the start has five heartbeats");
    a.now = a.now.plus_nanos(3 * SECOND);
    assert!(is_over(&a.flushed()));
}

#[test]
fn an_expired_pause_ends_though_the_stopped_primary_cannot_be_sealed() {
    let ends = |waits_s: u64, nothing_left: bool| {
        let mut a = restarting("new disk");
        a.now = a.now.plus_nanos(waits_s * SECOND);
        a.flushed();
        let outcome = FenceOutcome { sealed: false, nothing_left, killed: 0, took: Nanos(1), trouble: None };
        a.see(Observation::FenceCompleted(outcome));
        a.view.pauses.paused.is_none()
    };
    assert!(ends(70, true) && !ends(70, false) && !ends(10, true));
}

#[test]
fn a_primary_reports_at_once_that_it_does_not_serve() {
    let reported = |said: Vec<Decision>| {
        said.iter().find_map(|d| if let Decision::HeartbeatSent(h) = d { Some(h.electable) } else { None })
    };
    let seen = |service| Observation::ServiceSeen { service, allowed: Nanos(10 * SECOND) };
    let mut a = leads();
    assert_eq!(reported(a.see(seen(Service::NoCommit))), Some(Err(Unelectable::PrimaryNotServing)));
    assert_eq!(reported(a.see(seen(Service::NoCommit))), None, "the regular heartbeats repeat it");
    a.see(seen(Service::Given));
    assert_eq!(reported(a.flushed()), Some(Err(Unelectable::Primary)));
}

#[test]
fn notices_keep_their_stored_form() {
    let requested = RestartNotice::CheckRequested { member: MemberId(2), request: 7 };
    let checked = RestartNotice::Checked { request: 7, result: StartCheck::Failed("x".to_owned()) };
    let below = RestartNotice::Checked { request: 7, result: StartCheck::BelowPrimary("x".to_owned()) };
    let stored: [&[u8]; 3] = [
        &[0, 0, 0, 0, 2, 7, 0, 0, 0, 0, 0, 0, 0],
        &[1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, b'x'],
        &[1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, b'x'],
    ];
    for (notice, bytes) in [requested, checked, below].into_iter().zip(stored) {
        assert_eq!(bincode::deserialize::<RestartNotice>(bytes).unwrap(), notice);
    }
}
