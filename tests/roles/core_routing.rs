//! A subscriber routes clients to a member only while the member is the primary, whichever updates it has missed (L13).

use crate::member_support::{B, Member, SECOND, answer, fence_is_over, leads, pause_request};
use pgfo_core::BootNanos;
use pgfo_core::routing::{LeaseEnd, PrimaryCheck, PrimaryLease, Route};
use pgfo_events::{Decision, LogFound, Message, Observation, OperatorRequest, Term};

const POSTMASTER: Option<u32> = Some(1);

fn subscribed(member: &Member) -> PrimaryCheck<u32> {
    let mut check = PrimaryCheck::default();
    check.update(Route::of(&member.view), POSTMASTER);
    check
}

fn route(term: u64, end: u64, writable: Option<bool>) -> Route {
    Route { lease: Some(PrimaryLease { term: Term(term), end: LeaseEnd::At(BootNanos(end)) }), writable }
}

/// Returns a primary that has requested a pause, and the message that completes the quorum.
fn pausing(request: OperatorRequest) -> (Member, Message) {
    let mut a = leads();
    let said = a.see(Observation::OperatorRequested(request));
    let pause = said.iter().find_map(|d| match d {
        Decision::PauseRequested(pause) => Some(*pause),
        _ => None,
    });
    (a, Message::PauseAgreed(pause.expect("the primary requests a pause")))
}

#[test]
fn the_check_passes_until_the_lease_ends_or_the_postmaster_exits() {
    let a = leads();
    let (check, until) = (subscribed(&a), a.view.leadership.lease.unwrap().until);
    assert!(check.is_primary(BootNanos(until.0 - 1), true));
    assert!(!check.is_primary(until, true));
    assert!(!check.is_primary(a.now, false));
    assert!(!PrimaryCheck::<u32>::default().is_primary(BootNanos(0), true));
}

#[test]
fn a_writable_instance_of_another_member_does_not_pass() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(answer(false, 5));
    assert!(!subscribed(&b).is_primary(b.now, true));
}

#[test]
fn only_a_confirmed_pause_opens_the_lease() {
    for request in [OperatorRequest::Stop, OperatorRequest::Pause(pause_request(3_600))] {
        let (mut a, agreed) = pausing(request);
        let later = a.now.plus_nanos(60 * SECOND);
        assert!(!subscribed(&a).is_primary(later, true));
        a.hear(B, agreed);
        let mut check = subscribed(&a);
        assert!(check.is_primary(later, true) && !check.is_primary(later, false));

        // M7: a pause does not protect a member whose log was rolled back.
        a.now = later;
        a.start_alone(LogFound::TailLost { head: a.view.flushed });
        check.update(Route::of(&a.view), None);
        assert!(!check.is_primary(a.now, true));
    }
}

#[test]
fn a_released_lease_does_not_pass_with_the_next_postmaster() {
    let mut a = leads();
    let mut check = subscribed(&a);
    a.see(Observation::PostmasterGone { sealed: false });
    a.see(fence_is_over(true));
    a.see(Observation::PostmasterSeen { pid: 2, sealed: false });
    a.probe_own(answer(false, 6));
    check.update(Route::of(&a.view), Some(2));
    assert!(!check.is_primary(a.now, true));
}

#[test]
fn a_restarted_daemon_does_not_shorten_the_lease_of_the_same_postmaster_and_term() {
    let passes_after = |later: Route, postmaster| {
        let mut check = PrimaryCheck::default();
        check.update(route(1, 100, Some(true)), POSTMASTER);
        check.update(later, postmaster);
        check.is_primary(BootNanos(99), true)
    };
    assert!(passes_after(route(1, 50, None), None));
    assert!(passes_after(route(1, 50, Some(true)), POSTMASTER));
    // The daemon has not found the postmaster of this answer yet.
    assert!(passes_after(route(1, 100, Some(false)), None));

    assert!(!passes_after(route(1, 100, Some(false)), POSTMASTER));
    assert!(!passes_after(route(2, 50, Some(true)), POSTMASTER));
    assert!(!passes_after(route(1, 50, Some(true)), Some(2)));
    assert!(!passes_after(route(1, 100, None), Some(2)));
    assert!(!passes_after(Route::default(), None));
}

#[test]
fn a_lease_from_an_earlier_boot_does_not_pass() {
    let mut a = leads();
    a.now = a.now.plus_nanos(SECOND);
    a.renew();
    a.reboot();
    a.probe_own(answer(false, 6));
    assert!(!subscribed(&a).is_primary(BootNanos(1), true));
}
