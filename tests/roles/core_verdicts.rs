//! What a member makes of signs of life, and of their absence: one condition at a time (D1 to D4).

use crate::member_support;

use crate::core_departures::{heartbeats, is_granted};
use member_support::{A, B, C, Member, SECOND, announcement, answer, leads, lineage, roster};
use pgfo_core::Nanos;
use pgfo_events::{
    Decision, Message, Observation, ProbeFailure, ProbeKind, ProbeReport, SignOfLife, Verdict,
};

const SILENT: ProbeReport = ProbeReport::Failed(ProbeFailure::TimedOut);
const BUSY: ProbeReport = ProbeReport::Alive(SignOfLife::TooManyClients);

fn suspects(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::SuspicionRaised { .. }))
}

/// D2: it sees the process; the others may have to go by what they were refused.
#[test]
fn an_overloaded_primary_is_not_suspected_by_its_own_daemon() {
    let mut a = leads();
    let suspected = (0..90).any(|_| {
        a.now = a.now.plus_nanos(SECOND);
        heartbeats(&mut a);
        is_granted(&mut a);
        suspects(&a.probe(A, BUSY))
    });
    assert!(!suspected);
}

/// A promotion ends the WAL receiver of what is promoted, and that may be told after the announcement.
#[test]
fn the_end_of_a_receiver_speaks_against_another_primary_only() {
    assert!(!suspects(&leads().see(Observation::ReceiverEnded)));
    let mut b = Member::new(B, false);
    b.led_by_a();
    assert!(suspects(&b.see(Observation::ReceiverEnded)));
}

/// D2: only an answer, or a new primary, begins the time anew that signs of life may last.
#[test]
fn a_winner_that_was_missed_gives_the_newest_no_more_time() {
    let mut c = Member::new(C, false);
    c.hear(A, Message::RosterCommitted(roster(1)));
    c.hear(A, Message::PrimaryAnnounced(announcement(3, A, lineage(1, 1))));
    c.probe(A, ProbeReport::Answered(answer(false, 1)));
    assert!(!suspects(&c.probe(A, BUSY)));
    c.now = c.now.plus_nanos(50 * SECOND);
    c.hear(A, Message::PrimaryAnnounced(announcement(2, A, lineage(1, 1))));
    assert!(!suspects(&c.probe(A, BUSY)));
    c.now = c.now.plus_nanos(11 * SECOND);
    assert!(suspects(&c.probe(A, BUSY)));
}

/// D4: a prober that stands still does not count the probe that failed meanwhile; but one that always does sees nothing else.
#[test]
fn a_slow_observer_sees_a_dead_primary_all_the_same() {
    let massages = |stalled: Nanos| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        assert!(suspects(&c.probe(A, SILENT)));
        (1..=20).find(|attempt| {
            let (target, took, kind) = (A, Nanos(0), ProbeKind::Massage(*attempt));
            c.see(Observation::ProbeCompleted { target, kind, report: SILENT, took, stalled });
            c.view.primary_status.verdict == Verdict::Unreachable
        })
    };
    assert_eq!(massages(Nanos(0)), Some(3));
    assert_eq!(massages(Nanos(SECOND)), Some(6));
}
