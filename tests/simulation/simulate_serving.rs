//! What is no evidence against a primary (I3), and a primary that lives without serving (I4).

use crate::simulate_support;

use pgfo_events::{Decision, Observation, ProbeFailure, ProbeReport, Term};
use pgfo_simulator::{Fault, HostEvent, Scenario, ScenarioMember, Unserving};
use simulate_support::*;

#[test]
fn without_a_name_server_the_primary_stays() {
    replay("170_no_name_server_for_anybody", |o| {
        some!(o, Observation::ProbeCompleted { report: ProbeReport::Failed(ProbeFailure::NotAsked), .. });
        never!(o, B, Decision::SuspicionRaised { .. });
        never!(o, Decision::ElectionWon { term: Term(2), .. });
    });
}

/// Who can't ask goes by the daemon beside the primary: its silence tells as soon as a failed probe would.
#[test]
fn without_a_name_server_a_lost_host_is_replaced_as_fast() {
    replay("171_primary_lost_while_no_name_resolves", |o| {
        once_within(o, &when!(o, HostEvent::Promoted), 30_000.0, 7_000.0)
    });
}

#[test]
fn a_stop_that_does_not_end_costs_seconds() {
    replay("172_stopped_primary_does_not_end", |o| {
        once_within(o, &when!(o, HostEvent::Promoted), 20_000.0, 2_500.0)
    });
}

#[test]
fn who_commits_nothing_is_replaced_after_its_bound() {
    replay("173_primary_commits_nothing", |o| {
        once_within(o, &when!(o, HostEvent::Promoted), 30_000.0, 4_000.0)
    });
}

#[test]
fn where_no_member_takes_over_a_primary_is_left_alone() {
    replay("174_nobody_else_could_serve", |o| {
        some!(o, Observation::ServiceSeen { .. });
        never!(o, Decision::FenceOrdered { .. });
        never!(o, Decision::AutomaticRestartOrdered { .. });
    });
}

/// A standby is made electable again while its primary does not serve: it takes over then.
#[test]
fn a_member_that_can_take_over_later_does() {
    let fault = Fault::NotServing { member: A, how: Unserving::NoSessions, for_ms: 60_000 };
    let gone = Fault::StopPostgres { member: B, for_ms: 25_000 };
    let members = vec![data(), data(), ScenarioMember { witness: true, ..data() }];
    play(
        &Scenario {
            heal_at_ms: 90_000,
            end_at_ms: 270_000,
            ..scenario(members, vec![(18_000, gone), (20_000, fault)])
        },
        |o, _| {
            once_within(o, &when!(o, HostEvent::Promoted), 43_000.0, 10_000.0);
        },
    );
}

#[test]
fn an_instance_that_accepts_no_session_is_restarted() {
    replay("175_shared_memory_removed", |o| {
        once_within(o, &when!(o, B, Decision::AutomaticRestartOrdered { .. }), 30_000.0, 3_000.0);
        once_within(o, &when!(o, A, Decision::AutomaticRestartOrdered { .. }), 60_000.0, 3_000.0);
        once_within(o, &when!(o, HostEvent::Promoted), 60_000.0, 15_000.0);
    });
}

#[test]
fn restarts_become_rarer_and_need_automatic_mode() {
    let removed = |member| Fault::NotServing { member, how: Unserving::MemoryRemoved, for_ms: 80_000 };
    let faults =
        vec![(20_000, removed(B)), (20_000, removed(C)), (40_000, removed(B)), (100_000, removed(B))];
    let members = vec![data(), data(), ScenarioMember { automatic: false, ..data() }];
    let (heal_at_ms, end_at_ms) = (190_000, 370_000);
    play(&Scenario { started_by_pgfo: true, heal_at_ms, end_at_ms, ..scenario(members, faults) }, |o, _| {
        let restarts = when!(o, B, Decision::AutomaticRestartOrdered { .. });
        once_within(o, &restarts[1..], 90_000.0, 4_000.0);
        never!(o, C, Decision::AutomaticRestartOrdered { .. });
    });
}

#[test]
fn a_standby_that_accepts_no_session_ranks_last() {
    let faults = vec![
        (20_000, Fault::NotServing { member: B, how: Unserving::MemoryRemoved, for_ms: 20_000 }),
        (24_000, Fault::KillPostgres { member: A }),
    ];
    play(&scenario(vec![data(), priority(200), data()], faults), |o, _| {
        once_within(o, &when!(o, C, HostEvent::Promoted), 24_000.0, 4_000.0);
    });
}
