//! A pause that an operator asked for: what its primary does, and what the others hold on to (M5).

use crate::member_support;

use member_support::{
    A, B, C, Member, SECOND, announcement, answer, fence_is_over, leads, lineage, pause_request,
};
use pgfo_core::Nanos;
use pgfo_events::{
    Decision, Fencing, GuardReport, LogFound, MemberId, Message, Observation, OperatorRequest, PauseId,
    PlannedPause, PostgresIdentity, ProbeFailure, ProbeReport, Term, Verdict,
};
use pgfo_replay::WallNanos;
use std::sync::Arc;

fn planned(said: &[Decision]) -> Option<Arc<PlannedPause>> {
    said.iter().find_map(|d| match d {
        Decision::PausePlanned(planned) => Some(Arc::clone(planned)),
        _ => None,
    })
}

/// `A` has paused the cluster, and its guard stood down.
pub(crate) fn paused() -> (Member, PauseId) {
    let mut a = leads();
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(3_600))));
    let pause = planned(&said).expect("it plans the pause").pause;
    assert!(said.contains(&Decision::PauseRequested(pause)), "{said:?}");
    a.hear(B, Message::PauseAgreed(pause));
    let said = a.see(Observation::GuardReported(GuardReport::StoodDown));
    assert_eq!(said, [Decision::PauseBegun(pause)], "the daemon stays");
    (a, pause)
}

/// What `A` tells of a pause.
fn kernel_update(number: u64) -> Arc<PlannedPause> {
    Arc::new(PlannedPause {
        pause: PauseId { term: Term(1), number, primary: A },
        since: WallNanos(0),
        until: WallNanos(i64::MAX),
        by: "dba".to_owned(),
        why: "kernel".to_owned(),
    })
}

fn fenced(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. }))
}

fn extends(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::LeaseExtended { .. }))
}

#[test]
fn postgresql_may_end_within_it() {
    let (mut a, pause) = paused();
    assert!(!extends(&a.renew()), "its guard stays down");
    assert!(!fenced(&a.see(Observation::PostmasterGone { sealed: false })));
    a.now = a.now.plus_nanos(60 * SECOND);
    a.see(Observation::PostmasterSeen { pid: 2, sealed: false });
    assert!(!fenced(&a.probe_own(answer(false, 60))));
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Resume { confirmed: false }));
    assert!(said.contains(&Decision::PauseOver(pause)), "{said:?}");
    assert!(extends(&a.renew()));
}

#[test]
fn a_postgresql_that_is_down_at_its_end_is_fenced() {
    let (mut a, _) = paused();
    a.see(Observation::PostmasterGone { sealed: false });
    let refused = ProbeReport::Failed(ProbeFailure::Refused);
    assert!(!fenced(&a.probe(A, refused)));
    a.see(Observation::OperatorRequested(OperatorRequest::Resume { confirmed: false }));
    // It may have been started just before.
    let ends = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::PauseOver(_)));
    assert!(!ends(&a.flushed()));
    a.now = a.now.plus_nanos(2 * SECOND);
    let said = a.flushed();
    assert!(ends(&said) && !extends(&said), "no lease for what does not run: {said:?}");
    assert!(fenced(&a.probe(A, refused)));
}

#[test]
fn a_guard_that_missed_the_word_is_notified_again() {
    let (mut a, pause) = paused();
    let armed = Some((Term(1), a.now.plus_nanos(SECOND)));
    let said = a.see(Observation::GuardReported(GuardReport::Present { armed }));
    assert_eq!(said, [Decision::PauseBegun(pause), Decision::StandDownRepeated(pause)]);
}

#[test]
fn a_second_request_prolongs_it() {
    let (mut a, pause) = paused();
    let said = a.is_asked_to_pause(C, 7_200, None);
    let again = planned(&said).unwrap();
    assert_eq!((again.pause, again.until.0 - again.since.0), (pause, 7_200_000_000_000));
    assert_eq!(said.len(), 1, "nobody is asked again: {said:?}");
}

#[test]
fn without_a_quorum_the_lease_goes_on() {
    let mut a = leads();
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(60))));
    let pause = planned(&said).unwrap().pause;
    a.now = a.now.plus_nanos(10 * SECOND);
    let said = a.pass(pgfo_events::Deadline::PauseEnds);
    assert!(
        said.iter().any(|d| matches!(d, Decision::PauseNotAgreed { pause: p, .. } if *p == pause)),
        "{said:?}"
    );
    assert!(said.contains(&Decision::PauseEnded(pause)), "{said:?}");
    assert!(extends(&a.renew()));
}

/// The word that its PostgreSQL is down ends any other pause.
#[test]
fn a_voter_holds_on_to_it_though_postgresql_is_confirmed_down() {
    let agrees = |planned: bool| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        let reported = kernel_update(7);
        let pause = reported.pause;
        if planned {
            b.hear(A, Message::PausePlanned(reported));
        }
        assert!(b.hear(A, Message::PauseRequested(pause)).contains(&Decision::PauseAgreed(pause)));
        (b, pause)
    };
    let (mut b, pause) = agrees(false);
    assert!(b.a_confirms_down().contains(&Decision::PauseEnded(pause)));
    let (mut b, pause) = agrees(true);
    assert!(!b.a_confirms_down().contains(&Decision::PauseEnded(pause)));
    // Nor does it hold on to the next one, of a daemon that ends, for the operator's that it missed the end of.
    let (mut b, _) = agrees(true);
    let next = PauseId { number: 8, ..pause };
    assert!(b.hear(A, Message::PauseRequested(next)).contains(&Decision::PauseAgreed(next)));
    assert!(b.a_confirms_down().contains(&Decision::PauseEnded(next)));
    // Nobody else's word ends it but that of its primary, or of who vouches.
    let (mut b, pause) = agrees(true);
    b.a_confirms_down();
    assert_eq!(b.hear(C, Message::Resumed(pause)), []);
    assert!(b.hear(C, Message::PauseDeclaredOver(pause)).contains(&Decision::PauseEnded(pause)));
}

#[test]
fn a_member_that_is_no_primary_passes_the_request_on() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear_heartbeat(A, Some(announcement(1, A, lineage(1, 1))), 1);
    let asked = |b: &mut Member, request| b.see(Observation::OperatorRequested(request));
    let to = |said: Vec<Decision>| -> Option<(MemberId, Option<PauseId>)> {
        member_support::forwarded(&said).map(|request| (request.target, request.pause))
    };
    assert_eq!(to(asked(&mut b, OperatorRequest::Pause(pause_request(1)))), Some((A, None)));
    assert_eq!(
        to(asked(&mut b, OperatorRequest::Resume { confirmed: false })),
        Some((A, None)),
        "there is no pause"
    );
    b.hear(A, Message::PausePlanned(kernel_update(7)));
    assert_eq!(
        to(asked(&mut b, OperatorRequest::Resume { confirmed: false })),
        Some((A, Some(kernel_update(7).pause)))
    );
}

/// Those who have not looked since would else replace it at once.
#[test]
fn a_postgresql_that_was_just_restarted_is_seen_by_all_before_the_end() {
    let (mut a, pause) = paused();
    a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
    a.verdict = Verdict::Unreachable;
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    let resume = || Observation::OperatorRequested(OperatorRequest::Resume { confirmed: false });
    let said = a.see(resume());
    assert!(planned(&said).is_some() && !said.contains(&Decision::PauseOver(pause)), "{said:?}");
    a.verdict = Verdict::Reachable;
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    assert!(a.flushed().contains(&Decision::PauseOver(pause)));
}

fn resumes(a: &mut Member) -> Vec<Decision> {
    a.see(Observation::OperatorRequested(OperatorRequest::Resume { confirmed: false }))
}

#[test]
fn without_leases_it_ends_as_well() {
    let mut a = leads();
    a.reload(|s| s.fencing = Fencing::Off);
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(3_600))));
    let pause = planned(&said).unwrap().pause;
    assert!(
        a.hear(B, Message::PauseAgreed(pause)).contains(&Decision::PauseBegun(pause)),
        "no guard stands down"
    );
    assert!(resumes(&mut a).contains(&Decision::PauseEnded(pause)));
}

#[test]
fn one_that_no_member_had_agreed_to_ends_with_its_process() {
    let mut a = leads();
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(60))));
    let pause = planned(&said).unwrap().pause;
    a.start(LogFound::Intact);
    assert!(a.flushed().contains(&Decision::PauseEnded(pause)));
}

/// M3 protects a primary that is cut off when its time is up: another pause would not, before a quorum agreed.
#[test]
fn one_whose_time_was_up_is_prolonged_as_long_as_it_protects() {
    let (mut a, pause) = paused();
    a.now = a.now.plus_nanos(30 * SECOND);
    assert!(resumes(&mut a).contains(&Decision::PauseOver(pause)));
    assert!(!extends(&a.flushed()), "nobody grants");
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(60))));
    assert_eq!(planned(&said).unwrap().pause, pause);
    assert!(said.contains(&Decision::PauseBegun(pause)), "{said:?}");
}

#[test]
fn what_was_requested_of_the_last_pause_says_nothing_of_this_one() {
    let (mut a, pause) = paused();
    let last = PauseId { number: pause.number - 1, ..pause };
    assert_eq!(a.is_asked_to_resume(B, last), []);
    assert!(a.is_asked_to_resume(B, pause).contains(&Decision::PauseOver(pause)));
    let until = a.now.plus_nanos(4 * SECOND);
    assert!(
        a.see(Observation::GuardReported(GuardReport::Armed { term: Term(1), until }))
            .contains(&Decision::PauseEnded(pause))
    );
    assert_eq!(a.is_asked_to_pause(C, 60, Some(last)), [], "it was held up");
    assert!(planned(&a.is_asked_to_pause(C, 60, Some(pause))).is_some());
}

#[test]
fn the_daemon_may_end_within_it_whichever_member_is_reachable() {
    let (mut a, _) = paused();
    assert_eq!(a.see(Observation::OperatorRequested(OperatorRequest::Stop)), [Decision::StopAllowed]);
}

#[test]
fn a_member_that_has_no_vote_passes_the_confirmation_on() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.reload(|s| s.members[1].votes = false);
    let reported = kernel_update(7);
    let pause = reported.pause;
    b.hear(A, Message::PausePlanned(reported));
    b.hear(A, Message::PauseRequested(pause));
    assert!(b.view.pauses.paused.is_none());
    let said = b.see(Observation::OperatorRequested(OperatorRequest::Resume { confirmed: true }));
    assert!(said.contains(&Decision::PauseDeclaredOver(pause)), "{said:?}");
}

#[test]
fn one_that_only_begins_is_not_ended() {
    let mut a = leads();
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(60))));
    let pause = planned(&said).unwrap().pause;
    assert_eq!(resumes(&mut a), []);
    assert!(
        a.hear(B, Message::PauseAgreed(pause)).iter().any(|d| matches!(d, Decision::PauseConfirmed { .. }))
    );
}

#[test]
fn one_of_a_term_that_is_over_is_not_noted() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(C, Message::PrimaryAnnounced(announcement(2, C, lineage(2, 2))));
    assert_eq!(b.hear(A, Message::PausePlanned(kernel_update(7))), []);
}

/// Whoever lost his log can't say that nothing is left before he has looked.
#[test]
fn who_does_not_know_the_pause_ends_it_only_once_postgresql_is_down() {
    let mut a = Member::new(A, false);
    a.hear(B, Message::PrimaryAnnounced(announcement(1, A, lineage(1, 1))));
    let pause = kernel_update(7).pause;
    assert_eq!(a.is_asked_to_resume(B, pause), []);
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(fence_is_over(true));
    let of_another = PauseId { primary: C, ..pause };
    assert_eq!(a.is_asked_to_resume(B, of_another), []);
    assert!(a.is_asked_to_resume(B, pause).contains(&Decision::PauseEnded(pause)));
}

#[test]
fn a_member_that_switches_over_is_not_paused() {
    let mut a = leads();
    a.electable = Ok(());
    for peer in a.peers() {
        a.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
    }
    let asked = OperatorRequest::SwitchOver { to: Some(C), drain: Nanos(SECOND) };
    let said = a.see(Observation::OperatorRequested(asked));
    assert!(said.iter().any(|d| matches!(d, Decision::SwitchoverOrdered { .. })), "{said:?}");
    assert_eq!(a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(60)))), []);
}

#[test]
fn who_hears_that_he_is_gone_takes_his_lease_again() {
    let (mut a, pause) = paused();
    let said = a.hear(B, Message::PauseDeclaredOver(pause));
    assert!(
        said.contains(&Decision::PauseOver(pause)) && !said.contains(&Decision::PauseEnded(pause)),
        "{said:?}"
    );
}

/// Else each word would give a PostgreSQL that does not come back more time.
#[test]
fn a_second_word_to_end_it_changes_nothing() {
    let (mut a, _) = paused();
    a.see(Observation::PostmasterGone { sealed: false });
    assert!(planned(&resumes(&mut a)).is_some());
    assert_eq!(resumes(&mut a), []);
}

#[test]
fn a_primary_that_no_member_announced_is_not_restarted() {
    let restarts = |a: &mut Member| {
        let request = |postmaster_started| OperatorRequest::Restart { member: A, postmaster_started };
        assert_eq!(a.see(Observation::OperatorRequested(request(4))), [], "one that was replaced since");
        let said = a.see(Observation::OperatorRequested(request(5)));
        said.contains(&Decision::RestartOrdered { postmaster_started: 5 })
    };
    let mut a = Member::new(A, false);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.probe_own(answer(false, 5));
    assert!(!restarts(&mut a));
    a.probe_own(answer(true, 5));
    assert!(restarts(&mut a), "a standby");
    assert!(restarts(&mut paused().0), "the primary, within a pause");
    assert!(!restarts(&mut leads()));
}

/// M1: a log that was registered within the pause could elect somebody beside the primary.
#[test]
fn a_log_that_is_new_is_notified_of_it() {
    let (mut a, pause) = paused();
    let reported = |said: &[Decision]| -> Vec<MemberId> {
        let to = |d: &Decision| if let Decision::PauseNoticeSent { to, .. } = d { Some(*to) } else { None };
        said.iter().filter_map(to).collect()
    };
    a.paused = Some(pause);
    a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
    a.paused = None;
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    assert_eq!(reported(&a.flushed()), [C]);
}

#[test]
fn a_wall_clock_that_is_set_forward_ends_nothing() {
    let (a, _) = paused();
    let over = |wall_s: i64| a.view.planned_pause_over_for(WallNanos(wall_s * 1_000_000_000));
    assert_eq!(over(1_000_000), None);
    let mut booted = a.view.clone();
    booted.pauses.planned_at = pgfo_replay::BootNanos(0);
    assert!(booted.planned_pause_over_for(WallNanos(i64::MAX)).is_some());
}

#[test]
fn one_that_is_over_is_not_noted_again() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let reported = kernel_update(7);
    b.hear(A, Message::PausePlanned(Arc::clone(&reported)));
    b.hear(A, Message::Resumed(reported.pause));
    assert!(b.view.pauses.planned_pause.is_none());
    assert_eq!(b.hear(A, Message::PausePlanned(reported)), []);
}

/// Whoever was told to end answers nobody: one that does was not told, and who ends it later wants it down.
#[test]
fn an_order_to_restart_that_came_to_nothing_is_forgotten() {
    let starts_again = |answers_after_s: u64| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.see(Observation::PostmasterSeen { pid: 1, sealed: true });
        b.probe_own(answer(true, 5));
        let request = OperatorRequest::Restart { member: B, postmaster_started: 5 };
        assert!(!b.see(Observation::OperatorRequested(request)).is_empty());
        b.now = b.now.plus_nanos(answers_after_s * SECOND);
        b.probe_own(answer(true, 5));
        b.see(Observation::PostmasterGone { sealed: true });
        let mut said = b.see(Observation::PostgresLeft { clean_shutdown: true, end: None });
        b.now = b.now.plus_nanos(60 * SECOND);
        said.extend(b.flushed());
        said.iter().any(|d| matches!(d, Decision::StartOrdered { .. }))
    };
    assert!(starts_again(1) && !starts_again(30));
}

/// M5: a quorum has gone on without it. Who held it does not ask for the rest of it when it is elected again.
#[test]
fn it_is_over_once_another_leads() {
    let (mut a, _) = paused();
    a.hear_heartbeat(C, Some(announcement(2, C, lineage(2, 2))), 1);
    assert_eq!(a.view.pauses.planned_pause, None);
}

/// I2, M5: the operator may stop what led from another directory, too.
#[test]
fn a_postgresql_of_another_directory_may_end_within_it() {
    let fences = |paused: fn() -> Member| {
        let mut a = paused();
        let identity = PostgresIdentity::Elsewhere { directory: "/elsewhere".to_owned() };
        a.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
        fenced(&a.probe(A, ProbeReport::Failed(ProbeFailure::Refused)))
    };
    assert!(fences(leads));
    assert!(!fences(|| paused().0));
}

/// The end of the pause before may be heard late.
#[test]
fn the_end_of_another_says_nothing_of_this_one() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(A, Message::PausePlanned(kernel_update(8)));
    b.hear(A, Message::Resumed(kernel_update(7).pause));
    assert!(b.view.pauses.planned_pause.is_some());
}

/// M3: the process that asked for the operator's pause ended before anybody agreed, and so does this one, in a pause of its own.
#[test]
fn a_daemon_that_is_asked_to_end_does_not_stay_for_one_that_never_began() {
    let mut a = leads();
    a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(3_600))));
    a.start(LogFound::Intact);
    a.probe_own(answer(false, 5));
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    let asked = said.iter().find_map(|d| match d {
        Decision::PauseRequested(pause) => Some(*pause),
        _ => None,
    });
    a.hear(B, Message::PauseAgreed(asked.expect("it asks for a pause")));
    assert!(a.see(Observation::GuardReported(GuardReport::StoodDown)).contains(&Decision::StopAllowed));
}

/// E2: an election may need what it has.
#[test]
fn a_candidate_is_not_restarted() {
    let restarts = |is_valid: bool| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.probe_own(answer(true, 5));
        if is_valid {
            b.run_for_election();
        }
        let said = b.is_asked(A, OperatorRequest::Restart { member: B, postmaster_started: 5 });
        said.contains(&Decision::RestartOrdered { postmaster_started: 5 })
    };
    assert!(restarts(false));
    assert!(!restarts(true));
}
