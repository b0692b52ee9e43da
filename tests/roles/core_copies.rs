//! Copies of a member: another boot of the lease holder (I6), a refused clone (I5), and a restored snapshot (M7).

use crate::core_operators_pause::paused;
use crate::member_support::{A, B, C, Member, SECOND, announcement, answer, ask, lineage, process, vote_ask};
use pgfo_events::{
    BootId, Decision, LeaseAsk, LogFound, Message, Observation, ProcessIdentity, Refusal, Term, Verdict,
};
use pgfo_replay::Seq;

/// Returns `B` after it has granted `A` the lease and a new process of `A` has connected with `boot_id`.
fn granted_and_reconnected(boot_id: BootId) -> (Member, ProcessIdentity) {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(A, Message::RenewalRequested(ask(A, 1, 1, 1)));
    assert!(b.view.valid_promise().is_some());
    let process = ProcessIdentity { boot_id, nonce: 99, ..process(A) };
    b.see(Observation::PeerConnected { member: A, process });
    (b, process)
}

#[test]
fn only_the_boot_that_holds_the_promise_ends_it() {
    for (boot_id, counts) in [(process(A).boot_id, true), (BootId(77), false)] {
        let (mut b, _) = granted_and_reconnected(boot_id);
        b.a_confirms_down();
        assert_eq!(b.view.primary_status.verdict == Verdict::ConfirmedDown, counts);
        b.hear(A, Message::LeaseReleased { term: Term(1), last_number: 9 });
        assert_eq!((b.view.valid_promise().is_none(), b.view.voting.released == Term(1)), (counts, counts));
    }
}

#[test]
fn another_boot_gets_neither_lease_nor_vote_until_the_promise_has_expired() {
    let (mut b, process) = granted_and_reconnected(BootId(77));
    let renewal = Message::RenewalRequested(LeaseAsk { process, ..ask(A, 1, 2, 1) });
    let said = b.hear(A, renewal.clone());
    assert!(
        matches!(said[..], [Decision::LeaseRefused { why: Refusal::PromiseValid { .. }, .. }]),
        "{said:?}"
    );
    let said = b.hear(A, vote_ask(A, 2));
    assert!(
        matches!(said[..], [Decision::VoteRefused { why: Refusal::PromiseValid { .. }, .. }]),
        "{said:?}"
    );
    b.now = b.now.plus_nanos(5 * SECOND);
    let said = b.hear(A, renewal);
    assert!(matches!(said[..], [Decision::LeaseGranted { first: true, .. }]), "{said:?}");
}

#[test]
fn a_paused_primary_starts_writable_only_after_a_quorum_was_heard() {
    let (mut a, _) = paused();
    a.start(LogFound::Intact);
    assert!(!a.view.pause_allows_start() && a.view.start_awaits_peers());
    a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
    assert!(a.view.pause_allows_start() && a.view.start_awaits_peers(), "C may know more");
    a.now = a.now.plus_nanos(10 * SECOND);
    a.flushed();
    assert!(a.view.pause_allows_start() && !a.view.start_awaits_peers());
}

#[test]
fn a_pause_protects_neither_a_rolled_back_primary_nor_a_clone() {
    let rolled_back: fn(&mut Member) = |a| a.start(LogFound::TailLost { head: Seq(1_000) });
    let refused: fn(&mut Member) = |a| {
        a.see(Observation::RefusedAsDuplicate { original: "db1:7654".to_owned() });
    };
    for becomes_copy in [rolled_back, refused] {
        let (mut a, _) = paused();
        becomes_copy(&mut a);
        a.now = a.now.plus_nanos(10 * SECOND);
        let said = a.flushed();
        assert!(!said.iter().any(|d| matches!(d, Decision::PauseEnded(_))), "it may still write: {said:?}");
        assert!(!a.view.pause_allows_start());
        let said = a.probe_own(answer(false, 5));
        assert!(said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. })), "{said:?}");
    }
}

#[test]
fn a_rollback_is_detected_after_the_log_has_grown_past_its_former_end() {
    // The peer remembers the log's position at its start, which is the only one that the heartbeats carry, or a later one.
    for (remembered, is_rollback) in [(0, false), (2, true), (5, true)] {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.start_alone(LogFound::Intact);
        let mut positions = vec![b.view.flushed];
        for _ in 0..5 {
            let is_held = |decision: &Decision| matches!(decision, Decision::HeartbeatSent(sent) if sent.flushed.seq == positions[0]);
            assert!(b.flushed().iter().any(is_held));
            positions.push(b.view.flushed);
        }
        b.start_alone(LogFound::Intact);
        b.heard = positions[remembered];
        let said = b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        assert_eq!(
            said.iter().any(|d| matches!(d, Decision::RollbackDetected { .. })),
            is_rollback,
            "{remembered}"
        );
    }
}

/// A host that is restored with its memory has written since, perhaps at positions that its standbys have filled differently.
#[test]
fn a_primary_that_is_writable_when_its_rollback_is_detected_has_diverged() {
    for writable in [false, true] {
        let (mut a, _) = paused();
        if !writable {
            a.see(Observation::PostmasterGone { sealed: false });
        }
        a.heard = Seq(100_000);
        a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
        assert_eq!((a.view.is_copy(), a.view.diverged()), (true, writable));
    }
}

/// A snapshot that was taken just before the host stopped lacks fewer records than a daemon writes at its start.
#[test]
fn a_rollback_is_detected_after_the_log_has_passed_the_position_with_its_first_flush() {
    for (after_start, is_rollback) in [(0, false), (1, true)] {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.start_alone(LogFound::Intact);
        b.heard = Seq(b.view.flushed.0 + after_start);
        b.see(Observation::PostmasterGone { sealed: false });
        b.flushed();
        assert!(b.heard < b.view.flushed);
        let said = b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        assert_eq!(said.iter().any(|d| matches!(d, Decision::RollbackDetected { .. })), is_rollback);
    }
}

#[test]
fn a_rollback_is_detected_by_a_peer_that_connects_after_a_further_isolation() {
    let announced = Some(announcement(1, A, lineage(1, 1)));
    for is_rollback in [false, true] {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.start_alone(LogFound::Intact);
        let in_isolation = [(); 3].map(|()| {
            b.flushed();
            b.view.flushed
        });
        b.see(Observation::PeerConnected { member: A, process: process(A) });
        b.hear_heartbeat(A, announced, 1);
        b.flushed();
        let sent = b.view.flushed;
        b.flushed();
        b.start_alone(LogFound::Intact);
        b.heard = if is_rollback { in_isolation[1] } else { sent };
        let said = b.hear_heartbeat(C, announced, 1);
        assert_eq!(said.iter().any(|d| matches!(d, Decision::RollbackDetected { .. })), is_rollback);
    }
}

#[test]
fn a_rollback_is_detected_after_the_isolated_daemon_was_restarted() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.start_alone(LogFound::Intact);
    let positions = [(); 5].map(|()| {
        b.flushed();
        b.view.flushed
    });
    b.start_alone(LogFound::Intact);
    b.heard = positions[1];
    let said = b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    assert!(said.iter().any(|d| matches!(d, Decision::RollbackDetected { .. })), "{said:?}");
}

#[test]
fn a_grant_ends_the_suspicion_of_being_a_clone() {
    let mut a = crate::member_support::leads();
    a.see(Observation::RefusedAsDuplicate { original: "db1:7654".to_owned() });
    assert!(a.view.is_copy());
    a.renew();
    assert!(!a.view.is_copy());
}
