//! Removes whole locations, and compares the result with what the status has forecast.

use crate::simulate_support::{A, B, D, data, kept, never, play, scenario, some, tail};
use pgfo_core::LocationLoss;
use pgfo_events::{Decision, MemberId};
use pgfo_simulator::{Fault, Replication, Scenario, ScenarioMember, SimNanos, TimedFault, run_with_story};
use std::collections::HashSet;

const LOST_AT_MS: u64 = 20_000;
const END_MS: u64 = 60_000;

/// Reads a layout. Each word is a location, followed by `w` for a witness, `s` for a WAL witness, or `0` for priority 0.
fn members(layout: &str) -> Vec<ScenarioMember> {
    let member = |(location, kind): (&str, &str)| ScenarioMember {
        location: Some(location.to_owned()),
        witness: matches!(kind, "w" | "s"),
        wal_store_bytes: (kind == "s").then_some(1 << 30),
        priority: if kind == "0" { 0 } else { 100 },
        ..data()
    };
    layout.split(' ').map(|word| member(word.split_at(1))).collect()
}

/// Returns a scenario in which the location `p` is passive, and no fault ends.
fn cluster(layout: &str, replication: Replication) -> Scenario {
    let passive =
        layout.contains('p').then(|| (8_000, Fault::SetPassive { at: A, locations: vec!["p".to_owned()] }));
    let plain = scenario(members(layout), passive.into_iter().collect());
    Scenario { replication, end_at_ms: END_MS, live: false, ..plain }
}

fn with(mut scenario: Scenario, at_ms: u64, faults: impl IntoIterator<Item = Fault>) -> Scenario {
    scenario.faults.extend(faults.into_iter().map(|fault| TimedFault { at_ms, fault }));
    scenario
}

/// Cuts a location off before its hosts fail, so that it has the last commits to itself.
fn without(scenario: &Scenario, location: &str) -> Scenario {
    let is_inside = |id: &MemberId| scenario.settings(A).location(*id) == Some(location);
    let (one, other): (Vec<_>, _) = scenario.ids().partition(is_inside);
    let cut = with(scenario.clone(), LOST_AT_MS, [Fault::Split { one: one.clone(), other, for_ms: END_MS }]);
    with(cut, LOST_AT_MS + 600, one.into_iter().map(|member| Fault::KillHost { member, for_ms: END_MS }))
}

#[test]
fn the_forecast_for_the_loss_of_each_location_comes_true() {
    let layouts = [
        "a b c",
        "a a b",
        "a b cw",
        "a b cs",
        "a b0 cw",
        "a a b b",
        "a a b b cw",
        "a a b b cs",
        "a b b",
        "a a aw p p pw",
    ];
    let quorum = |standbys, strict, other_location| Replication { standbys, strict, other_location };
    let modes = [
        Replication::default(),
        quorum(1, true, false),
        quorum(1, false, true),
        quorum(1, true, true),
        quorum(2, true, true),
    ];
    let mut seen = HashSet::new();
    for (layout, mode) in layouts.into_iter().flat_map(|layout| modes.map(|mode| (layout, mode))) {
        let whole = cluster(layout, mode);
        let (_, before) = run_with_story(&Scenario { end_at_ms: LOST_AT_MS, ..whole.clone() });
        for location in ["a", "b", "c", "p"].into_iter().filter(|it| layout.contains(it)) {
            let (outcome, after) = run_with_story(&without(&whole, location));
            let writer = after.writers().pop();
            let commits = writer.and_then(|it| after.node(it).postgres.as_ref()).is_some_and(|it| {
                mode.standbys == 0 || it.commits.acknowledged_at > SimNanos::from_millis(END_MS - 2_000)
            });
            for member in whole.ids() {
                let forecast = before.node(member).view().unwrap().loss_of_location(
                    location,
                    |_| true,
                    |_| true,
                    |_| true,
                );
                let is_true = match forecast {
                    LocationLoss::Harmless => commits && writer == Some(A),
                    LocationLoss::Failover(_) => commits && writer != Some(A),
                    LocationLoss::CommitsWait => writer.is_some() && !commits,
                    LocationLoss::NoQuorum | LocationLoss::NoSuccessor | LocationLoss::CommitsNeeded => {
                        writer.is_none()
                    }
                };
                let case = format!("{layout}, {mode:?}, without {location}: {member:?} says {forecast:?}");
                assert!(
                    is_true && outcome.broken.is_none(),
                    "{case}, but {writer:?}, {:?}\n{}",
                    outcome.broken,
                    tail(&outcome)
                );
                seen.insert(std::mem::discriminant(&forecast));
            }
        }
    }
    assert_eq!(seen.len(), 6);
}

#[test]
fn the_primary_stays_in_the_preferred_location_although_only_others_confirm() {
    let zones = cluster("a a b b cs", Replication { standbys: 1, strict: true, other_location: true });
    let lost = with(zones, LOST_AT_MS, [Fault::KillHost { member: A, for_ms: END_MS }]);
    play(&Scenario { locations: vec!["a".to_owned()], write_every_ms: 20, ..lost }, |_, world| {
        assert_eq!(world.writers(), [B])
    });
}

#[test]
fn a_broken_link_to_a_passive_location_disturbs_neither_side() {
    let sites = cluster("a a aw p p pw", Replication { standbys: 1, strict: true, other_location: false });
    let (one, other) = sites.ids().partition(|id| *id < D);
    play(&with(sites, LOST_AT_MS, [Fault::Split { one, other, for_ms: END_MS }]), |outcome, world| {
        never!(outcome, Decision::FenceOrdered { .. });
        never!(outcome, D, Decision::CandidacyOpened { .. });
        assert_eq!(world.writers(), [A]);
    });
}

#[test]
fn a_site_that_has_taken_over_keeps_the_primary_when_the_other_returns() {
    play(&kept("912_takeover_after_an_unknown_failover"), |outcome, world| {
        some!(outcome, B, Decision::ElectionWon { .. });
        assert!(matches!(world.writers()[..], [writer] if writer >= D));
    });
}

/// G7 and Q3 check the commits, and V1 to V3 the return to one primary.
#[test]
fn a_swap_loses_nothing_whenever_the_link_or_a_host_fails() {
    const VOTES_MS: u64 = 15_000;
    const SWITCHOVER_MS: u64 = 18_000;
    let moments = [2, 5, 10, 20, 500, 1_010]
        .map(|ms| VOTES_MS + ms)
        .into_iter()
        .chain((0..12).map(|n| SWITCHOVER_MS + 8 * n * n));
    for (at_ms, standbys, strict) in moments.flat_map(|at| [(at, 0, false), (at, 1, false), (at, 1, true)]) {
        let sites = cluster("a a as p p ps", Replication { standbys, strict, other_location: false });
        let sites = Scenario {
            live: true,
            heal_at_ms: 35_000,
            end_at_ms: 200_000,
            started_by_pgfo: true,
            rejoins: true,
            rejoin_loss_max: Some(16 << 20),
            salvage_ms: Some(3_000),
            ..sites
        };
        let swap = with(sites, VOTES_MS, [Fault::SetPassive { at: A, locations: vec!["a".to_owned()] }]);
        let swap = with(swap, SWITCHOVER_MS, [Fault::SwitchOver { at: A, to: Some(D), drain_ms: 1 }]);
        let (one, other) = swap.ids().partition(|id| *id < D);
        let cut = Fault::Split { one, other, for_ms: 15_000 };
        let lose = |member| Fault::KillHost { member, for_ms: 15_000 };
        for faults in
            [vec![cut.clone()], vec![lose(A)], vec![lose(D)], vec![cut, lose(MemberId((at_ms % 6) as u8))]]
        {
            let mut scenario = with(swap.clone(), at_ms, faults);
            scenario.faults.sort_by_key(|it| it.at_ms);
            let outcome = pgfo_simulator::run(&scenario);
            assert!(
                outcome.broken.is_none() && outcome.excuse.is_none(),
                "{:?}: {}",
                outcome.broken,
                serde_json::json!(scenario)
            );
        }
    }
}
