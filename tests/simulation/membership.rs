//! Members that change for as long as a cluster runs (M6).

use crate::simulate_support;

use pgfo_events::{Decision, MemberId};
use pgfo_simulator::{Fault, Scenario};
use simulate_support::*;

/// Every change takes effect, and the primary keeps its lease, though daemons die all the while.
#[test]
fn voters_change_back_and_forth_a_thousand_times() {
    const CHANGES: u32 = 1_000;
    let ids = |voters: &[u8]| voters.iter().copied().map(MemberId).collect::<Vec<_>>();
    let mut faults = Vec::new();
    for n in 0..CHANGES {
        let at_ms = 20_000 + u64::from(n) * 1_500;
        let voters = if n % 2 == 0 { ids(&[0, 1, 2]) } else { ids(&[0, 1, 2, 3, 4]) };
        faults.push((at_ms, Fault::ChangeVoters { at: MemberId(0), voters }));
        if n % 10 == 5 {
            let member = MemberId(u8::try_from(1 + n / 10 % 4).unwrap());
            let dies_ms = at_ms + u64::from(n / 10 % 7) * 200;
            faults.push((dies_ms, Fault::KillDaemon { member, for_ms: 700 }));
        }
    }
    let last_ms = faults.last().map_or(0, |(at_ms, _)| *at_ms);
    let members = vec![data(), data(), data(), data(), witness()];
    let scenario =
        Scenario { heal_at_ms: last_ms + 10_000, end_at_ms: last_ms + 40_000, ..scenario(members, faults) };
    play_seeds(&scenario, 1, |outcome, world| {
        assert_eq!(outcome.promotions, 0);
        for node in &world.nodes {
            let listed =
                node.view().and_then(|view| view.membership.listed.clone()).expect("a list is in force");
            // Each takes two steps, and a roster for each.
            assert_eq!((listed.list.edition, listed.list.voters_before.len()), (2 * CHANGES + 1, 0));
        }
    });
}

/// M9: the member that is being removed has the highest priority.
#[test]
fn another_standby_takes_over_than_the_one_that_is_being_removed() {
    play(&kept("312_primary_lost_during_a_removal"), |outcome, _| {
        some!(outcome, B, Decision::PrimaryAnnounced(_));
        never!(outcome, C, Decision::ElectionWon { .. });
    });
}
