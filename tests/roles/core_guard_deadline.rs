//! The guard's deadline does not stop a healthy primary across a restart of its daemon or at the start of a pause (L12).

use crate::member_support::{B, Member, SECOND, leads, pause_request};
use pgfo_events::{Deadline, Decision, GuardReport, LogFound, Message, Observation, OperatorRequest, Term};

fn fences(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::FenceOrdered { .. }))
}

/// Returns a primary whose daemon has restarted with an expired lease in its log.
fn restarted() -> Member {
    let mut a = leads();
    a.now = a.now.plus_nanos(10 * SECOND);
    a.start_alone(LogFound::Intact);
    a
}

#[test]
fn a_restarted_daemon_takes_the_deadline_of_its_guard() {
    let mut a = restarted();
    assert!(a.due(Deadline::LeaseEnds) > Some(a.now));
    assert!(!fences(&a.see(Observation::DeadlinePassed(Deadline::LeaseEnds))));
    let until = a.now.plus_nanos(2 * SECOND);
    a.see(Observation::GuardReported(GuardReport::Present { armed: Some((Term(1), until)) }));
    assert_eq!(a.due(Deadline::LeaseEnds), Some(until));
}

#[test]
fn a_restarted_daemon_fences_if_no_guard_holds_a_deadline() {
    for report in [GuardReport::Present { armed: None }, GuardReport::Lost] {
        let mut a = restarted();
        a.see(Observation::GuardReported(report));
        assert!(a.due(Deadline::LeaseEnds).is_some_and(|due| due < a.now), "{report:?}");
        assert!(fences(&a.see(Observation::DeadlinePassed(Deadline::LeaseEnds))), "{report:?}");
    }
    // A guard that hangs is awaited for one heartbeat.
    let mut a = restarted();
    let due = a.now.plus_nanos(a.settings.heartbeat_interval.0);
    assert_eq!(a.due(Deadline::LeaseEnds), Some(due));
    a.now = due;
    assert!(fences(&a.see(Observation::DeadlinePassed(Deadline::LeaseEnds))));
}

#[test]
fn the_lease_is_extended_until_the_confirmation_of_a_pause_is_flushed() {
    for request in [OperatorRequest::Stop, OperatorRequest::Pause(pause_request(3_600))] {
        let stops = request == OperatorRequest::Stop;
        let mut a = leads();
        let flushed = a.view.flushed;
        let said = a.see(Observation::OperatorRequested(request));
        let pause = said.iter().find_map(|d| match d {
            Decision::PauseRequested(pause) => Some(*pause),
            _ => None,
        });
        let pause = pause.expect("the primary requests a pause");
        a.hear(B, Message::PauseAgreed(pause));

        a.now = a.now.plus_nanos(SECOND);
        let said = a.see(Observation::HeartbeatDue { flushed });
        assert!(!said.contains(&Decision::StandDownRepeated(pause)), "the confirmation is not durable yet");
        let ask = said.iter().find_map(|d| match d {
            Decision::RenewalRequested(ask) => Some(*ask),
            _ => None,
        });
        let said = a.hear(B, Message::LeaseGranted(ask.expect("the primary requests a renewal")));
        assert!(said.iter().any(|d| matches!(d, Decision::LeaseExtended { .. })), "{said:?}");

        // The extension may have reached the guard after the order that this report answers.
        assert_eq!(a.see(Observation::GuardReported(GuardReport::StoodDown)), []);
        assert!(a.flushed().contains(&Decision::StandDownRepeated(pause)));
        assert!(!a.renew().iter().any(|d| matches!(d, Decision::LeaseExtended { .. })));
        let done = if stops { Decision::StopAllowed } else { Decision::PauseBegun(pause) };
        assert_eq!(a.see(Observation::GuardReported(GuardReport::StoodDown)), [done]);
    }
}
