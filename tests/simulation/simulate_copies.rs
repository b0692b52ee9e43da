//! Clones of a host, and snapshots that are restored during a pause (I5, I6, M7).

use crate::simulate_support::*;
use pgfo_core::Plant;
use pgfo_events::{Decision, Refusal};
use pgfo_simulator::{Fault, HostEvent, Scenario, TimedFault, run};

#[test]
fn a_clone_of_any_member_changes_nothing() {
    for (member, memory) in [(A, false), (A, true), (B, false), (C, true)] {
        let clone = Fault::CloneHost { member, memory, same_address: false, for_ms: 15_000 };
        let restart = Fault::KillDaemon { member, for_ms: 1_000 };
        play_seeds(&short(scenario(with_witness(), vec![(20_000, clone), (24_500, restart)])), 2, |o, w| {
            logged(o, "refuses a clone");
            assert_eq!((writers(w), w.promotions), (vec![A], 0));
        });
    }
}

#[test]
fn a_clone_does_not_end_the_pause_of_a_primary_that_is_cut_off() {
    play_seeds(&kept("271_clone_beside_a_paused_primary"), 3, |o, w| {
        logged(o, "refuses a clone");
        assert_eq!((writers(w), w.promotions), (vec![A], 0));
    });
}

#[test]
fn a_clone_with_the_primarys_address_does_not_shorten_its_lease() {
    play(&kept("272_clone_takes_the_primarys_address"), |o, w| {
        logged(o, "accepts a clone");
        assert_eq!(w.promotions, 1);
    });
}

#[test]
fn after_a_restored_snapshot_a_standby_takes_over_with_all_its_data() {
    for name in ["273_snapshot_restored_in_a_pause", "274_snapshot_restored_without_peers"] {
        play(&kept(name), |o, w| {
            logged(o, "m0 is restored");
            some!(o, A, Decision::RollbackDetected { .. });
            assert_eq!((writers(w), w.promotions), (vec![B], 1));
        });
    }
}

#[test]
fn a_primary_that_only_reboots_during_a_pause_is_not_taken_for_a_snapshot() {
    let faults = vec![
        (15_000, Fault::Pause { at: B, for_ms: 30_000 }),
        (20_000, Fault::StopPostgres { member: A, for_ms: 15_000 }),
        (21_000, Fault::KillHost { member: A, for_ms: 1_000 }),
    ];
    play(&scenario(three(), faults), |o, w| {
        some!(o, A, HostEvent::PostgresStarted { as_primary: true });
        assert_eq!((writers(w), w.promotions), (vec![A], 0));
    });
}

#[test]
fn a_voter_whose_copy_has_stopped_refuses_a_primary_that_was_restored_unnoticed() {
    let name = "973_stopped_copy_disproves_a_restored_primary";
    replay(name, |outcome| some!(outcome, B, Decision::RollbackDetected { .. }));
    // The comparison of the positions also protects the commits if the rollback of the log goes unnoticed.
    let mut restarted = Scenario { planted: Some(Plant::FirstFlushHidesRollback), ..kept(name) };
    let (outcome, _) = pgfo_simulator::run_with_story(&restarted);
    assert_eq!(outcome.broken, None);
    some!(&outcome, A, Decision::VoteRefused { why: Refusal::PositionBehind { electable: false, .. }, .. });
    restarted.faults.push(TimedFault { at_ms: 61_000, fault: Fault::KillDaemon { member: A, for_ms: 200 } });
    assert_eq!(run(&restarted).broken, None);
}
