//! An operator's request is forwarded in one envelope, and is answered under its ID.

use crate::core_view::decided;
use crate::member_support::{A, B, C, Member, forwarded, leads, pause_request};
use pgfo_core::{Effect, Nanos, effects};
use pgfo_events::rejoin::{RejoinRequest, RunId};
use pgfo_events::{
    Decision, MemberId, Message, NoSwitchover, Observation, OperatorRequest, PauseId, RequestAnswer,
    RequestEnvelope, RequestId, RequestRefusal, Term,
};
use std::sync::Arc;

const ID: RequestId = RequestId(42);

fn standby() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b
}

fn submit(member: &mut Member, command: OperatorRequest) -> Vec<Decision> {
    member.see(Observation::RequestSubmitted { id: ID, command })
}

fn from_c(target: MemberId, command: OperatorRequest) -> RequestEnvelope {
    RequestEnvelope { id: ID, origin: C, target, term: Term(1), pause: None, resumed: None, command }
}

fn receive(member: &mut Member, request: RequestEnvelope) -> Vec<Decision> {
    member.hear(request.origin, Message::Request(Arc::new(request)))
}

fn answers(said: &[Decision]) -> Vec<(MemberId, RequestAnswer)> {
    let answer = |decision: &Decision| match decision {
        Decision::RequestAnswered { id: ID, origin, answer } => Some((*origin, *answer)),
        _ => None,
    };
    said.iter().filter_map(answer).collect()
}

fn rejoin(term: u64) -> OperatorRequest {
    let request =
        RejoinRequest { run: RunId(7), term: Term(term), dry_run: false, rebuild: false, timeout: Nanos(1) };
    OperatorRequest::Rejoin { member: B, request }
}

fn pause() -> OperatorRequest {
    OperatorRequest::Pause(pause_request(60))
}

#[test]
fn a_forwarded_request_is_performed_and_answered_under_its_id() {
    let said = submit(&mut standby(), pause());
    assert_eq!(answers(&said), [], "only the target answers");
    let said = receive(&mut leads(), forwarded(&said).unwrap().clone());
    assert!(said.iter().any(|d| matches!(d, Decision::PausePlanned(_))), "{said:?}");
    let answer = Decision::RequestAnswered { id: ID, origin: B, answer: Ok(()) };
    assert!(said.contains(&answer), "{said:?}");
    let mut out = Vec::new();
    effects(&decided(1, answer), &crate::member_support::settings(A), 1, &mut out);
    assert_eq!(out, [Effect::Send { to: B, message: Message::RequestAnswered { id: ID, answer: Ok(()) } }]);
}

#[test]
fn a_local_request_is_answered_and_not_forwarded() {
    let said = submit(&mut leads(), pause());
    assert_eq!((answers(&said), forwarded(&said)), (vec![(A, Ok(()))], None));
}

#[test]
fn a_request_for_an_unreachable_member_is_refused_by_its_origin() {
    let mut b = standby();
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    let said = submit(&mut b, pause());
    assert_eq!(answers(&said), [(B, Err(RequestRefusal::Unreachable { member: A }))]);
    assert_eq!(forwarded(&said), None);
}

#[test]
fn a_request_that_has_no_effect_is_refused_with_its_reason() {
    let switchover = OperatorRequest::SwitchOver { to: None, drain: Nanos(0) };
    for (command, why) in [
        (pause(), RequestRefusal::NotPrimary),
        (switchover, RequestRefusal::Switchover(NoSwitchover::NotPrimary)),
        (OperatorRequest::Restart { member: B, postmaster_started: -1 }, RequestRefusal::Outdated),
        (rejoin(2), RequestRefusal::Outdated),
    ] {
        assert_eq!(answers(&receive(&mut standby(), from_c(B, command))), [(C, Err(why))]);
    }
    let request = RequestEnvelope { origin: B, ..from_c(C, OperatorRequest::Adopt { member: C }) };
    assert_eq!(answers(&receive(&mut Member::new(C, true), request)), [(B, Err(RequestRefusal::NoPostgres))]);
}

#[test]
fn a_duplicate_does_not_begin_a_pause_that_has_ended() {
    let mut a = leads();
    a.hear(B, Message::Resumed(PauseId { term: Term(1), number: 1, primary: B }));
    let said = receive(&mut a, from_c(A, pause()));
    assert_eq!(
        said,
        [Decision::RequestAnswered { id: ID, origin: C, answer: Err(RequestRefusal::Outdated) }]
    );
}

#[test]
fn a_local_command_or_one_for_another_member_is_not_taken_from_a_peer() {
    for request in [
        from_c(B, OperatorRequest::ReplaceHistory),
        from_c(B, OperatorRequest::Adopt { member: A }),
        from_c(A, rejoin(1)),
    ] {
        assert_eq!(receive(&mut standby(), request), []);
    }
}
