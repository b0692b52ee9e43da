//! What no decision may be is refused whatever the roles conclude, before anything is stored or done.

use member_support::{A, B, C, announcement, ask, lineage, roster};
use pgfo_core::{BootNanos, Lease, MemberView, Vote, assert_allowed};
use pgfo_events::{CandidacyKind, Decision, Fencing, ListedRoster, MemberId, PauseId, Term, Verdict};
use std::sync::Arc;

use crate::member_support;

fn broken_by(view: &MemberView, decision: &Decision) -> Option<&'static str> {
    assert_allowed(view, decision).err().map(|why| why.invariant)
}

fn vote(candidate: pgfo_events::MemberId, term: u64) -> Decision {
    Decision::VoteGranted {
        candidate,
        ask: Box::new(ask(candidate, term, 1, 1)),
        position: None,
        own: None,
        verdict: Verdict::ConfirmedDown,
        loss_bytes: 0,
        until: BootNanos(0),
    }
}

fn won(voters: &[pgfo_events::MemberId]) -> Decision {
    won_until(voters, 10)
}

fn won_until(voters: &[pgfo_events::MemberId], until: u64) -> Decision {
    let (term, kind, until) = (Term(3), CandidacyKind::Failover, BootNanos(until));
    Decision::ElectionWon { term, voters: voters.to_vec(), until, kind, loss_bytes_max: None }
}

#[test]
fn a_vote_is_cast_once_a_term_and_never_in_an_older_one() {
    let mut view = MemberView::new(member_support::settings(C));
    assert_eq!(broken_by(&view, &vote(A, 3)), None);
    view.voting.voted = Some(Vote { candidate: A, ask: ask(A, 3, 1, 1) });
    assert_eq!(broken_by(&view, &vote(A, 3)), None, "the same vote, repeated");
    assert_eq!(broken_by(&view, &vote(B, 3)), Some("S4"));
    assert_eq!(broken_by(&view, &vote(B, 2)), Some("S3"));
    assert_eq!(broken_by(&view, &vote(B, 4)), None);
    view.membership.forgetful = true;
    assert_eq!(broken_by(&view, &vote(B, 4)), Some("S8"));
    assert_eq!(broken_by(&view, &vote(A, 3)), None, "nobody is bound anew");
}

#[test]
fn an_election_needs_a_quorum_of_different_voters_and_no_pause() {
    let mut view = MemberView::new(member_support::settings(B));
    assert_eq!(broken_by(&view, &won(&[B])), Some("S7"));
    assert_eq!(broken_by(&view, &won(&[B, B])), Some("S7"));
    assert_eq!(broken_by(&view, &won(&[B, C])), None);
    view.pauses.paused = Some(PauseId { term: Term(2), number: 1, primary: A });
    assert_eq!(broken_by(&view, &won(&[B, C])), Some("S9"));
}

#[test]
fn who_has_no_vote_is_not_counted_among_the_voters() {
    let mut settings = member_support::settings_among(4, B);
    settings.members[3].votes = false;
    let view = MemberView::new(settings);
    assert_eq!(broken_by(&view, &won(&[B, MemberId(3)])), Some("S7"));
    assert_eq!(broken_by(&view, &won(&[B, C])), None);
}

/// M6: those who voted before could else elect another.
#[test]
fn while_voters_change_an_election_needs_a_majority_of_both_lists() {
    let mut view = MemberView::new(member_support::settings(B));
    let mut list = view.list_request(Vec::new(), [0; 32]);
    list.voters_before = vec![A, B];
    view.membership.listed = Some(Arc::new(ListedRoster { roster: roster(2), list }));
    assert_eq!(broken_by(&view, &won(&[B, C])), Some("S7"), "half of those before");
    assert_eq!(broken_by(&view, &won(&[A, B])), None);
}

#[test]
fn what_is_won_or_released_is_a_lease() {
    let mut view = MemberView::new(member_support::settings(B));
    view.now = BootNanos(10);
    assert_eq!(broken_by(&view, &won_until(&[B, C], 10)), Some("E8"));
    assert_eq!(broken_by(&view, &won_until(&[B, C], 11)), None);
    let mut without_leases = view.clone();
    without_leases.settings.fencing = Fencing::Off;
    assert_eq!(broken_by(&without_leases, &won_until(&[B, C], 10)), None);
    let released = |term| Decision::LeaseReleased { term: Term(term), last_number: 1 };
    assert_eq!(broken_by(&view, &released(0)), Some("L8"));
    assert_eq!(broken_by(&view, &released(1)), None);
}

#[test]
fn a_member_that_won_knows_of_a_primary_before_it_is_announced() {
    let mut view = MemberView::new(member_support::settings(B));
    assert!(view.knows_no_primary());
    view.leadership.tenure = Some(Term(1));
    assert!(!view.knows_no_primary(), "PostgreSQL must not start unsealed meanwhile (L9)");
}

#[test]
fn a_promotion_needs_its_lease_and_an_announcement_its_term() {
    let mut view = MemberView::new(member_support::settings(B));
    let promoted = Decision::PromotionOrderedOf { term: Term(3), postmaster_started: 1 };
    assert_eq!(broken_by(&view, &promoted), Some("E11"));
    view.now = BootNanos(10);
    view.leadership.tenure = Some(Term(3));
    view.leadership.lease = Some(Lease { term: Term(3), until: BootNanos(10) });
    assert_eq!(broken_by(&view, &promoted), Some("E11"), "it has run out");
    view.leadership.lease = Some(Lease { term: Term(3), until: BootNanos(11) });
    assert_eq!(broken_by(&view, &promoted), None);
    let another = Decision::PromotionOrderedOf { term: Term(2), postmaster_started: 1 };
    assert_eq!(broken_by(&view, &another), Some("E11"), "the lease is another term's");
    let announced = |primary| announcement(3, primary, lineage(3, 2));
    view.winners.history.push(announced(C));
    assert_eq!(broken_by(&view, &Decision::PrimaryAnnounced(announced(B))), Some("S1"));
}
