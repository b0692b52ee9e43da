//! Membership changes that are accepted and not committed (M9), and lists that are newer than the log (M6).

use crate::core_membership::{proposed, requested_list};
use crate::member_support::{A, B, C, Member, announcement, leads, lineage, roster, vote_ask};
use pgfo_core::Nanos;
use pgfo_events::{
    Decision, Heartbeat, ListedRoster, MemberList, Message, Observation, OperatorRequest, Refusal, Term,
};
use std::sync::Arc;

fn asks(a: &mut Member, list: MemberList) -> Option<Arc<ListedRoster>> {
    proposed(&a.see(Observation::OperatorRequested(OperatorRequest::ChangeMembers(Arc::new(list)))))
}

fn withdraws(a: &mut Member) -> Option<Arc<ListedRoster>> {
    let request = MemberList { edition: MemberList::WITHDRAWAL, ..requested_list(a, |_| {}) };
    asks(a, request)
}

fn proposes_removal_of_c() -> (Member, Arc<ListedRoster>) {
    let mut a = leads();
    let list = requested_list(&a, |members| members[usize::from(C.0)].removed = true);
    let removal = asks(&mut a, list).expect("it is proposed");
    (a, removal)
}

fn commits(a: &mut Member, listed: &Arc<ListedRoster>) -> bool {
    let said = a.hear(B, Message::MembersAgreed { listed: Arc::clone(listed), voted: Term(1) });
    said.iter().any(|d| matches!(d, Decision::MembersCommitted(_)))
}

#[test]
fn a_withdrawn_change_is_not_committed_by_a_late_acceptance() {
    let (mut a, removal) = proposes_removal_of_c();
    assert!(a.view.is_being_removed(C));
    let unchanged = withdraws(&mut a).expect("the members in force are proposed");
    assert!(!a.view.is_being_removed(C));
    assert_eq!(withdraws(&mut a), None, "a repeated request does not restart the proposal");
    assert!(!commits(&mut a, &removal) && commits(&mut a, &unchanged));
    assert!(!a.view.has_left(C) && a.view.votes(C));
}

#[test]
fn a_committed_change_is_not_withdrawn() {
    let (mut a, removal) = proposes_removal_of_c();
    assert!(commits(&mut a, &removal));
    assert_eq!(withdraws(&mut a), None);
}

#[test]
fn a_voter_refuses_a_member_whose_removal_it_has_accepted_until_that_is_withdrawn() {
    let is_refused = |withdrawn: bool| {
        let (mut a, removal) = proposes_removal_of_c();
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.hear(A, Message::MembersProposed(removal));
        if withdrawn {
            b.hear(A, Message::MembersProposed(withdraws(&mut a).expect("it is proposed")));
        }
        b.a_confirms_down();
        let said = b.hear(C, vote_ask(C, 2));
        said.iter().any(|d| matches!(d, Decision::VoteRefused { why: Refusal::CandidateBeingRemoved, .. }))
    };
    assert!(is_refused(false) && !is_refused(true));
}

#[test]
fn only_a_lease_holder_replaces_a_newer_list_in_the_file() {
    let is_replaced = |lease_left: Option<Nanos>| {
        let mut b = Member::new(B, false);
        let kept = MemberList { edition: 2, ..requested_list(&b, |_| {}) };
        b.see(Observation::MembersKept(Arc::new(kept)));
        b.hear_heartbeat(A, Some(announcement(1, A, lineage(1, 1))), 1);
        let heard = b.view.heartbeat(A).cloned().expect("it is heard");
        b.hear(A, Message::Heartbeat(Arc::new(Heartbeat { lease_left, ..heard })));
        b.hear(A, Message::RosterCommitted(roster(1)));
        b.view.membership.listed.is_none()
    };
    assert!(!is_replaced(None) && is_replaced(Some(Nanos(1))));
}

/// M1: the successor of a primary that repeated its proposal many times does not need as many repetitions.
#[test]
fn a_proposal_skips_the_numbers_that_a_voter_has_accepted() {
    let (mut a, removal) = proposes_removal_of_c();
    let mut earlier = (*removal).clone();
    earlier.roster.number = 40;
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(A, Message::MembersProposed(Arc::new(earlier)));
    let said = b.hear(A, Message::MembersProposed(removal));
    assert_eq!(said, [Decision::RosterNumberTaken { to: A, number: 40 }]);

    a.hear(B, Message::RosterNumberTaken(40));
    let repeated: Vec<_> = (0..3).filter_map(|_| proposed(&a.flushed())).collect();
    assert_eq!(repeated.iter().map(|listed| listed.roster.number).max(), Some(41));
}
