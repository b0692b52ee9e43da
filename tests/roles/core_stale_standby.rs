//! A standby that lacks more than 16 MB waits for a reachable old primary, within bounds (E14).

use crate::member_support::{A, B, C, Member, SECOND, answer, fence_is_over, leads, vote_ask};
use pgfo_core::{Nanos, TAKEOVER_GAP_MAX};
use pgfo_events::{Decision, Lsn, NoElection, Observation, OperatorRequest, Refusal, Unelectable};

/// The standbys of these tests are at this position.
const STANDBYS: u64 = 0x200;
const FAR: Lsn = Lsn(STANDBYS + TAKEOVER_GAP_MAX + 1);

/// Returns the primary `A` after its PostgreSQL has ended with WAL up to `end`.
fn ended(clean_shutdown: bool, end: Lsn) -> Member {
    let mut a = leads();
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(fence_is_over(true));
    a.see(Observation::PostgresLeft { clean_shutdown, end: Some(end) });
    a
}

/// Lets time pass while the other members are heard, and returns what is decided with the next heartbeat.
fn after(a: &mut Member, seconds: u64) -> Vec<Decision> {
    a.now = a.now.plus_nanos(seconds * SECOND);
    let announced = a.view.announced().copied();
    for peer in [B, C] {
        a.hear_heartbeat(peer, announced, 1);
    }
    a.flushed()
}

fn announces(decisions: &[Decision], wal_end: Lsn) -> bool {
    let restarting = Err(Unelectable::Restarting { wal_end });
    decisions.iter().any(|d| matches!(d, Decision::HeartbeatSent(h) if h.electable == restarting))
}

fn starts(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::StartOrdered { .. }))
}

/// Returns the standby `B` after it has heard that the WAL of the restarting `A` ends at `wal_end`.
fn hears_of_restart(wal_end: Lsn) -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(answer(true, 5));
    b.electable = Err(Unelectable::Restarting { wal_end });
    let announced = b.view.announced().copied();
    b.hear_heartbeat(A, announced, 1);
    b.electable = Ok(());
    b
}

#[test]
fn the_old_primary_is_awaited_for_a_minute_or_while_it_recovers() {
    let mut a = ended(false, FAR);
    assert!(announces(&after(&mut a, 59), FAR));
    assert!(!announces(&after(&mut a, 2), FAR), "its PostgreSQL did not start");

    let mut a = ended(false, FAR);
    a.see(Observation::PostmasterSeen { pid: 2, sealed: true });
    assert!(announces(&after(&mut a, 899), FAR));
    assert!(!announces(&after(&mut a, 2), FAR), "its recovery takes too long");
}

#[test]
fn an_old_primary_without_data_is_not_awaited() {
    let mut a = ended(false, FAR);
    let said = a.see(Observation::WalEndRead { end: None });
    let heartbeats: Vec<_> = said.iter().filter(|d| matches!(d, Decision::HeartbeatSent(_))).collect();
    assert!(heartbeats.len() == 1 && !announces(&said, FAR), "{said:?}");
}

#[test]
fn a_unit_that_the_operator_stopped_is_awaited_until_the_operator_decides() {
    let mut a = ended(true, FAR);
    a.see(Observation::PostmasterUnit { unit: Some("postgresql.service".to_owned()) });
    assert!(announces(&after(&mut a, 86_400), FAR));
}

#[test]
fn a_cleanly_stopped_primary_is_started_only_if_no_standby_may_take_over() {
    let mut a = ended(true, FAR);
    assert!(!starts(&after(&mut a, 2)), "the operator may be restarting it");
    assert!(starts(&after(&mut a, 4)));
    assert!(!starts(&after(&mut ended(true, Lsn(FAR.0 - 1)), 30)));

    let mut manual = ended(true, FAR);
    manual.reload(|s| s.automatic = false);
    assert!(!starts(&after(&mut manual, 30)));
}

#[test]
fn a_voter_refuses_a_candidate_that_lacks_more_than_16_mb() {
    let refuses = |wal_end: Lsn| {
        let mut b = hears_of_restart(wal_end);
        b.a_confirms_down();
        let why = Refusal::MoreWalElsewhere { member: A, lsn: wal_end };
        let said = b.hear(C, vote_ask(C, 2));
        said.iter().any(|d| matches!(d, Decision::VoteRefused { why: given, .. } if *given == why))
    };
    assert!(refuses(FAR));
    assert!(!refuses(Lsn(FAR.0 - 1)));
}

#[test]
fn a_candidate_that_lacks_more_than_16_mb_asks_for_no_votes() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.electable = Err(Unelectable::Restarting { wal_end: FAR });
    let announced = b.view.announced().copied();
    b.hear_heartbeat(A, announced, 1);
    let said = b.frozen(term, STANDBYS);
    let why = NoElection::OldPrimaryRestarts { member: A, lacking_bytes: TAKEOVER_GAP_MAX + 1 };
    assert!(said.contains(&Decision::ElectionAbandoned { term: Some(term), why }), "{said:?}");
    assert_eq!(b.view.behind_bytes(), Some(TAKEOVER_GAP_MAX + 1), "failover.lag_max goes by the true end");
}

#[test]
fn a_cleanly_stopped_primary_is_awaited_until_a_start_has_failed() {
    let mut a = ended(true, FAR);
    a.now = a.now.plus_nanos(600 * SECOND);
    let without_heartbeat = a.flushed();
    assert!(
        announces(&without_heartbeat, FAR) && !starts(&without_heartbeat),
        "no standby is heard: {without_heartbeat:?}"
    );
    assert!(starts(&after(&mut a, 1)));
    assert!(announces(&after(&mut a, 59), FAR));
    assert!(!announces(&after(&mut a, 2), FAR));
}

#[test]
fn a_voter_refuses_a_stale_candidate_beside_an_old_primary_that_runs_again() {
    let mut b = hears_of_restart(FAR);
    b.a_confirms_down();
    let announced = b.view.announced().copied();
    b.hear_heartbeat(A, announced, 1);
    b.now = b.now.plus_nanos(10 * SECOND);
    b.hear_of_postgres(A, |p| (p.in_recovery, p.replayed) = (Some(true), Some(FAR)));
    let why = Refusal::MoreWalElsewhere { member: A, lsn: FAR };
    let said = b.hear(C, vote_ask(C, 2));
    assert!(
        said.iter().any(|d| matches!(d, Decision::VoteRefused { why: given, .. } if *given == why)),
        "{said:?}"
    );
}

#[test]
fn lag_max_does_not_refuse_a_switchover_to_a_standby_that_streams() {
    let mut a = leads();
    a.electable = Err(Unelectable::Lagging { behind_bytes: 1 << 30 });
    after(&mut a, 0);
    let asked = OperatorRequest::SwitchOver { to: Some(B), drain: Nanos(1) };
    let said = a.see(Observation::OperatorRequested(asked));
    assert!(said.iter().any(|d| matches!(d, Decision::SwitchoverOrdered { .. })), "{said:?}");
}

#[test]
fn a_small_gap_to_the_old_primary_is_not_taken_for_lost_commits() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.electable = Err(Unelectable::Restarting { wal_end: Lsn(FAR.0 - 1) });
    b.hear_heartbeat(A, b.view.announced().copied(), 1);
    b.frozen(term, STANDBYS);
    assert_eq!(b.view.behind_bytes(), Some(0));
}
