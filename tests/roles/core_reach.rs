//! Whether clients and members can reach a member (E5), and the switchover of a primary that clients cannot reach (G6).

use crate::core_switchover::{ask, primary};
use crate::member_support;

use member_support::{A, B, C, Member, SECOND, announcement, lineage};
use pgfo_core::KeepsRole;
use pgfo_events::ClientAccess::{InterfaceDown, NotReady, Ready, Unanswered, Unknown};
use pgfo_events::{
    ClientAccess, Decision, Heartbeat, Lsn, MemberId, Message, Observation, PauseId, Reach, ReachCheck,
    SwitchoverFailure, Term, Unelectable,
};
use std::sync::Arc;

fn reach(clients: ClientAccess) -> Reach {
    Reach { clients, ..Reach::default() }
}

fn hear_changed(member: &mut Member, from: MemberId, change: impl FnOnce(&mut Heartbeat)) {
    member.hear_heartbeat(from, Some(announcement(1, A, lineage(1, 1))), 1);
    let mut heartbeat = member.view.heartbeat(from).unwrap().clone();
    change(&mut heartbeat);
    member.hear(from, Message::Heartbeat(Arc::new(heartbeat)));
}

fn hear(member: &mut Member, from: MemberId, reach: Reach) {
    hear_changed(member, from, |heartbeat| heartbeat.extensions.reach = reach);
}

fn link(member: &mut Member, access: ClientAccess) {
    member.see(Observation::ReachChecked(ReachCheck::Clients(access)));
}

/// Runs the primary for at most `seconds`, and returns the second in which it orders a switchover, and the successor.
fn run(a: &mut Member, seconds: u64, b: &Reach, c: &Reach) -> Option<(u64, MemberId)> {
    (1..=seconds).find_map(|second| {
        a.now = a.now.plus_nanos(SECOND);
        hear(a, B, b.clone());
        hear(a, C, c.clone());
        let said = a.flushed();
        let mut successor = None;
        for decision in said {
            match decision {
                Decision::RenewalRequested(ask) => drop(a.hear(B, Message::LeaseGranted(ask))),
                Decision::SwitchoverOrdered { switchover, .. } => successor = Some((second, switchover.to)),
                _ => {}
            }
        }
        successor
    })
}

fn unreachable_primary() -> Member {
    let mut a = primary();
    link(&mut a, InterfaceDown);
    a
}

#[test]
fn the_primary_switches_over_to_the_best_standby_that_clients_can_reach() {
    let missed = Reach { is_missed: true, ..reach(Ready) };
    for (b, c, expected) in [
        (reach(Ready), reach(Ready), Some(B)),
        (reach(InterfaceDown), reach(Ready), Some(C)),
        (reach(Unanswered), reach(Ready), Some(C)),
        (reach(NotReady), reach(Unanswered), Some(C)),
        (missed.clone(), reach(Ready), Some(C)),
        (missed, reach(Unknown), None),
        (reach(InterfaceDown), reach(NotReady), None),
    ] {
        let ordered = run(&mut unreachable_primary(), 30, &b, &c);
        assert_eq!(ordered, expected.map(|to| (5, to)), "{b:?}, {c:?}");
    }
}

#[test]
fn a_standby_with_a_replay_backlog_ranks_last() {
    let mut a = unreachable_primary();
    hear(&mut a, C, reach(Ready));
    hear_changed(&mut a, B, |heartbeat| {
        heartbeat.extensions.reach = reach(Ready);
        let postgres = heartbeat.postgres.as_mut().unwrap();
        (postgres.received, postgres.replayed) = (Some(Lsn(1 << 28)), Some(Lsn(1)));
    });
    assert_eq!(a.view.reachable_successor(), Ok(C));
}

#[test]
fn only_an_interface_that_stays_down_causes_a_switchover() {
    let (mut a, ready) = (primary(), reach(Ready));
    for (access, seconds) in [(InterfaceDown, 4), (Ready, 1), (InterfaceDown, 4), (NotReady, 20)] {
        link(&mut a, access);
        assert_eq!(run(&mut a, seconds, &ready, &ready), None);
    }
    link(&mut a, InterfaceDown);
    assert_eq!(run(&mut a, 9, &ready, &ready), Some((5, B)));
    assert_eq!(run(&mut a, 30, &ready, &ready), None, "the first switchover is in progress");
}

#[test]
fn a_pause_and_manual_mode_prevent_the_switchover() {
    let ready = reach(Ready);
    let mut a = unreachable_primary();
    a.paused = Some(PauseId { term: Term(1), number: 1, primary: A });
    assert_eq!(run(&mut a, 9, &ready, &ready), None);
    assert_eq!(a.view.reachable_successor(), Err(KeepsRole::Paused));
    a.paused = None;
    a.reload(|settings| settings.automatic = false);
    assert_eq!(run(&mut a, 9, &ready, &ready), None);
    a.reload(|settings| settings.automatic = true);
    for why in [Unelectable::Manual, Unelectable::PriorityZero, Unelectable::Lagging { behind_bytes: 1 }] {
        a.electable = Err(why);
        assert_eq!(run(&mut a, 9, &ready, &ready), None, "{why:?}");
    }
    a.electable = Ok(());
    assert_eq!(run(&mut a, 9, &ready, &ready), Some((1, B)));
}

#[test]
fn the_switchover_is_cancelled_if_it_has_lost_its_purpose() {
    let is_confirmed = |change: fn(&mut Member)| {
        let mut a = unreachable_primary();
        run(&mut a, 9, &reach(Ready), &reach(Ready)).unwrap();
        assert!(a.view.reach_of(A).unwrap().gives_way);
        change(&mut a);
        let said = a.see(Observation::SwitchoverPrepared);
        said.iter().any(|decision| matches!(decision, Decision::SwitchoverConfirmed(_)))
    };
    assert!(is_confirmed(|_| {}));
    assert!(!is_confirmed(|a| link(a, Ready)));
    assert!(!is_confirmed(|a| hear(a, B, reach(InterfaceDown))));
    // The operator may have other reasons.
    let mut a = primary();
    link(&mut a, Ready);
    ask(&mut a, Some(B));
    assert!(matches!(a.see(Observation::SwitchoverPrepared)[..], [Decision::SwitchoverConfirmed(_)]));
}

#[test]
fn the_delay_between_failed_attempts_doubles() {
    let (mut a, ready) = (unreachable_primary(), reach(Ready));
    for seconds in [5, 10, 20, 40] {
        assert_eq!(run(&mut a, 60, &ready, &ready), Some((seconds, B)));
        a.see(Observation::SwitchoverFailed(SwitchoverFailure::GoesOn { why: String::new() }));
    }
}

#[test]
fn a_member_is_hard_to_reach_if_its_own_heartbeat_says_so() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let misses_b = Reach { missed: vec![B], ..Reach::default() };
    hear(&mut b, A, misses_b.clone());
    hear(&mut b, C, Reach::default());
    b.flushed();
    assert!(!b.view.is_hard_to_reach(B), "the primary's report does not count");
    hear(&mut b, C, misses_b);
    assert!(!b.view.is_hard_to_reach(B), "the other members do not know it yet");
    b.flushed();
    assert!(b.view.is_hard_to_reach(B));

    b.see(Observation::ReachChecked(ReachCheck::Missed(vec![C])));
    assert_eq!(b.view.reach_of(B).unwrap().missed, [C]);
    for (access, is_hard) in [(Unknown, false), (InterfaceDown, true), (Unanswered, true), (Ready, false)] {
        hear(&mut b, C, reach(access));
        assert_eq!(b.view.is_hard_to_reach(C), is_hard, "{access:?}");
    }
}

#[test]
fn a_standby_is_ready_once_it_has_the_address_and_its_interface_has_stayed_up() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    hear(&mut b, A, reach(Ready));
    b.flushed();
    assert!(b.view.is_hard_to_reach(B), "it lacks the primary's virtual address");
    link(&mut b, Ready);
    assert!(!b.view.is_hard_to_reach(B));
    link(&mut b, InterfaceDown);
    link(&mut b, Ready);
    assert!(b.view.is_hard_to_reach(B));
    b.now = b.now.plus_nanos(5 * SECOND);
    b.flushed();
    assert!(!b.view.is_hard_to_reach(B));
}
