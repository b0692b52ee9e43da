//! How an operator's wish for a rejoin gets to the member that is meant, and when that one obeys (R1).

use crate::core_view::decided;
use crate::member_support;

use member_support::{A, B, C, Member, leads};
use pgfo_core::{Effect, Nanos, Urgency, effects, urgency};
use pgfo_events::rejoin::{News, RejoinReport, RejoinRequest, RunId, Step};
use pgfo_events::{Decision, Event, MemberId, Message, Observation, OperatorRequest, Term};
use std::sync::Arc;

fn rejoin_request(term: u64) -> RejoinRequest {
    RejoinRequest { run: RunId(7), term: Term(term), dry_run: false, rebuild: false, timeout: Nanos(1) }
}

fn standby() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b
}

fn done_by(me: MemberId, decision: &Decision) -> Vec<Effect> {
    let mut out = Vec::new();
    effects(&decided(1, decision.clone()), &member_support::settings(me), 1, &mut out);
    out
}

#[test]
fn the_request_is_passed_on_to_the_member_that_is_named() {
    let asked =
        Observation::OperatorRequested(OperatorRequest::Rejoin { member: C, request: rejoin_request(1) });
    let said = standby().see(asked);
    let [passed_on @ Decision::RequestForwarded(request)] = &said[..] else { panic!("{said:?}") };
    assert_eq!(request.command, OperatorRequest::Rejoin { member: C, request: rejoin_request(1) });
    assert_eq!(
        done_by(B, passed_on),
        [Effect::Send { to: C, message: Message::Request(Arc::clone(request)) }]
    );
}

#[test]
fn only_who_is_to_follow_the_primary_of_that_term_obeys() {
    let ordered = Decision::RejoinOrdered(rejoin_request(1));
    assert_eq!(done_by(B, &ordered), [Effect::Rejoin(rejoin_request(1))]);
    assert_eq!(urgency(&Event::Decided(ordered.clone())), Urgency::Durable);
    assert_eq!(
        standby().is_asked(C, OperatorRequest::Rejoin { member: B, request: rejoin_request(1) }),
        [ordered]
    );
    for term in [0, 2] {
        assert_eq!(
            standby().is_asked(C, OperatorRequest::Rejoin { member: B, request: rejoin_request(term) }),
            [],
            "of term {term}"
        );
    }
    assert_eq!(leads().is_asked(C, OperatorRequest::Rejoin { member: A, request: rejoin_request(1) }), []);
}

#[test]
fn what_a_rejoin_reports_is_sent_to_all() {
    let report = Arc::new(RejoinReport::new(RunId(7), News::Step(Step::Rewind)));
    let reported = Decision::RejoinReportSent(Arc::clone(&report));
    let to = |to| Effect::Send { to, message: Message::RejoinReported(Arc::clone(&report)) };
    assert_eq!(done_by(B, &reported), [to(A), to(C)]);
    assert_eq!(standby().see(Observation::RejoinReported(report)), [reported]);
}
