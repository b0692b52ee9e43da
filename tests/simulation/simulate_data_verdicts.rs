//! Members whose data differs from the primary's, or has not been compared yet (E22, G8, R8).

use crate::simulate_support;

use pgfo_events::{DataVerdict, Decision, MemberId, NoElection, NoSwitchover};
use pgfo_simulator::{Fault, HostEvent, Outcome, Replication, Scenario, Timings};
use simulate_support::*;

fn differs(member: MemberId) -> (u64, Fault) {
    (10_000, Fault::CompareData { member, verdict: DataVerdict::Differs })
}

const DARK: (u64, Fault) = (20_000, Fault::KillHost { member: A, for_ms: 60_000 });

fn in_both_modes(scenario: &Scenario, expect: impl Fn(&Outcome)) {
    for standbys in [0, 1] {
        let replication = Replication { standbys, strict: false, other_location: false };
        play(&Scenario { replication, ..scenario.clone() }, |o, _| expect(o));
    }
}

#[test]
fn the_sound_standby_fetches_the_wal_of_the_differing_one() {
    let lagging = kept("1010_differing_standby_has_the_most_wal");
    in_both_modes(&lagging, |o| {
        some!(o, C, Decision::CatchUpOrdered { from: B, .. });
        once_within(o, &when!(o, C, HostEvent::Promoted), 20_000.0, 9_000.0);
        never!(o, B, HostEvent::Promoted);
    });
    let beyond_limit =
        Scenario { timings: Timings { lag_bytes_max: Some(4_096), ..lagging.timings }, ..lagging };
    play(&beyond_limit, |o, _| {
        some!(o, C, HostEvent::Promoted);
        never!(o, B, HostEvent::Promoted);
    });
}

#[test]
fn an_unchecked_standby_comes_between_the_others() {
    let unchecked = |member| (10_000, Fault::CompareData { member, verdict: DataVerdict::Unchecked });
    for faults in [vec![unchecked(B), DARK], vec![differs(B), unchecked(C), DARK]] {
        in_both_modes(&scenario(vec![data(), priority(200), data()], faults), |o| {
            once_within(o, &when!(o, C, HostEvent::Promoted), 20_000.0, 6_500.0);
        });
    }
}

#[test]
fn the_only_standby_takes_over_without_a_delay() {
    for members in [with_witness(), vec![data(), data(), priority(0)]] {
        in_both_modes(&scenario(members, vec![differs(B), DARK]), |o| {
            once_within(o, &when!(o, B, HostEvent::Promoted), 20_000.0, 9_000.0);
            never!(o, Decision::ElectionAbandoned { why: NoElection::SoundMemberAwaited { .. }, .. });
        });
    }
}

#[test]
fn a_sound_primary_that_restarts_is_awaited() {
    let crash = scenario(with_witness(), vec![differs(B), (20_000, Fault::KillPostgres { member: A })]);
    in_both_modes(&Scenario { postgres_restart_ms: Some(4_000), ..crash }, |o| {
        some!(o, A, HostEvent::Promoted);
        never!(o, B, HostEvent::Promoted);
    });
}

#[test]
fn a_sound_member_that_stays_down_is_awaited_only_for_a_while() {
    let stop = (20_000, Fault::StopPostgres { member: A, for_ms: 60_000 });
    in_both_modes(&scenario(with_witness(), vec![differs(B), stop]), |o| {
        once_within(o, &when!(o, B, HostEvent::Promoted), 30_000.0, 4_000.0);
    });
}

#[test]
fn a_sound_member_that_cannot_serve_does_not_win_for_ever() {
    let mut blocked = kept("952_blocked_port_without_quorum_commit");
    blocked.faults.splice(..0, scenario(with_witness(), vec![differs(B)]).faults);
    play(&blocked, |o, _| once_within(o, &when!(o, B, HostEvent::Promoted), 20_000.0, 60_000.0));
}

#[test]
fn no_switchover_promotes_differing_data() {
    play(&kept("1011_switchover_to_differing_data"), |o, w| {
        some!(o, Decision::SwitchoverRefused { why: NoSwitchover::DataDiffers { member: B }, .. });
        assert_eq!(writers(w), [A]);
    });
    let link = (20_000, Fault::ClientLinkDown { member: A, for_ms: 60_000 });
    let members = || vec![data(), priority(200), data()];
    play(&scenario(members(), vec![differs(B), link.clone()]), |_, w| assert_eq!(writers(w), [C]));
    play(&scenario(members(), vec![differs(B), differs(C), link]), |_, w| assert_eq!(writers(w), [A]));
}

#[test]
fn a_rejoin_waits_while_the_data_of_the_primary_differs() {
    play(&kept("1012_primary_with_differing_data"), |o, _| {
        once_within(o, &when!(o, A, Decision::AutomaticRejoinOrdered { .. }), 65_000.0, 10_000.0);
    });
}
