//! The roles start automatic rejoins (R2, R6) and repoint standbys (M11) in the simulator as they do in a daemon.

use crate::simulate_support::*;
use pgfo_events::{Decision, MemberId, Observation};
use pgfo_simulator::{Fault, Scenario, ScenarioMember, World};

fn source(world: &World, member: MemberId) -> Option<MemberId> {
    world.node(member).postgres.as_ref()?.receiver.map(|receiver| receiver.source)
}

#[test]
fn two_diverged_members_rejoin_without_the_operator() {
    play_seeds(&kept("342_two_members_rejoin_one_at_a_time"), 4, |o, w| {
        for member in [A, B] {
            some!(o, member, Observation::AutomaticRejoinCompleted { succeeded: true, .. });
            assert_eq!(source(w, member), writers(w).first().copied(), "{}", tail(o));
        }
        never!(o, Decision::RejoinOrdered(_));
    });
}

#[test]
fn an_automatic_rejoin_waits_for_the_end_of_a_pause() {
    replay("340_no_automatic_rejoin_in_a_pause", |o| {
        let resumed = when!(o, A, Decision::PauseEnded(_));
        once_within(o, &when!(o, A, Decision::AutomaticRejoinOrdered { .. }), resumed[0], 5_000.0);
    });
}

#[test]
fn a_standby_streams_from_the_primary_while_its_upstream_is_down() {
    let members = vec![data(), data(), ScenarioMember { upstream: Some(B), ..data() }];
    let faults = vec![(20_000, Fault::KillHost { member: B, for_ms: 15_000 })];
    play_seeds(&Scenario { repoints: true, ..short(scenario(members, faults)) }, 4, |o, w| {
        once_within(o, &when!(o, C, Decision::RepointOrdered { upstream: A, .. }), 20_000.0, 8_000.0);
        once_within(o, &when!(o, C, Decision::RepointOrdered { upstream: B, .. }), 35_000.0, 20_000.0);
        assert_eq!(source(w, C), Some(B), "{}", tail(o));
    });
}

#[test]
fn one_rebuild_suffices_if_both_timelines_have_the_same_id() {
    replay("386_skipped_timeline_returns", |outcome| {
        assert_eq!(outcome.story.iter().filter(|line| line.contains("m2 rejoins m1")).count(), 1);
    });
}
