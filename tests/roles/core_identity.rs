//! What a member makes of a PostgreSQL that is not the one which it would fence (I1, I2).

use crate::member_support;

use member_support::{A, B, C, Member, SECOND, announcement, answer, lineage, vote_ask, voted};
use pgfo_events::{
    CandidacyKind, Decision, FenceReason, Heartbeat, Message, Observation, OperatorRequest, PostgresIdentity,
    ProbeFailure, ProbeKind, ProbeReport, Refusal, RequestEnvelope, RequestId, RequestRefusal, Term,
    Unelectable,
};
use std::sync::Arc;

fn is_seen_as(member: &mut Member, postmaster_started: i64, identity: PostgresIdentity) {
    member.see(Observation::PostgresIdentified { postmaster_started, identity });
}

/// I2: one that was just shown has time to ask for its lease, but not after another boot, whose clock begins anew.
#[test]
fn that_it_was_shown_before_the_host_booted_protects_no_primary() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    is_seen_as(&mut a, 5, PostgresIdentity::OutOfSight { why: String::new() });
    is_seen_as(&mut a, 5, PostgresIdentity::Own);
    a.reboot();
    a.now = a.now.plus_nanos(2 * SECOND);
    let said = a.probe_own(answer(false, 60));
    assert!(
        said.iter().any(|d| matches!(d, Decision::FenceOrdered { why: FenceReason::NoLease, .. })),
        "{said:?}"
    );
}

/// I2: an isolated host looks like a lost one, and no guard stops an unidentified instance.
#[test]
fn a_voter_remembers_an_unidentified_primary_until_the_operator_confirms_that_it_is_gone() {
    let silent_after = |electable| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        let heartbeat = Heartbeat { electable, ..b.view.heartbeat(A).unwrap().clone() };
        b.hear(A, Message::Heartbeat(Arc::new(heartbeat)));
        b.reboot();
        b.now = b.now.plus_nanos(60 * SECOND);
        b.flushed();
        b
    };
    assert_eq!(silent_after(Err(Unelectable::Primary)).view.ability(), Ok(()));
    let (mut named, mut other) =
        (silent_after(Err(Unelectable::PostgresNotShown)), silent_after(Err(Unelectable::PostgresNotShown)));
    named.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
    assert_eq!(named.view.ability(), Err(Refusal::PostgresNotShown { member: A }));

    named.see(Observation::OperatorRequested(OperatorRequest::AdoptConfirmed { member: B }));
    assert_eq!(named.view.ability(), Ok(()));
    let sent = named.flushed().into_iter().find_map(|decision| match decision {
        Decision::HeartbeatSent(heartbeat) => Some(heartbeat),
        _ => None,
    });
    other.hear(C, Message::Heartbeat(sent.unwrap()));
    assert_eq!(other.view.ability(), Ok(()));

    // The named member may run release 0.6.0, which passes no confirmation on.
    for request in
        [OperatorRequest::AdoptConfirmed { member: C }, OperatorRequest::Resume { confirmed: true }]
    {
        let mut submitter = silent_after(Err(Unelectable::PostgresNotShown));
        submitter.see(Observation::OperatorRequested(request));
        assert_eq!(submitter.view.ability(), Ok(()));
    }
}

#[test]
fn a_live_unidentified_primary_disproves_a_confirmation_that_is_passed_on() {
    for (alive, ability) in [(false, Ok(())), (true, Err(Refusal::PostgresNotShown { member: A }))] {
        let mut b = Member::new(B, false);
        b.led_by_a();
        let mut passing = b.view.heartbeat(C).unwrap().clone();
        passing.extensions.confirmed_gone = Term(1);
        (b.alive, b.electable) = (alive, Err(Unelectable::PostgresNotShown));
        b.hear_heartbeat(A, b.view.announced().copied(), 1);
        b.hear(C, Message::Heartbeat(Arc::new(passing)));
        assert_eq!(b.view.ability(), ability);
    }
}

/// Returns member B, which knows that C has replaced A, and that C is unidentified and down.
fn after_an_unidentified_successor() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.now = b.now.plus_nanos(60 * SECOND);
    (b.alive, b.electable) = (false, Err(Unelectable::PostgresNotShown));
    for _ in 0..2 {
        b.hear_heartbeat(C, Some(announcement(2, C, lineage(2, 2))), 1);
    }
    b.see(Observation::PeerDisconnected { member: C, refused: false });
    for kind in std::iter::once(ProbeKind::Heartbeat).chain((1..=10).map(ProbeKind::Massage)) {
        b.probe_as(C, kind, ProbeReport::Failed(ProbeFailure::TimedOut));
    }
    b.electable = Ok(());
    assert_eq!(b.view.ability(), Err(Refusal::PostgresNotShown { member: C }));
    b
}

/// O6
#[test]
fn a_confirmation_for_an_earlier_primary_is_refused() {
    for command in [
        OperatorRequest::AdoptConfirmed { member: B },
        OperatorRequest::AdoptWithLoss { member: B, confirmed: true },
    ] {
        for (term, is_outdated) in [(Term(1), true), (Term(2), false)] {
            let mut b = after_an_unidentified_successor();
            let id = RequestId(1);
            let said = b.receives(RequestEnvelope { id, term, ..b.request_of(A, command.clone()) });
            let refusal = Decision::RequestAnswered { id, origin: A, answer: Err(RequestRefusal::Outdated) };
            assert_eq!(said.contains(&refusal), is_outdated, "{said:?}");
            assert_eq!(b.view.unidentified_primary().is_some(), is_outdated, "{command:?}");
        }
    }
}

/// O6: the daemon repeats a command until its timeout.
#[test]
fn a_repeated_command_does_not_apply_to_a_later_primary() {
    for command in [
        OperatorRequest::AdoptConfirmed { member: A },
        OperatorRequest::AdoptConfirmed { member: B },
        OperatorRequest::Resume { confirmed: true },
        OperatorRequest::ReplaceHistory,
        OperatorRequest::ForceWithLoss { list: None, replace_history: true },
    ] {
        for (term, is_outdated) in [(Term(1), true), (Term(2), false)] {
            let mut b = after_an_unidentified_successor();
            b.see(Observation::RequestSubmittedInTerm { id: RequestId(1), command: command.clone(), term });
            assert_eq!(b.view.unidentified_primary().is_some(), is_outdated, "{command:?}");
        }
    }
}

/// O6
#[test]
fn a_voter_ignores_the_confirmation_of_a_candidate_that_has_missed_the_primary() {
    for (known, is_granted) in
        [(announcement(1, A, lineage(1, 1)), false), (announcement(2, C, lineage(2, 2)), true)]
    {
        let mut b = after_an_unidentified_successor();
        b.alive = false;
        b.hear_heartbeat(A, Some(known), 1);
        let Message::VoteRequested(mut ask) = vote_ask(A, 3) else { unreachable!() };
        ask.kind = CandidacyKind::OperatorConfirmed;
        let said = b.hear(A, Message::VoteRequested(ask));
        assert_eq!(voted(&said), is_granted, "{said:?}");
    }
}

/// E4: an orphan's answer shows no life; that of a PostgreSQL elsewhere does, though nothing runs here.
#[test]
fn a_postgresql_elsewhere_lives_whatever_ended_here() {
    let lives = |elsewhere: bool| {
        let mut a = Member::new(A, false);
        a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
        if elsewhere {
            is_seen_as(&mut a, 5, PostgresIdentity::Elsewhere { directory: "/else".to_owned() });
        }
        a.probe_own(answer(false, 5));
        a.see(Observation::PostmasterGone { sealed: false });
        a.probe_own(answer(false, 5));
        a.view.local.runs == Some(true)
    };
    assert!(lives(true) && !lives(false));
}

/// I1: a fence can kill PostgreSQL during its identification, whose failure is then reported after the postmaster's end.
#[test]
fn a_failed_identification_ends_when_no_instance_listens() {
    let remains = |identity: PostgresIdentity| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.see(Observation::PostmasterGone { sealed: true });
        is_seen_as(&mut b, 5, identity);
        assert!(b.view.is_unidentified());
        b.probe(B, ProbeReport::Failed(ProbeFailure::Refused));
        b.view.is_unidentified()
    };
    assert!(!remains(PostgresIdentity::Unknown { why: String::new() }));
    assert!(remains(PostgresIdentity::OutOfSight { why: String::new() }));
}
