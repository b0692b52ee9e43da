//! Quorum commit: what happens when a member is lost, and when. The invariants Q3 and Q8 check in every run that no commit is lost.

use crate::simulate_support;

use pgfo_events::{Decision, FenceReason, MemberId, NoElection, SyncDecision, SyncOrder, SyncRule};
use pgfo_simulator::{
    Fault, HostEvent, Outcome, PromotionFault, Replication, Scenario, ScenarioMember, TranscriptEvent, World,
    run_with_story,
};
use simulate_support::*;
use std::collections::BTreeSet;

const AVAILABLE: Replication = Replication { standbys: 1, strict: false, other_location: false };
const STRICT: Replication = Replication { standbys: 1, strict: true, other_location: false };

/// Returns a scenario that ends at 50 s, before any lost host has returned.
fn quorum(members: Vec<ScenarioMember>, replication: Replication, faults: Vec<(u64, Fault)>) -> Scenario {
    Scenario { replication, live: false, heal_at_ms: 50_000, end_at_ms: 50_000, ..scenario(members, faults) }
}

/// Lets the scenario continue until every member is back, and requires that commits have all of their copies again.
fn healed(scenario: Scenario) -> Scenario {
    Scenario { live: true, end_at_ms: 160_000, rebuild_ms: Some(3_000), rejoins: true, ..scenario }
}

fn lost(member: MemberId, at_ms: u64) -> (u64, Fault) {
    (at_ms, Fault::KillHost { member, for_ms: 60_000 })
}

fn with_store(size_max: u64) -> Vec<ScenarioMember> {
    vec![data(), data(), ScenarioMember { wal_store_bytes: Some(size_max), ..witness() }]
}

/// Returns the only writable member, its number of confirmations, and whether it has acknowledged a commit in the last second.
fn primary(world: &World) -> Option<(MemberId, u8, bool)> {
    let [id] = world.writers()[..] else { return None };
    let commits = &world.node(id).postgres.as_ref()?.commits;
    Some((id, commits.setting.count(), world.now().since(commits.acknowledged_at).as_millis() < 1_000))
}

fn waits_for_the_primary(outcome: &Outcome, world: &World) {
    some!(outcome, B, Decision::ElectionAbandoned { why: NoElection::MayLackCommits { .. }, .. });
    never!(outcome, HostEvent::Promoted);
    assert_eq!(primary(world), None);
}

#[test]
fn the_standby_takes_over_and_commits_wait_only_under_the_strict_policy() {
    let s = |replication| quorum(with_witness(), replication, vec![lost(A, 20_000)]);
    play(&s(AVAILABLE), |_, w| assert_eq!(primary(w), Some((B, 0, true))));
    play(&s(STRICT), |_, w| assert_eq!(primary(w), Some((B, 1, false))));
    for replication in [AVAILABLE, STRICT] {
        play(&healed(s(replication)), |_, w| assert_eq!(primary(w), Some((B, 1, true))));
    }
}

#[test]
fn without_its_standby_the_primary_goes_on_alone_only_under_the_available_policy() {
    let cut = (20_000, Fault::Split { one: vec![A], other: vec![B], for_ms: 60_000 });
    for fault in [lost(B, 20_000), cut] {
        let s = |replication| quorum(with_witness(), replication, vec![fault.clone()]);
        play(&s(AVAILABLE), |_, w| assert_eq!(primary(w), Some((A, 0, true))));
        play(&s(STRICT), |_, w| assert_eq!(primary(w), Some((A, 1, false))));
        for replication in [AVAILABLE, STRICT] {
            play(&healed(s(replication)), |_, w| assert_eq!(primary(w), Some((A, 1, true))));
        }
    }
}

/// The standby is away from 15 s to 26 s, and the primary is lost at 25 s.
fn standby_then_primary(members: Vec<ScenarioMember>, replication: Replication) -> Scenario {
    let away = (15_000, Fault::KillHost { member: B, for_ms: 11_000 });
    quorum(members, replication, vec![away, lost(A, 25_000)])
}

#[test]
fn a_standby_that_was_left_behind_needs_the_primary_or_the_operator() {
    let mut s = standby_then_primary(with_witness(), AVAILABLE);
    play(&s, waits_for_the_primary);
    play(&healed(s.clone()), |_, w| assert_eq!(primary(w), Some((A, 1, true))));
    let named = |fault| scenario(vec![], vec![(40_000, fault)]).faults;
    s.faults.extend(named(Fault::Adopt { at: B, member: B }));
    play(&s, waits_for_the_primary);
    s.faults.extend(named(Fault::AdoptWithLoss { at: B, member: B }));
    play(&s, |_, w| assert_eq!(primary(w), Some((B, 0, true))));
}

#[test]
fn under_the_strict_policy_a_standby_that_was_away_is_elected() {
    play(&standby_then_primary(with_witness(), STRICT), |_, w| assert_eq!(primary(w), Some((B, 1, false))));
}

#[test]
fn a_witness_that_loses_its_log_while_the_primary_is_alone_does_not_elect_the_standby() {
    let lags = (15_000, Fault::LagStandby { member: B, for_ms: 60_000 });
    let s = quorum(
        with_witness(),
        AVAILABLE,
        vec![lags, (20_000, Fault::LoseLog { member: C }), lost(A, 35_000)],
    );
    play(&s, waits_for_the_primary);
}

#[test]
fn with_a_wal_store_commits_keep_two_copies_whichever_member_is_lost() {
    for (member, leads) in [(A, B), (B, A), (C, A)] {
        play(&quorum(with_store(1 << 30), AVAILABLE, vec![lost(member, 20_000)]), |o, w| {
            assert_eq!(primary(w), Some((leads, 1, true)));
            let empties = when!(
                o,
                Decision::QuorumCommit(SyncDecision::Ordered(SyncOrder {
                    change: Some(SyncRule::Any { count: 0, .. }),
                    ..
                }))
            );
            assert!(empties.iter().all(|at_ms| *at_ms < 20_000.0), "{empties:?}");
        });
    }
}

#[test]
fn a_standby_that_was_away_fetches_from_the_wal_store() {
    play(&standby_then_primary(with_store(1 << 30), AVAILABLE), |o, w| {
        some!(o, B, Decision::CatchUpOrdered { from: C, .. });
        assert_eq!(primary(w), Some((B, 1, true)));
    });
}

#[test]
fn a_wal_store_that_is_full_or_lost_stops_counting() {
    play(&standby_then_primary(with_store(100_000), AVAILABLE), waits_for_the_primary);
    let mut s = standby_then_primary(with_store(1 << 30), AVAILABLE);
    s.faults.extend(scenario(vec![], vec![(25_500, Fault::LoseWalStore { member: C })]).faults);
    play(&s, waits_for_the_primary);
}

/// Returns the number of confirmations in the last state that the primary proposed, and in the last setting that it ordered.
fn last_step(outcome: &Outcome, before_ms: u64) -> (Option<u8>, Option<u8>) {
    let mut step = (None, None);
    for entry in outcome.transcript.iter().filter(|e| e.member == A && e.at.0 < before_ms * 1_000_000) {
        match &entry.event {
            TranscriptEvent::Decided(Decision::QuorumCommit(SyncDecision::Proposed { state, .. })) => {
                step.0 = Some(state.rule.count());
            }
            TranscriptEvent::Decided(Decision::QuorumCommit(SyncDecision::Ordered(order))) => {
                step.1 = order.change.as_ref().map(SyncRule::count).or(step.1);
            }
            _ => {}
        }
    }
    step
}

/// Q4: the standby leaves and returns. A slow disk and a stopped checkpointer stretch the steps.
#[test]
fn the_primary_may_be_lost_at_each_step_of_a_change() {
    let mut steps = Vec::new();
    for lost_ms in (19_800..27_000).step_by(200) {
        let faults = vec![
            (15_000, Fault::SlowDisk { member: A, flush_ms: 400, for_ms: 15_000 }),
            (20_000, Fault::ExcludeFromSync { at: A, member: B, for_ms: 3_000 }),
            (22_500, Fault::StopCheckpointer { member: A, for_ms: 2_500 }),
            lost(A, lost_ms),
        ];
        let (outcome, world) = run_with_story(&healed(quorum(with_witness(), AVAILABLE, faults)));
        assert_eq!(outcome.broken, None, "lost at {lost_ms} ms");
        assert!(matches!(primary(&world), Some((_, 1, true))), "lost at {lost_ms} ms");
        steps.push(last_step(&outcome, lost_ms));
    }
    steps.dedup();
    assert_eq!(
        steps,
        [(1, 1), (0, 1), (0, 0), (0, 1), (1, 1)].map(|(state, setting)| (Some(state), Some(setting)))
    );
}

#[test]
fn the_mode_is_switched_on_and_off_under_load() {
    let set = |at_ms, standbys| (at_ms, Fault::SetReplication { standbys, strict: true });
    let on = quorum(three(), Replication::default(), vec![set(15_000, 2)]);
    play(&on, |_, w| assert_eq!(primary(w), Some((A, 2, true))));
    play(&quorum(three(), STRICT, vec![set(15_000, 0), lost(B, 20_000)]), |_, w| {
        assert_eq!(primary(w), Some((A, 0, true)));
        let settings: BTreeSet<bool> = w
            .nodes
            .iter()
            .flat_map(|n| &n.postgres)
            .map(|p| p.commits.setting == SyncRule::Unmanaged)
            .collect();
        assert_eq!(settings, BTreeSet::from([true]));
    });
}

#[test]
fn a_dead_postmaster_is_replaced_well_within_a_second() {
    for members in [three(), with_witness(), with_store(1 << 30)] {
        let s = quorum(members, AVAILABLE, vec![(20_000, Fault::KillPostgres { member: A })]);
        play(&s, |o, _| once_within(o, &when!(o, HostEvent::Promoted), 20_000.0, 900.0));
    }
}

/// Q3: the primary's own log does not reveal a restore to within its last heartbeat, but the witness is ahead of it.
#[test]
fn a_primary_that_lost_the_end_of_its_wal_fetches_it_from_the_witness() {
    for bytes in [1, 200_000] {
        let faults = vec![lost(B, 15_000), (25_100, Fault::RestorePrimary { bytes })];
        play(&quorum(with_store(1 << 30), STRICT, faults), |o, w| {
            some!(o, A, Decision::CatchUpOrdered { from: C, .. });
            assert_eq!(primary(w), Some((A, 1, true)));
        });
    }
}

/// Q11: the lease is 5 s. A stall of one standby is waited out for one lease, and a stall of two standbys for two.
#[test]
fn a_primary_that_dies_after_a_stall_is_replaced_unless_the_stall_outlasted_the_wait() {
    let cases = [
        (with_witness(), 4_500, true),
        (with_witness(), 8_000, false),
        (three(), 9_500, true),
        (three(), 13_000, false),
    ];
    for (members, stall_ms, is_replaced) in cases {
        let stalls = |member| (20_000, Fault::LagStandby { member, for_ms: stall_ms + 500 });
        let mut faults = vec![stalls(B), lost(A, 20_000 + stall_ms)];
        faults.extend((!members[2].witness).then(|| stalls(C)));
        faults.sort_by_key(|(at_ms, _)| *at_ms);
        play(&quorum(members, AVAILABLE, faults), |_, w| {
            assert_eq!(primary(w).is_some(), is_replaced, "{stall_ms}")
        });
    }
}

#[test]
fn a_strict_primary_is_fenced_only_if_several_healthy_standbys_stall() {
    let stalls = |member| (20_000, Fault::LagStandby { member, for_ms: 19_000 });
    play(&quorum(three(), STRICT, vec![stalls(B), stalls(C)]), |o, w| {
        some!(o, A, Decision::FenceOrdered { why: FenceReason::ReplicationStalled, .. });
        assert!(matches!(primary(w), Some((_, 1, true))));
    });
    play(&quorum(with_witness(), STRICT, vec![stalls(B)]), |o, w| {
        never!(o, Decision::FenceOrdered { .. });
        assert_eq!(primary(w), Some((A, 1, true)));
    });
}

/// E5: the only standby needs longer for its backlog than `failover.promote_timeout`.
#[test]
fn a_promotion_whose_replay_advances_is_not_fenced() {
    let faults = vec![(15_000, Fault::SlowReplay { member: B, for_ms: 30_000 }), lost(A, 20_000)];
    let mut s = quorum(with_witness(), AVAILABLE, faults);
    s.timings.promote_ms = 5_000;
    play(&s, |o, w| {
        never!(o, B, Decision::FenceOrdered { .. });
        assert_eq!(primary(w), Some((B, 0, true)));
    });
}

/// Q13: the former primary wins again, and is lost before any standby has followed it to its new timeline.
#[test]
fn a_timeline_without_an_acknowledged_commit_does_not_block_the_election() {
    let stalls = |member| (20_000, Fault::LagStandby { member, for_ms: 7_500 });
    let crash = (20_500, Fault::KillPostgres { member: A });
    let vetoes = |member| (20_000, Fault::Promotion { member, fault: PromotionFault::Vetoed, for_ms: 4_000 });
    let faults = vec![stalls(B), stalls(C), vetoes(B), vetoes(C), crash, lost(A, 27_000)];
    let s = Scenario {
        postgres_restart_ms: Some(500),
        heal_at_ms: 70_000,
        end_at_ms: 70_000,
        ..quorum(three(), STRICT, faults)
    };
    play(&s, |o, w| {
        some!(o, A, HostEvent::Promoted);
        assert!(matches!(primary(w), Some((B | C, 1, true))), "{:?}", primary(w));
    });
}

/// E17: two of three logs are lost, so no election is possible until the operator names a member.
#[test]
fn an_adoption_registers_the_logs_if_too_few_are_left() {
    let lose = |member| (20_000, Fault::LoseLog { member });
    let mut s = quorum(three(), AVAILABLE, vec![lose(A), lose(B)]);
    s.postgres_restart_ms = Some(500);
    s.faults.extend(scenario(vec![], vec![(30_000, Fault::Adopt { at: C, member: C })]).faults);
    play(&s, |_, w| assert_eq!(primary(w), None));
    s.faults.extend(scenario(vec![], vec![(32_000, Fault::AdoptWithLoss { at: C, member: C })]).faults);
    play(&s, |_, w| assert!(matches!(primary(w), Some((_, _, true))), "{:?}", primary(w)));
}
