//! Disturbances that pgfo must not make worse. The invariants H6, Q14 and E19 check each run too.

use crate::simulate_support::*;
use pgfo_events::{Decision, MemberId};
use pgfo_simulator::{Fault, HostEvent, Scenario, TimedFault, Unserving};

/// Returns a recorded scenario in which these faults replace all but its first ones.
fn varied(name: &str, first: usize, faults: Vec<(u64, Fault)>) -> Scenario {
    let mut scenario = kept(name);
    scenario.faults.truncate(first);
    scenario.faults.extend(faults.into_iter().map(|(at_ms, fault)| TimedFault { at_ms, fault }));
    scenario
}

fn lost(member: MemberId) -> Fault {
    Fault::KillHost { member, for_ms: 30_000 }
}

#[test]
fn a_standby_takes_over_after_a_blip_in_any_phase_of_the_heartbeats() {
    for at in (20_000..21_000).step_by(100) {
        let faults = vec![
            (at, Fault::Split { one: vec![A], other: vec![B, C], for_ms: 2_400 }),
            (at + 3_400, lost(A)),
        ];
        play(&varied("420_blip_before_a_lost_host", 0, faults), |o, _| {
            once_within(o, &when!(o, B, HostEvent::Promoted), 23_400.0, 8_000.0);
        });
    }
}

#[test]
fn a_slow_primary_is_replaced_only_once_it_stops_committing() {
    let stalls = Fault::NotServing { member: A, how: Unserving::NoCommits, for_ms: 30_000 };
    play(&varied("421_slow_primary_commits", 1, vec![(50_000, stalls)]), |o, _| {
        once_within(o, &when!(o, B, HostEvent::Promoted), 59_000.0, 8_000.0);
    });
}

#[test]
fn the_operator_can_replace_a_hung_primary_in_manual_mode_and_with_priority_zero() {
    let stalls = Fault::NotServing { member: A, how: Unserving::NoCommits, for_ms: 60_000 };
    let mut scenario = varied(
        "421_slow_primary_commits",
        1,
        vec![(20_000, stalls), (50_000, Fault::Adopt { at: B, member: B })],
    );
    for (automatic, priority) in [(false, 100), (true, 0)] {
        scenario.members.iter_mut().for_each(|member| member.automatic = automatic);
        scenario.members[1].priority = priority;
        play(&scenario, |o, _| once_within(o, &when!(o, B, HostEvent::Promoted), 50_000.0, 8_000.0));
    }
}

#[test]
fn hung_storage_causes_a_failover_once_the_standby_has_recovered() {
    let hangs = Fault::NotServing { member: B, how: Unserving::StorageHangs, for_ms: 15_000 };
    play(&varied("422_all_storage_hangs", 1, vec![(20_000, hangs)]), |o, _| {
        once_within(o, &when!(o, B, HostEvent::Promoted), 38_000.0, 8_000.0);
    });
}

#[test]
fn an_unreachable_primary_without_a_successor_keeps_its_lease() {
    let faults = vec![
        (15_000, Fault::StopPostgres { member: B, for_ms: 50_000 }),
        (20_000, Fault::BlockPort { member: A, for_ms: 30_000 }),
    ];
    play(&varied("421_slow_primary_commits", 0, faults), |o, _| never!(o, Decision::FenceOrdered { .. }));
}

#[test]
fn only_a_needed_voter_pauses_the_cluster_and_its_return_restores_the_protection() {
    play(&varied("423_both_voters_stop", 2, vec![(90_000, lost(A))]), |o, _| {
        once_within(o, &when!(o, C, Decision::StopAllowed), 20_000.0, 100.0);
        once_within(o, &when!(o, A, Decision::PauseBegun(_)), 30_000.0, 2_500.0);
        once_within(o, &when!(o, A, Decision::PauseOver(_)), 50_000.0, 4_000.0);
        once_within(o, &when!(o, B, HostEvent::Promoted), 90_000.0, 7_000.0);
    });
}

#[test]
fn voters_that_stop_together_or_after_a_lost_one_leave_the_primary_running() {
    let stop = |member| Fault::StopDaemon { member, for_ms: 20_000 };
    for other in [(20_000, stop(C)), (20_002, stop(C)), (15_000, lost(C))] {
        play(&varied("423_both_voters_stop", 0, vec![other, (20_000, stop(B))]), |o, world| {
            never!(o, Decision::FenceOrdered { .. });
            assert_eq!(world.node(A).view().unwrap().pauses.paused, None);
        });
    }
}

#[test]
fn recurring_crashes_stop_moving_the_primary_but_a_lost_host_is_replaced() {
    play(&varied("424_crashes_follow_the_primary", 3, vec![(90_000, lost(A))]), |o, _| {
        once_within(o, &when!(o, A, HostEvent::Promoted)[1..], 70_000.0, 10_000.0);
        once_within(o, &when!(o, B, HostEvent::Promoted)[1..], 90_000.0, 6_000.0);
    });
}

/// Returns an outage of all links in which those of the primary return `later_ms` after the others.
fn all_links_fail(for_ms: u64, later_ms: u64) -> Vec<(u64, Fault)> {
    vec![
        (20_000, Fault::Split { one: vec![A], other: vec![B, C], for_ms: for_ms + later_ms }),
        (20_000, Fault::Split { one: vec![B], other: vec![C], for_ms }),
    ]
}

#[test]
fn a_primary_survives_an_outage_of_all_links_and_can_be_replaced_right_afterwards() {
    for for_ms in (3_000..8_000).step_by(250).chain([15_000, 30_000]) {
        for later_ms in [0, 400] {
            let mut faults = all_links_fail(for_ms, later_ms);
            let lost_at = 23_000 + for_ms;
            faults.push((lost_at, lost(A)));
            play(&varied("425_all_links_fail", 0, faults), |o, _| {
                never!(o, Decision::SuspensionAbandoned { .. });
                once_within(o, &when!(o, B, HostEvent::Promoted), lost_at as f64, 8_000.0);
            });
        }
    }
}

#[test]
fn a_suspended_primary_is_killed_at_the_limit_when_a_winner_is_known_and_in_doubt() {
    let interrupted = |fault| [all_links_fail(20_000, 0), vec![(30_000, fault)]].concat();
    for (faults, killed_at) in [
        (all_links_fail(60_000, 0), 53_000.0),
        (all_links_fail(1, 15_000), 35_000.0),
        (interrupted(Fault::KillGuard { member: A }), 30_000.0),
        (interrupted(Fault::StopDaemon { member: A, for_ms: 5_000 }), 30_000.0),
    ] {
        play(&varied("425_all_links_fail", 0, faults), |o, _| {
            never!(o, Decision::ResumptionOrdered { .. });
            once_within(o, &when!(o, A, HostEvent::PostgresExited)[..1], killed_at, 2_000.0);
        });
    }
}

#[test]
fn a_primary_whose_lease_the_voters_have_ended_on_purpose_is_not_kept_suspended() {
    let faults = vec![(20_000, Fault::BlockPort { member: A, for_ms: 60_000 })];
    play(&varied("425_all_links_fail", 0, faults), |o, _| {
        never!(o, Decision::SuspensionKept { .. });
        once_within(o, &when!(o, A, HostEvent::PostgresExited)[..1], 20_000.0, 10_000.0);
    });
}

#[test]
fn a_step_of_the_wall_clock_costs_one_round_trip() {
    play(
        &varied("425_all_links_fail", 0, vec![(20_000, Fault::WallStep { member: A, by_s: 60 })]),
        |o, _| {
            never!(o, Decision::FenceOrdered { .. });
            once_within(o, &when!(o, A, Decision::ResumptionOrdered { .. })[..1], 20_000.0, 300.0);
        },
    );
}
