//! Damaged WAL, and network faults that spare the daemons. The invariants Q3, E18 and H5 check each run too.

use crate::simulate_support::*;
use pgfo_core::Plant;
use pgfo_events::{Decision, MemberId, SyncDecision, SyncOrder};
use pgfo_simulator::{Fault, HostEvent, Replication, Scenario, ScenarioMember, World, run};

const ASYNCHRONOUS: Replication = Replication { standbys: 0, strict: false, other_location: false };
const AVAILABLE: Replication = Replication { standbys: 1, strict: false, other_location: false };
const STRICT: Replication = Replication { standbys: 1, strict: true, other_location: false };

/// Returns a scenario that ends at 60 s, while its faults still last.
fn lasting(members: Vec<ScenarioMember>, replication: Replication, faults: Vec<(u64, Fault)>) -> Scenario {
    let base = Scenario { replication, postgres_restart_ms: Some(100), ..scenario(members, faults) };
    Scenario { live: false, heal_at_ms: 60_000, end_at_ms: 60_000, ..base }
}

fn with_store() -> Vec<ScenarioMember> {
    vec![data(), data(), ScenarioMember { wal_store_bytes: Some(1 << 30), ..witness() }]
}

fn damage_then_loss() -> Vec<(u64, Fault)> {
    vec![
        (20_000, Fault::DamageWal { member: B, for_ms: 60_000 }),
        (21_100, Fault::KillHost { member: A, for_ms: 60_000 }),
    ]
}

fn commits(world: &World, member: MemberId) -> bool {
    let acknowledged_at = world.node(member).postgres.as_ref().unwrap().commits.acknowledged_at;
    world.writers() == [member]
        && (world.scenario.replication.standbys == 0
            || world.now().since(acknowledged_at).as_millis() < 1_000)
}

#[test]
fn a_damaged_winner_repairs_its_wal_from_any_intact_copy() {
    let passive = || vec![data(), data(), priority(0)];
    for (members, replication) in [(with_store(), STRICT), (passive(), AVAILABLE), (passive(), ASYNCHRONOUS)]
    {
        play(&lasting(members, replication, damage_then_loss()), |outcome, world| {
            some!(outcome, B, Decision::CatchUpOrdered { from: C, .. });
            assert!(commits(world, B) && outcome.promotions == 1, "{}", tail(outcome));
        });
    }
}

#[test]
fn an_intact_standby_takes_over_and_the_damaged_one_follows_it() {
    for replication in [STRICT, ASYNCHRONOUS] {
        play(&lasting(three(), replication, damage_then_loss()), |outcome, world| {
            assert!(commits(world, C), "{}", tail(outcome));
            assert!(
                world
                    .node(B)
                    .postgres
                    .as_ref()
                    .unwrap()
                    .receiver
                    .is_some_and(|it| it.source == C && !it.loops)
            );
        });
    }
}

#[test]
fn without_an_intact_copy_only_the_operator_gives_up_acknowledged_commits() {
    play(&lasting(with_witness(), AVAILABLE, damage_then_loss()), |outcome, world| {
        never!(outcome, HostEvent::Promoted);
        assert!(world.node(C).view().unwrap().repeated_elections().is_some());
    });
    let faults = [damage_then_loss(), vec![(40_000, Fault::AdoptWithLoss { at: B, member: B })]].concat();
    play(&lasting(with_witness(), AVAILABLE, faults), |outcome, world| {
        assert!(commits(world, B), "{}", tail(outcome))
    });
}

#[test]
fn an_asynchronous_standby_wins_with_the_position_that_it_can_replay() {
    let scenario = lasting(with_witness(), ASYNCHRONOUS, damage_then_loss());
    play(&scenario, |_, world| assert!(commits(world, B)));
    let planted = Scenario { planted: Some(Plant::ReceivedCountsAsReplayed), ..scenario };
    assert_eq!(run(&planted).broken.map(|it| it.id), Some("E18"));
}

#[test]
fn a_primary_with_a_blocked_port_is_replaced_whatever_its_priority_and_its_wal() {
    let faults = vec![
        (20_000, Fault::BlockPort { member: A, for_ms: 60_000 }),
        (20_500, Fault::BulkWrite { bytes: 20 << 20 }),
    ];
    for (mut members, replication) in [
        (with_store(), STRICT),
        (with_store(), AVAILABLE),
        (with_witness(), AVAILABLE),
        (with_witness(), ASYNCHRONOUS),
    ] {
        members[0].priority = 200;
        play(&lasting(members, replication, faults.clone()), |outcome, world| {
            assert!(commits(world, B) && outcome.promotions == 1, "{}", tail(outcome));
        });
    }
}

#[test]
fn a_primary_whose_wal_reaches_no_member_is_replaced_once() {
    let faults = vec![(20_000, Fault::DropLargePackets { member: A, for_ms: 60_000 })];
    play(&lasting(with_store(), STRICT, faults), |outcome, world| {
        assert!(commits(world, B) && outcome.promotions == 1, "{}", tail(outcome));
    });
}

#[test]
fn a_primary_that_is_elected_again_does_not_wait_for_a_standby_that_is_far_behind() {
    let faults = vec![
        (15_000, Fault::LagStandby { member: B, for_ms: 60_000 }),
        (25_000, Fault::BulkWrite { bytes: 4 << 20 }),
        (30_000, Fault::KillPostgres { member: A }),
    ];
    play(&lasting(with_witness(), AVAILABLE, faults), |outcome, world| {
        let lists_standby = |decision: &Decision| matches!(decision, Decision::QuorumCommit(SyncDecision::Ordered(SyncOrder { change: Some(rule), .. })) if rule.count() > 0);
        assert!(times_of(outcome, Some(A), lists_standby).iter().all(|at_ms| *at_ms < 30_000.0));
        assert!(commits(world, A));
    });
}
