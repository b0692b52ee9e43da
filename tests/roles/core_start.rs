//! When a member has its PostgreSQL started again: stepped record by record (E12).

use member_support::{A, B, C, Member, SECOND, announcement, answer, lineage};
use pgfo_core::Nanos;
use pgfo_events::{
    Decision, FenceOutcome, Lsn, NoElection, Observation, OperatorRequest, PauseId, ProbeFailure,
    ProbeReport, StartOutcome, Term,
};

use crate::member_support;

/// A standby of a primary that lives, whose PostgreSQL has just ended.
pub(crate) fn left(clean_shutdown: bool) -> Member {
    let mut b = Member::new(B, false);
    b.see(Observation::PostmasterSeen { pid: 1, sealed: true });
    b.led_by_a();
    b.probe_own(answer(true, 5));
    b.see(Observation::PostmasterGone { sealed: true });
    let said = b.see(Observation::PostgresLeft { clean_shutdown, end: Some(Lsn(0x300)) });
    assert!(starts(&said).is_none(), "an election may need it first: {said:?}");
    b
}

/// The attempt that is ordered.
fn starts(decisions: &[Decision]) -> Option<u32> {
    decisions.iter().find_map(|d| match d {
        Decision::StartOrdered { attempt, .. } => Some(*attempt),
        _ => None,
    })
}

pub(crate) fn after(member: &mut Member, seconds: u64) -> Option<u32> {
    member.now = member.now.plus_nanos(seconds * SECOND);
    starts(&member.flushed())
}

#[test]
fn what_died_is_started_and_what_was_stopped_is_not() {
    assert_eq!(after(&mut left(false), 3), Some(1));
    assert_eq!(after(&mut left(true), 300), None);
}

#[test]
fn attempts_that_fail_come_at_growing_intervals() {
    let mut b = left(false);
    assert_eq!(after(&mut b, 3), Some(1));
    assert_eq!(after(&mut b, 60), None, "it is under way");
    let failed =
        || Observation::StartCompleted { outcome: StartOutcome::Failed { why: "no space".to_owned() } };
    b.see(failed());
    assert_eq!(b.view.instance.start_trouble.as_deref(), Some("no space"));
    assert_eq!((after(&mut b, 0), after(&mut b, 2)), (None, Some(2)));
    b.see(failed());
    // Neither its silence nor another's answer says that it is well again.
    let refused = ProbeReport::Failed(ProbeFailure::Refused);
    for (target, report) in [(B, refused), (A, ProbeReport::Answered(answer(false, 1)))] {
        b.probe(target, report);
    }
    assert_eq!((after(&mut b, 1), after(&mut b, 2)), (None, Some(3)));
    // Somebody works on its data: he starts it.
    b.see(Observation::StartCompleted { outcome: StartOutcome::Touched { why: "changed".to_owned() } });
    assert_eq!(after(&mut b, 600), None);
}

#[test]
fn its_unit_goes_first() {
    let mut b = left(false);
    b.see(Observation::PostmasterUnit { unit: Some("postgresql@15-main.service".to_owned()) });
    assert_eq!((after(&mut b, 20), after(&mut b, 20)), (None, Some(1)));
    let mut b = left(false);
    b.see(Observation::PostmasterSeen { pid: 2, sealed: true });
    assert_eq!(after(&mut b, 60), None, "somebody was faster");
}

#[test]
fn nothing_is_started_within_a_pause_or_while_the_daemon_ends() {
    let mut b = left(false);
    let pause = PauseId { term: Term(1), number: 1, primary: A };
    b.hear(A, pgfo_events::Message::PauseRequested(pause));
    assert_eq!(after(&mut b, 60), None);
    b.hear(A, pgfo_events::Message::Resumed(pause));
    assert_eq!(after(&mut b, 1), Some(1));
    let mut b = left(false);
    b.see(Observation::OperatorRequested(OperatorRequest::Stop));
    assert_eq!(after(&mut b, 60), None);
}

/// Nobody hears it, so nobody elects: the sooner it runs, the sooner it counts. Not before its fence is complete.
#[test]
fn a_primary_that_is_cut_off_is_started_as_soon_as_it_is_fenced() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    for member in [B, C] {
        a.see(Observation::PeerDisconnected { member, refused: false });
    }
    a.see(Observation::PostmasterGone { sealed: true });
    let said = a.see(Observation::PostgresLeft { clean_shutdown: false, end: Some(Lsn(0x300)) });
    assert_eq!(starts(&said), None, "its fence is under way");
    let fence = |nothing_left| {
        let outcome = FenceOutcome { sealed: true, nothing_left, killed: 0, took: Nanos(1), trouble: None };
        Observation::FenceCompleted(outcome)
    };
    let said = a.see(fence(false));
    assert_eq!(starts(&said), None, "something is left");
    let said = a.see(fence(true));
    assert_eq!(starts(&said), Some(1), "{said:?}");
}

/// Before anybody leads, whoever sets the cluster up starts it.
#[test]
fn nothing_is_started_before_the_first_primary() {
    let mut b = Member::new(B, false);
    b.see(Observation::PostmasterGone { sealed: false });
    b.see(Observation::PostgresLeft { clean_shutdown: false, end: None });
    assert_eq!(after(&mut b, 60), None);
    b.hear(A, pgfo_events::Message::PrimaryAnnounced(announcement(1, A, lineage(1, 1))));
    let refused = ProbeReport::Failed(ProbeFailure::Refused);
    b.probe(B, refused);
    assert_eq!(after(&mut b, 60), Some(1));
}

#[test]
fn a_member_that_just_started_waits_for_a_member_that_is_not_back() {
    let waits = |said: &[Decision]| {
        let why = NoElection::NotAllBack { member: A };
        said.iter().any(|d| matches!(d, Decision::ElectionAbandoned { why: found, .. } if *found == why))
    };
    let mut b = Member::new(B, false);
    b.led_by_a();
    assert!(!waits(&b.plan()), "it has seen the primary: a host was lost");
    let mut b = Member::new(B, false);
    b.learn_that_a_is_primary();
    let said = b.plan();
    assert!(waits(&said), "all hosts may have been down: {said:?}");
}

/// `pgfo status` tells why it does not start.
#[test]
fn what_answers_has_no_trouble_to_start() {
    let mut b = left(false);
    after(&mut b, 3);
    b.see(Observation::StartCompleted { outcome: StartOutcome::Failed { why: "no space".to_owned() } });
    b.probe_own(answer(true, 60));
    assert_eq!(b.view.instance.start_trouble, None);
}

/// While the cluster has no other primary than this one, an election is due, and goes first.
#[test]
fn what_the_operator_restarts_is_started_at_once_unless_it_is_to_be_replaced() {
    let at_once = |mut member: Member| {
        member.see(Observation::PostmasterSeen { pid: 2, sealed: true });
        member.probe_own(answer(true, 6));
        let asked = OperatorRequest::Restart { member: member.me, postmaster_started: 6 };
        let said = member.see(Observation::OperatorRequested(asked));
        assert!(said.contains(&Decision::RestartOrdered { postmaster_started: 6 }), "{said:?}");
        member.see(Observation::PostmasterGone { sealed: true });
        starts(&member.see(Observation::PostgresLeft { clean_shutdown: true, end: None })).is_some()
    };
    let mut standby = Member::new(B, false);
    standby.led_by_a();
    let mut fenced = member_support::leads();
    fenced.see(Observation::PostmasterGone { sealed: false });
    fenced.see(member_support::fence_is_over(true));
    assert_eq!((at_once(standby), at_once(fenced)), (true, false));
}
