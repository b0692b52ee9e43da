//! What is stopped, what is left alone, and what is started again: one condition at a time (L7 to L9, E8, E12, I2).

use crate::member_support;

use crate::core_departures::{fences, guard_says, operator};
use crate::core_operators_pause::paused;
use crate::core_start::{after, left};
use crate::core_switchover::{ask, primary};
use crate::core_view::{armed, elected, promotes};
use member_support::{A, B, C, Member, SECOND, SYSTEM, answer, fence_is_over, freezes, leads, process};
use pgfo_core::Nanos;
use pgfo_events::{
    Answer, Deadline, Decision, FenceOutcome, Fencing, GuardReport, Lsn, MemberId, Message, Observation,
    OperatorRequest, PauseId, PostgresIdentity, ProbeFailure, ProbeKind, ProbeReport, PromotionOutcome,
    Switchover, SystemId, Term, Verdict,
};

fn is_seen_as(member: &mut Member, identity: PostgresIdentity) {
    member.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
}

fn elsewhere(directory: &str) -> PostgresIdentity {
    PostgresIdentity::Elsewhere { directory: directory.to_owned() }
}

fn out_of_sight() -> PostgresIdentity {
    PostgresIdentity::OutOfSight { why: "a container".to_owned() }
}

const REFUSED: ProbeReport = ProbeReport::Failed(ProbeFailure::Refused);
const SILENT: ProbeReport = ProbeReport::Failed(ProbeFailure::TimedOut);

fn ends(member: &mut Member, clean_shutdown: bool) {
    member.see(Observation::PostmasterGone { sealed: true });
    member.see(Observation::PostgresLeft { clean_shutdown, end: Some(Lsn(0x300)) });
}

// ---- what is fenced (L7, L9, I2) ------------------------------------------------------------

/// A mistyped port leads to another cluster's PostgreSQL, which is nobody's to stop here.
#[test]
fn what_writes_without_a_lease_is_fenced_unless_it_is_another_clusters() {
    let fenced = |system_id: SystemId, shown: bool| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        if !shown {
            is_seen_as(&mut b, elsewhere("/else"));
        }
        fences(&b.probe_own(Answer { system_id, ..answer(false, 9) }))
    };
    assert!(fenced(SYSTEM, true) && fenced(SYSTEM, false));
    assert!(fenced(SystemId(8), true), "it took the place of this one");
    assert!(!fenced(SystemId(8), false));
}

/// The primary worked in another directory, and nobody listens there any more: what is left of it is looked for, once.
#[test]
fn a_primary_that_ended_elsewhere_is_searched_for() {
    let fenced = |happens: fn(&mut Member), identity: PostgresIdentity, report: ProbeReport| {
        let mut a = leads();
        happens(&mut a);
        is_seen_as(&mut a, identity);
        fences(&a.probe(A, report))
    };
    let nothing = |_: &mut Member| {};
    assert!(fenced(nothing, elsewhere("/else"), REFUSED));
    assert!(!fenced(nothing, elsewhere("/else"), SILENT), "it may only be slow");
    assert!(!fenced(nothing, out_of_sight(), REFUSED), "no fence would find it");
    assert!(!fenced(|a| drop(a.reload(|s| s.fencing = Fencing::Off)), elsewhere("/else"), REFUSED));
    let is_over = |a: &mut Member| {
        ends(a, true);
        a.see(fence_is_over(true));
        a.see(Observation::PostmasterSeen { pid: 2, sealed: true });
    };
    assert!(!fenced(is_over, elsewhere("/else"), REFUSED), "it leads no more");
}

/// One that was shown after all has a moment to ask for its lease; nobody else has.
#[test]
fn a_lease_ends_on_time_unless_its_postgresql_was_just_found() {
    let expires = |identities: &[PostgresIdentity]| {
        let mut a = leads();
        a.now = a.now.plus_nanos(4 * SECOND);
        identities.iter().for_each(|identity| is_seen_as(&mut a, identity.clone()));
        a.now = a.now.plus_nanos(SECOND);
        let said = a.see(Observation::DeadlinePassed(Deadline::LeaseEnds));
        said.iter().any(|d| matches!(d, Decision::LeaseExpired { .. }))
    };
    assert!(expires(&[PostgresIdentity::Own]), "it never was a stranger");
    assert!(expires(&[elsewhere("/one"), elsewhere("/two")]), "it still is one");
    assert!(!expires(&[out_of_sight(), PostgresIdentity::Own]));
}

/// Whoever starts it next would write, if it had no seal.
#[test]
fn a_tenure_ends_with_a_fence_that_is_complete() {
    let released = |fencing: Fencing, sealed: bool, nothing_left: bool| {
        let mut a = leads();
        a.reload(|s| s.fencing = fencing);
        is_seen_as(&mut a, elsewhere("/else"));
        let outcome = FenceOutcome { sealed, nothing_left, killed: 1, took: Nanos(1), trouble: None };
        let said = a.see(Observation::FenceCompleted(outcome));
        let released = said.iter().any(|d| matches!(d, Decision::LeaseReleased { .. }));
        assert_eq!(a.view.is_unidentified(), !released, "what was ended is a stranger no more");
        released
    };
    assert!(released(Fencing::Guard, true, true));
    assert!(!released(Fencing::Guard, false, true));
    assert!(!released(Fencing::Guard, true, false));
    assert!(released(Fencing::Off, false, true), "nobody seals it there");
}

/// M3: its log is lost, and the others wait within its pause. One that answers hangs not; one that they see may be slow.
#[test]
fn within_a_forgotten_pause_a_postgresql_that_a_member_sees_is_left_alone() {
    let stopped = |others: Verdict, report: ProbeReport| {
        let mut a = Member::new(A, false);
        a.verdict = others;
        a.paused = Some(PauseId { term: Term(1), number: 1, primary: A });
        a.led_by_a();
        a.probe(A, report);
        (1..=10).any(|attempt| fences(&a.probe_as(A, ProbeKind::Massage(attempt), report)))
    };
    assert!(stopped(Verdict::Unreachable, SILENT));
    assert!(!stopped(Verdict::Reachable, SILENT));
    assert!(!stopped(Verdict::Unreachable, ProbeReport::Answered(answer(true, 5))), "it is a standby");
}

/// E8: a promotion may have happened though nobody says so.
#[test]
fn a_promotion_that_fails_or_is_not_reported_ends_in_a_fence() {
    let ordered = || {
        let mut b = Member::new(B, false);
        let term = elected(&mut b);
        assert!(b.waits_for(Deadline::PromotionEnds));
        assert!(promotes(&armed(&mut b, term)));
        (b, term)
    };
    let (mut b, term) = ordered();
    let outcome = PromotionOutcome::Failed { why: "exited with 1".to_owned() };
    assert!(fences(&b.see(Observation::PromotionCompleted { term, outcome, commands: Vec::new() })));
    let (mut b, _) = ordered();
    b.probe_own(answer(false, 5));
    assert!(b.waits_for(Deadline::PromotionEnds), "it writes, and nobody was told");
    b.now = b.now.plus_nanos(61 * SECOND);
    assert!(fences(&b.see(Observation::DeadlinePassed(Deadline::PromotionEnds))));
    assert!(!b.waits_for(Deadline::PromotionEnds), "that is under way");
}

// ---- what is restarted (M5) -----------------------------------------------------------------

fn standby() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    b
}

fn restarts(member: &mut Member, named: MemberId) -> bool {
    let said = member.see(operator(OperatorRequest::Restart { member: named, postmaster_started: 5 }));
    said.contains(&Decision::RestartOrdered { postmaster_started: 5 })
}

/// What an election may need, or nobody would fence, is not stopped for new settings.
#[test]
fn a_postgresql_is_restarted_unless_it_is_needed() {
    let restarted = |happens: fn(&mut Member)| {
        let mut b = standby();
        happens(&mut b);
        restarts(&mut b, B)
    };
    assert!(restarted(|_| {}));
    assert!(!restarts(&mut standby(), C), "another's is meant");
    assert!(!restarted(|b| is_seen_as(b, elsewhere("/else"))));
    assert!(!restarted(|b| drop(b.a_confirms_down())), "it asks the others whether it may stand");
    assert!(!restarted(|b| {
        b.reload(|s| s.priority = 0);
        b.a_confirms_down();
        let request = Message::FreezeRequested { term: Term(2), nonce: process(C).nonce, roster_number: 1 };
        assert!(freezes(&b.hear(C, request)));
    }));
    assert!(!restarted(|b| {
        let switchover = Switchover { term: Term(1), to: B, length_max: Nanos(60 * SECOND) };
        b.hear(A, Message::SwitchoverBegun(switchover));
    }));
    for mut a in [leads(), paused().0] {
        a.probe_own(answer(true, 5));
        assert!(!restarts(&mut a, A), "it led a moment ago, and nobody has released that");
    }
}

/// No election follows that would need it more, and its clients wait.
#[test]
fn what_the_operator_restarts_is_started_at_once() {
    let mut b = standby();
    assert!(restarts(&mut b, B));
    b.see(Observation::PostmasterGone { sealed: true });
    let said = b.see(Observation::PostgresLeft { clean_shutdown: true, end: Some(Lsn(0x300)) });
    assert!(matches!(said[..], [Decision::StartOrdered { attempt: 1, .. }]), "{said:?}");
}

/// The news of its start was lost. Whoever ends this one wants it down.
#[test]
fn a_restart_is_over_once_another_postmaster_answers() {
    let mut b = standby();
    assert!(restarts(&mut b, B));
    b.probe_own(answer(true, 6));
    ends(&mut b, true);
    assert_eq!(after(&mut b, 60), None);
}

// ---- what is started again (E12) ------------------------------------------------------------

/// G5: it is stopped in order, and comes back as a standby. Once it is one, or the stop came to nothing, it is the operator's.
#[test]
fn an_old_primary_is_started_again_after_its_own_switchover_only() {
    let comes_back = |after_s: u64, found: Answer| {
        let mut a = primary();
        ask(&mut a, Some(B));
        a.see(Observation::SwitchoverPrepared);
        a.now = a.now.plus_nanos(after_s * SECOND);
        a.probe_own(found);
        ends(&mut a, true);
        a.see(fence_is_over(true));
        (0..60).any(|_| after(&mut a, 1).is_some())
    };
    assert!(comes_back(0, answer(false, 5)), "it answers until it has ended");
    assert!(!comes_back(0, answer(true, 9)), "it is a standby by now");
    assert!(!comes_back(200, answer(false, 5)), "it was never stopped");
}

#[test]
fn nothing_is_started_that_runs_or_may_not_have_ended() {
    let mut b = left(false);
    b.probe_own(answer(true, 60));
    assert_eq!(after(&mut b, 60), None, "somebody started it, which was not told");

    // Somebody promoted it by hand.
    let mut b = standby();
    assert!(fences(&b.probe_own(answer(false, 5))));
    ends(&mut b, false);
    assert_eq!(after(&mut b, 30), None, "its fence is under way");
    b.see(fence_is_over(true));
    assert_eq!(after(&mut b, 1), Some(1));

    let mut a = leads();
    ends(&mut a, false);
    a.see(fence_is_over(false));
    assert_eq!(after(&mut a, 10), None, "something is left of the primary");

    let mut b = standby();
    is_seen_as(&mut b, elsewhere("/else"));
    ends(&mut b, false);
    assert_eq!(after(&mut b, 60), None, "it would be another one");
}

/// L6: the guard decides by itself, and what it says of an older tenure promotes nobody.
#[test]
fn a_guard_that_holds_another_terms_deadline_promotes_no_member() {
    let mut b = Member::new(B, false);
    let term = elected(&mut b);
    let until = b.now.plus_nanos(4 * SECOND);
    assert!(!promotes(&guard_says(&mut b, GuardReport::Armed { term: Term(1), until })));
    assert!(promotes(&guard_says(&mut b, GuardReport::Armed { term, until })));
}
