//! When a standby is pointed at its configured upstream, or back at the primary (M11).

use crate::member_support::{A, B, C, Member, SECOND, announcement, answer, lineage};
use pgfo_events::{
    Answer, Decision, HistoryCheck, MemberId, Observation, PauseId, ProbeReport, RepointOutcome,
    StandbySettings, Term, Unelectable,
};
use std::sync::Arc;

const CASCADE: [Option<MemberId>; 3] = [None, None, Some(B)];

/// Returns `C`, which streams from `sender`.
fn standby(upstreams: [Option<MemberId>; 3], sender: MemberId) -> Member {
    let mut c = Member::new(C, false);
    let settings = StandbySettings { rejoin: None, upstreams: upstreams.to_vec() };
    c.see(Observation::StandbyConfigured(Arc::new(settings)));
    c.led_by_a();
    c.see(Observation::ReceiverSeen { from: Some(sender) });
    c.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 5) });
    c
}

/// Returns the next order within 100 seconds: after how many seconds it comes, and its upstream.
fn next_order(c: &mut Member, b_streams: bool) -> Option<(u64, MemberId)> {
    (1..=100).find_map(|seconds| {
        c.now = c.now.plus_nanos(SECOND);
        for peer in [A, B] {
            c.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
        }
        c.hear_of_postgres(B, |p| p.streaming = b_streams);
        c.probe(A, ProbeReport::Answered(answer(false, 1)));
        c.flushed().into_iter().find_map(|decision| match decision {
            Decision::RepointOrdered { term: Term(1), upstream } => Some((seconds, upstream)),
            _ => None,
        })
    })
}

#[test]
fn a_standby_streams_from_its_upstream_only_while_that_one_streams() {
    assert_eq!(next_order(&mut standby(CASCADE, A), true), Some((3, B)));
    assert_eq!(next_order(&mut standby(CASCADE, B), true), None);
    assert_eq!(next_order(&mut standby(CASCADE, B), false), Some((3, A)));
    assert_eq!(next_order(&mut standby(CASCADE, A), false), None);
}

/// Q7: a cascading standby confirms nothing to the primary.
#[test]
fn a_synchronous_standby_stays_with_the_primary() {
    let mut c = standby(CASCADE, A);
    c.learns(crate::member_support::quorum::healthy());
    assert_eq!(next_order(&mut c, true), None);
}

/// Q1: a standby that missed a switchover still streams from the former primary.
#[test]
fn with_quorum_commit_only_a_configured_cascade_remains() {
    for (sender, expected) in [(B, Some((3, A))), (A, None)] {
        let mut c = standby([None; 3], sender);
        c.learns(crate::member_support::quorum::healthy());
        assert_eq!(next_order(&mut c, true), expected);
    }
}

#[test]
fn a_standby_without_a_configured_upstream_is_left_alone() {
    assert_eq!(next_order(&mut standby([None; 3], B), false), None);
}

#[test]
fn an_upstream_in_a_cycle_or_with_diverged_data_is_replaced_by_the_primary() {
    assert_eq!(next_order(&mut standby([None, Some(C), Some(B)], B), true), Some((3, A)));
    let mut c = standby(CASCADE, B);
    c.electable = Err(Unelectable::Diverged);
    assert_eq!(next_order(&mut c, true), Some((3, A)));
}

#[test]
fn a_frozen_paused_or_diverged_standby_is_not_repointed() {
    let obstacles: [fn(&mut Member); 3] = [
        |c| c.decides_again(Decision::FreezePromised { term: Term(2), candidate: B, nonce: 1 }),
        |c| c.decides_again(Decision::PauseAgreed(PauseId { term: Term(1), primary: A, number: 1 })),
        |c| drop(c.see(Observation::HistoryChecked(HistoryCheck::Foreign { why: String::new() }))),
    ];
    for obstacle in obstacles {
        let mut c = standby(CASCADE, A);
        obstacle(&mut c);
        assert_eq!(next_order(&mut c, true), None);
    }
}

#[test]
fn an_order_is_repeated_according_to_its_outcome() {
    let mut c = standby(CASCADE, A);
    c.reload(|settings| settings.follow_timeout.0 = 10 * SECOND);
    assert_eq!(next_order(&mut c, true), Some((3, B)));
    assert_eq!(next_order(&mut c, true), Some((20, B)), "no outcome was reported");
    for (outcome, wait) in [(RepointOutcome::Skipped, 2), (RepointOutcome::Unchanged, 60)] {
        c.see(Observation::RepointCompleted { upstream: B, outcome });
        assert_eq!(next_order(&mut c, true), Some((wait, B)));
    }
}
