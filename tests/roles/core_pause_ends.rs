//! What a pause protects, and what ends it: each member acts by what it knew before.

use crate::member_support;

use member_support::{A, B, C, Member, SECOND, announcement, answer, leads, lineage, pause_request};
use pgfo_core::Nanos;
use pgfo_events::{
    BootId, Deadline, Decision, FenceReason, Fencing, GuardReport, LogFound, Message, Observation,
    OperatorRequest, PauseId, PlannedPause, ProbeFailure, ProbeKind, ProbeReport, Service, Term, Verdict,
};
use pgfo_replay::WallNanos;
use std::sync::Arc;

fn asked(said: &[Decision]) -> PauseId {
    let pause = |d: &Decision| if let Decision::PauseRequested(p) = d { Some(*p) } else { None };
    said.iter().find_map(pause).expect("it asks for a pause")
}

fn fenced(said: &[Decision]) -> Option<FenceReason> {
    said.iter().find_map(|d| if let Decision::FenceOrdered { why, .. } = d { Some(*why) } else { None })
}

fn heartbeats(a: &mut Member) -> Vec<Decision> {
    [B, C].into_iter().flat_map(|m| a.hear_heartbeat(m, Some(announcement(1, A, lineage(1, 1))), 1)).collect()
}

/// Its PostgreSQL answers neither a heartbeat's probe nor the massages after it.
fn hangs(a: &mut Member) {
    let kinds = std::iter::once(ProbeKind::Heartbeat).chain((1..=10).map(ProbeKind::Massage));
    kinds.for_each(|kind| drop(a.probe_as(A, kind, ProbeReport::Failed(ProbeFailure::TimedOut))));
}

/// What the others last told is from before the pause.
#[test]
fn a_primary_that_does_not_serve_is_left_alone_once_it_is_paused() {
    let mut a = leads();
    a.electable = Ok(());
    let seen = Observation::ServiceSeen { service: Service::NoCommit, allowed: Nanos(10 * SECOND) };
    a.see(seen.clone());
    a.now = a.now.plus_nanos(9 * SECOND + SECOND / 2);
    heartbeats(&mut a);
    let pause = asked(&a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(3_600)))));
    a.hear(B, Message::PauseAgreed(pause));
    a.hear(C, Message::PauseAgreed(pause));
    let said = a.see(Observation::GuardReported(GuardReport::StoodDown));
    assert!(said.contains(&Decision::PauseBegun(pause)), "{said:?}");
    a.now = a.now.plus_nanos(SECOND / 2);
    assert!(a.view.hands_off());
    assert_eq!(fenced(&a.see(seen)), None, "within the operator's pause");
}

/// What is given up is the own pause; the one that is planned is another's by now.
#[test]
fn the_end_of_an_own_pause_says_nothing_of_anothers() {
    let mut a = leads();
    a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(3_600))));
    // Its host stands still; C is elected, and paused by the operator.
    a.now = a.now.plus_nanos(30 * SECOND);
    a.hear_heartbeat(C, Some(announcement(2, C, lineage(2, 2))), 1);
    let pause = PauseId { term: Term(2), number: 9, primary: C };
    let (since, until) = (WallNanos(0), WallNanos(i64::MAX));
    let planned = PlannedPause { pause, since, until, by: "dba".to_owned(), why: "kernel".to_owned() };
    a.hear(C, Message::PausePlanned(Arc::new(planned)));
    assert!(a.hear(C, Message::PauseRequested(pause)).contains(&Decision::PauseAgreed(pause)));
    let said = a.pass(Deadline::PauseEnds);
    assert!(said.iter().any(|d| matches!(d, Decision::PauseNotAgreed { .. })), "{said:?}");
    let down = Message::ConfirmedDown { term: Term(2), boot_id: BootId(3), postmaster_started: 1 };
    let said = a.hear(C, down);
    assert!(!said.contains(&Decision::PauseEnded(pause)), "the operator still holds it");
    assert!(a.view.holds_planned_pause());
}

/// It is back within its pause, and told to end again before it has a lease.
#[test]
fn a_daemon_that_ends_again_leaves_what_hangs_to_its_pause() {
    let mut a = leads();
    let pause = asked(&a.see(Observation::OperatorRequested(OperatorRequest::Stop)));
    a.hear(B, Message::PauseAgreed(pause));
    a.see(Observation::GuardReported(GuardReport::StoodDown));
    a.start(LogFound::Intact);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.probe_own(answer(false, 5));
    assert_eq!(asked(&a.see(Observation::OperatorRequested(OperatorRequest::Stop))), pause);
    hangs(&mut a);
    (a.verdict, a.paused) = (Verdict::Unreachable, Some(pause));
    assert_eq!(fenced(&heartbeats(&mut a)), None);
}

/// A pause that is only asked for protects nothing yet.
#[test]
fn what_hangs_is_fenced_until_a_pause_is_agreed_to() {
    let mut a = leads();
    let pause = asked(&a.see(Observation::OperatorRequested(OperatorRequest::Stop)));
    hangs(&mut a);
    a.verdict = Verdict::Unreachable;
    assert_eq!(fenced(&heartbeats(&mut a)), Some(FenceReason::HungAndQuorumAgrees), "{pause:?}");
}

/// Paused for the end of its daemon, which comes back without leases: no guard is ever armed.
#[test]
fn a_pause_ends_though_the_daemon_is_back_without_leases() {
    let mut a = leads();
    let pause = asked(&a.see(Observation::OperatorRequested(OperatorRequest::Stop)));
    a.hear(B, Message::PauseAgreed(pause));
    a.see(Observation::GuardReported(GuardReport::StoodDown));
    a.settings.fencing = Fencing::Off;
    a.start(LogFound::Intact);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.paused = Some(pause);
    for _ in 0..200 {
        a.now = a.now.plus_nanos(SECOND);
        heartbeats(&mut a);
        a.probe_own(answer(false, 5));
        a.flushed();
    }
    a.see(Observation::OperatorRequested(OperatorRequest::Resume { confirmed: false }));
    assert_eq!(a.view.pauses.paused, None, "the others vote for nobody for ever");
}
