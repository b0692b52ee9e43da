//! Guards that are killed: alone, again and again, with their daemon, as the lease ends. PostgreSQL goes on, and the next guard
//! answers for the deadline of the one before.

use crate::simulate_support;

use pgfo_events::Decision;
use pgfo_simulator::{Fault, HostEvent, Mark};
use simulate_support::*;

const GUARD: Fault = Fault::KillGuard { member: A };

fn daemon(for_ms: u64) -> Fault {
    Fault::KillDaemon { member: A, for_ms }
}

fn cut_off() -> (u64, Fault) {
    (20_000, Fault::Split { one: vec![A], other: vec![B, C], for_ms: 30_000 })
}

#[test]
fn a_killed_guard_stops_nothing() {
    for faults in [
        vec![(20_000, GUARD)],
        vec![(20_000, daemon(1_000)), (20_000, GUARD)],
        (0..8).map(|n| (20_000 + n * 400, GUARD)).collect(),
    ] {
        play(&scenario(three(), faults), |o, w| {
            logged(o, "m0 guard restarted with deadline Some");
            never!(o, HostEvent::FenceBegan { .. });
            never!(o, HostEvent::Promoted);
            assert_eq!(writers(w), [A]);
        });
    }
}

#[test]
fn the_next_guard_fences_a_primary_that_no_other_member_would() {
    let faults = vec![cut_off(), (21_000, daemon(20_000)), (21_000, GUARD)];
    play(&scenario(three(), faults), |o, w| {
        assert!(
            when!(o, A, HostEvent::FenceBegan { by_guard: true })[0] < when!(o, HostEvent::Promoted)[0],
            "{}",
            tail(o)
        );
        assert!(o.marks.has(Mark::GuardTookUp));
        assert_eq!(writers(w), [B]);
    });
}

#[test]
fn a_guard_that_comes_too_late_fences_at_once() {
    replay("180_guard_killed_as_the_lease_ends", |o| {
        let back = when_logged(o, "m0 guard restarted")[0];
        once_within(o, &when!(o, A, HostEvent::FenceBegan { by_guard: true }), back, 0.0);
        assert!(when!(o, A, HostEvent::PostgresExited)[0] < when!(o, HostEvent::Promoted)[0], "{}", tail(o));
    });
}

#[test]
fn a_lease_that_went_on_while_there_was_no_guard_is_known_to_the_next() {
    // The daemon is told of grants, which the guard is not, and then dies.
    let faults = (0..12).map(|n| (20_000 + n * 500, GUARD)).chain([(26_000, daemon(1_000))]).collect();
    play(&scenario(three(), faults), |o, w| {
        never!(o, HostEvent::FenceBegan { .. });
        never!(o, HostEvent::Promoted);
        assert_eq!(writers(w), [A]);
    });
}

#[test]
fn a_daemon_whose_guard_is_lost_as_it_stands_down_stays() {
    replay("181_guard_lost_before_it_says_that_it_stood_down", |o| {
        once_within(o, &when!(o, A, Decision::StopRefused { .. }), 22_300.0, 10.0);
        // The pause ends only once the next guard holds a deadline.
        assert!(
            when_logged(o, "m0 guard restarted")[0] < when!(o, A, Decision::PauseEnded(_))[0],
            "{}",
            tail(o)
        );
        never!(o, HostEvent::FenceBegan { .. });
        never!(o, HostEvent::Promoted);
    });
}
