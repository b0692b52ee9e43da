//! The primary check (L13) under the faults that matter to a load balancer. The invariant checks that one member passes at a time.

use crate::simulate_support::*;
use pgfo_simulator::Fault;

#[test]
fn a_primary_keeps_passing_while_its_daemon_is_stopped_or_restarted() {
    let faults = vec![
        (15_000, Fault::KillDaemon { member: A, for_ms: 200 }),
        (25_000, Fault::StopDaemon { member: A, for_ms: 20_000 }),
        (55_000, Fault::StopDaemon { member: A, for_ms: 100 }),
        (65_000, Fault::Pause { at: B, for_ms: 15_000 }),
        (70_000, Fault::KillDaemon { member: A, for_ms: 6_000 }),
    ];
    play(&scenario(three(), faults), |outcome, world| {
        assert_eq!((outcome.promotions, world.writers()), (0, vec![A]));
        assert!(!world.nodes.iter().any(|node| node.subscribers.flapped()), "the check failed for a while");
    });
}

/// Each primary was paused earlier, so its stale subscriber still has an open lease.
#[test]
fn a_subscriber_that_missed_the_end_of_a_pause_does_not_pass_beside_the_successor() {
    let endings = [
        Fault::Split { one: vec![A], other: vec![B, C], for_ms: 20_000 },
        Fault::FreezeDaemon { member: A, for_ms: 20_000 },
        Fault::FreezePostgres { member: A, for_ms: 20_000 },
        Fault::FreezeHost { member: A, for_ms: 20_000 },
        Fault::KillDaemon { member: A, for_ms: 20_000 },
        Fault::SwitchOver { at: B, to: Some(B), drain_ms: 1_000 },
    ];
    for ending in endings {
        let mut faults =
            vec![(15_000, Fault::StopDaemon { member: A, for_ms: 5_000 }), (30_000, ending.clone())];
        // A simulated checkpoint sometimes fails, which cancels the switchover.
        if matches!(ending, Fault::SwitchOver { .. }) {
            faults.extend([45_000, 60_000].map(|at_ms| (at_ms, ending.clone())));
        }
        play(&scenario(three(), faults), |outcome, _| assert_eq!(outcome.promotions, 1, "{ending:?}"));
    }
}
