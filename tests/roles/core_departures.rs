//! The end of a primary's daemon: what it waits for, and what its guard does meanwhile (L6, M3).

use crate::member_support;

use member_support::{
    A, B, C, Member, SECOND, announcement, answer, fence_is_over, leads, lineage, pause_request,
};
use pgfo_events::{
    Deadline, Decision, FenceReason, GuardReport, LogFound, Message, Observation, OperatorRequest, PauseId,
    PostgresIdentity, ProbeFailure, ProbeKind, ProbeReport, Term, Verdict,
};
use pgfo_replay::Seq;

pub(crate) fn operator(request: OperatorRequest) -> Observation {
    Observation::OperatorRequested(request)
}

pub(crate) fn asked_for(said: &[Decision]) -> Option<PauseId> {
    said.iter().find_map(|d| if let Decision::PauseRequested(pause) = d { Some(*pause) } else { None })
}

/// The pause that the daemon asks for as it is to end.
pub(crate) fn stops(a: &mut Member) -> PauseId {
    let said = a.see(operator(OperatorRequest::Stop));
    asked_for(&said).unwrap_or_else(|| panic!("it asks for no pause: {said:?}"))
}

/// The pause that the daemon asks for as the operator wants one, for a minute.
pub(crate) fn plans(a: &mut Member) -> PauseId {
    let said = a.see(operator(OperatorRequest::Pause(pause_request(60))));
    asked_for(&said).unwrap_or_else(|| panic!("it asks for no pause: {said:?}"))
}

pub(crate) fn guard_says(a: &mut Member, report: GuardReport) -> Vec<Decision> {
    a.see(Observation::GuardReported(report))
}

/// `A`, which leads, and a pause that a quorum agreed to. Its guard did not answer yet.
pub(crate) fn agreed(asks: fn(&mut Member) -> PauseId) -> (Member, PauseId) {
    let mut a = leads();
    let pause = asks(&mut a);
    let said = a.hear(B, Message::PauseAgreed(pause));
    assert!(said.iter().any(|d| matches!(d, Decision::PauseConfirmed { .. })), "{said:?}");
    (a, pause)
}

pub(crate) fn extends(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::LeaseExtended { .. }))
}

pub(crate) fn fences(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. }))
}

pub(crate) fn heartbeats(a: &mut Member) -> Vec<Decision> {
    let leads = Some(announcement(1, A, lineage(1, 1)));
    [B, C].into_iter().flat_map(|m| a.hear_heartbeat(m, leads, 1)).collect()
}

/// The lease or renewal that it asks for, which `B` grants: what that comes to.
pub(crate) fn is_granted(a: &mut Member) -> Vec<Decision> {
    let said = a.flushed();
    let asked = said.iter().find_map(|d| match d {
        Decision::RenewalRequested(ask) | Decision::LeaseRequested(ask) => Some(*ask),
        _ => None,
    });
    a.hear(B, Message::LeaseGranted(asked.unwrap_or_else(|| panic!("it asks for nothing: {said:?}"))))
}

fn over(said: &[Decision]) -> Option<bool> {
    said.iter().find_map(|d| match d {
        Decision::StopAllowed => Some(true),
        Decision::StopRefused { .. } => Some(false),
        _ => None,
    })
}

/// `A` is back within the pause that its last process ended in.
pub(crate) fn back_within_its_pause() -> (Member, PauseId) {
    let (mut a, pause) = agreed(stops);
    assert_eq!(over(&guard_says(&mut a, GuardReport::StoodDown)), Some(true));
    a.start(LogFound::Intact);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.probe_own(answer(false, 5));
    a.paused = Some(pause);
    heartbeats(&mut a);
    assert!(a.view.pause_protects());
    (a, pause)
}

/// The word of the others, or of the guard, may be lost.
#[test]
fn an_end_that_no_member_answers_is_checked_again() {
    let mut a = leads();
    stops(&mut a);
    assert!(a.waits_for(Deadline::PauseEnds), "for the others");
    let (mut a, _) = agreed(stops);
    assert!(!a.waits_for(Deadline::PauseEnds), "its guard is not told before the disk has it");
    a.flushed();
    assert!(a.waits_for(Deadline::PauseEnds), "for its guard");
}

/// It would be armed again, and fence once the daemon is gone.
#[test]
fn the_end_of_an_older_pause_leaves_the_guard_down() {
    let (mut a, _) = agreed(stops);
    let older = PauseId { term: Term(0), number: 1, primary: C };
    assert!(a.hear(C, Message::Resumed(older)).contains(&Decision::PauseEnded(older)));
    assert!(!extends(&is_granted(&mut a)));
}

#[test]
fn a_guard_that_is_lost_before_anybody_agreed_may_be_back_in_time() {
    let mut a = leads();
    let pause = stops(&mut a);
    assert_eq!(over(&guard_says(&mut a, GuardReport::Lost)), None);
    guard_says(&mut a, GuardReport::Present { armed: None });
    a.hear(B, Message::PauseAgreed(pause));
    assert_eq!(over(&guard_says(&mut a, GuardReport::StoodDown)), Some(true));
}

/// Its guard would fence within the pause.
#[test]
fn an_operators_pause_begins_once_the_guard_has_stood_down() {
    let (mut a, pause) = agreed(plans);
    let armed = Some((Term(1), a.now.plus_nanos(SECOND)));
    let begun = Decision::PauseBegun(pause);
    assert!(!guard_says(&mut a, GuardReport::Present { armed }).contains(&begun), "it is another guard");
    let said = a.see(operator(OperatorRequest::Stop));
    assert_eq!(over(&said), None, "nor does its daemon end before");
    assert_eq!(over(&guard_says(&mut a, GuardReport::StoodDown)), Some(true));
}

/// The operator wanted a pause, not the end of the daemon.
#[test]
fn a_daemon_stays_though_its_primary_dies_before_the_pause() {
    let mut a = leads();
    let pause = plans(&mut a);
    assert!(fences(&a.see(Observation::PostmasterGone { sealed: false })));
    let said = a.see(fence_is_over(true));
    assert!(said.iter().any(|d| matches!(d, Decision::LeaseReleased { .. })), "{said:?}");
    let given_up = |d: &Decision| matches!(d, Decision::PauseNotAgreed { pause: p, .. } if *p == pause);
    assert!(said.iter().any(given_up) && over(&said).is_none(), "{said:?}");
}

/// The guard is armed anew, for as long as was granted while it was to stand down.
#[test]
fn a_daemon_that_stays_after_all_holds_what_was_granted_meanwhile() {
    let (mut a, _) = agreed(stops);
    a.flushed();
    a.now = a.now.plus_nanos(SECOND);
    assert!(!extends(&is_granted(&mut a)));
    let held = a.view.leadership.lease.expect("a lease").until;
    assert_eq!(over(&guard_says(&mut a, GuardReport::Lost)), Some(false));
    assert!(a.view.leadership.lease.expect("a lease").until > held);
}

/// M1: it could not agree to its own pause.
#[test]
fn a_daemon_whose_log_was_rolled_back_does_not_leave_its_primary_alone() {
    let mut a = leads();
    a.heard = Seq(1 << 40);
    heartbeats(&mut a);
    assert!(a.view.membership.forgetful);
    assert_eq!(over(&a.see(operator(OperatorRequest::Stop))), Some(false));
}

/// L6: one that is back within its pause protects PostgreSQL by that, until it has a lease of its own.
#[test]
fn a_new_guard_is_armed_within_a_pause_once_there_are_grants() {
    let (mut a, _) = back_within_its_pause();
    let present = GuardReport::Present { armed: None };
    assert!(!extends(&guard_says(&mut a, present)), "what is left of the last lease would fence");
    assert!(extends(&is_granted(&mut a)));
    assert!(a.view.pause_protects());
    assert!(extends(&guard_says(&mut a, present)), "that one took another's place");
}

/// L6: what is being stopped, or was never shown, must not be kept writing.
#[test]
fn no_lease_is_taken_over_or_extended_for_what_must_not_write() {
    let extended = |happens: fn(&mut Member)| {
        let mut a = leads();
        a.now = a.now.plus_nanos(SECOND);
        let said = a.flushed();
        let asked = said.iter().find_map(|d| match d {
            Decision::RenewalRequested(ask) => Some(*ask),
            _ => None,
        });
        happens(&mut a);
        let armed = Some((Term(1), a.now.plus_nanos(60 * SECOND)));
        let granted = a.hear(B, Message::LeaseGranted(asked.expect("it leads")));
        (extends(&granted), extends(&guard_says(&mut a, GuardReport::Present { armed })))
    };
    assert_eq!(extended(|_| {}), (true, true));
    assert_eq!(extended(|a| drop(a.see(Observation::PostmasterGone { sealed: false }))), (false, false));
    let elsewhere = |a: &mut Member| {
        let identity = PostgresIdentity::Elsewhere { directory: "/elsewhere".to_owned() };
        a.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
    };
    assert_eq!(extended(elsewhere), (false, false));
}

/// M3: a pause is for the time without a daemon.
#[test]
fn what_hangs_within_a_pause_is_stopped_by_a_daemon_that_stays() {
    let stopped = |mut a: Member| {
        let report = ProbeReport::Failed(ProbeFailure::TimedOut);
        let kinds = std::iter::once(ProbeKind::Heartbeat).chain((1..=10).map(ProbeKind::Massage));
        kinds.for_each(|kind| drop(a.probe_as(A, kind, report)));
        assert_eq!(a.view.primary_status.verdict, Verdict::Unreachable);
        (a.verdict, a.paused) = (Verdict::Unreachable, a.view.pauses.paused);
        let agrees = FenceReason::HungAndQuorumAgrees;
        let said = heartbeats(&mut a);
        said.iter().any(|d| matches!(d, Decision::FenceOrdered { why, .. } if *why == agrees))
    };
    assert!(stopped(back_within_its_pause().0));
    let (mut ends, _) = agreed(stops);
    assert_eq!(over(&guard_says(&mut ends, GuardReport::StoodDown)), Some(true));
    assert!(!stopped(ends), "it is about to be gone");
}
