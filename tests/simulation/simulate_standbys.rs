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
fn a_replaced_primary_rejoins_with_its_first_answer_unless_another_standby_may_come_first() {
    for (third, waits) in [(witness(), false), (data(), true)] {
        let other = vec![B, C, D, MemberId(4)];
        let mut faults = vec![(10_000, Fault::Split { one: vec![A], other, for_ms: 20_000 })];
        faults.extend(waits.then_some((25_000, Fault::KillHost { member: C, for_ms: 14_000 })));
        let members = vec![data(), priority(200), third, witness(), witness()];
        play_seeds(
            &Scenario { rejoins: true, rejoin_loss_max: Some(16 << 20), ..short(scenario(members, faults)) },
            4,
            |o, _| {
                let refused = when!(o, A, Decision::FollowRefused { .. });
                let ordered = when!(o, A, Decision::AutomaticRejoinOrdered { .. });
                assert_eq!(ordered[0] - refused[0] > 100.0, waits, "{refused:?}, {ordered:?}");
            },
        );
    }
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
