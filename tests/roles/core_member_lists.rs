//! What a member makes of a list that others agreed on, or are to agree on (M6): who votes, who is to come, who has left.

use crate::member_support;

use crate::core_membership::{D, newcomer, requested_list, swapped};
use member_support::{A, B, C, Member, announcement, answer, leads, lineage, roster};
use pgfo_core::{Effect, effects};
use pgfo_events::{
    Actor, Decision, Event, ListedMember, ListedRoster, LogFound, MemberId, Message, Observation, Record,
    Roster,
};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use std::sync::Arc;

/// `B`, a standby of `A`.
fn below_a() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b
}

/// That list, under a roster's number; whose votes counted before.
fn listed(
    of: &Member,
    number: u32,
    voters_before: &[MemberId],
    change: impl FnOnce(&mut Vec<ListedMember>),
) -> Arc<ListedRoster> {
    let mut list = requested_list(of, change);
    list.voters_before = voters_before.to_vec();
    list.edition = list.edition.max(of.view.membership.roster.number + 1);
    let mut roster = Roster { number, ..of.view.membership.roster.clone() };
    roster.incarnations.resize(list.members.len(), None);
    roster.vote_floor.resize(list.members.len(), pgfo_events::Term(0));
    Arc::new(ListedRoster { roster, list })
}

fn accepts(b: &mut Member, from: MemberId, listed: &Arc<ListedRoster>) -> bool {
    let said = b.hear(from, Message::MembersProposed(Arc::clone(listed)));
    said.iter().any(|d| matches!(d, Decision::MembersAccepted { to, .. } if *to == from))
}

fn as_it_is(_: &mut Vec<ListedMember>) {}

/// `D` votes in the place of `B`, who still counts.
fn between_two_lists() -> Member {
    let mut b = below_a();
    let first = listed(&b, 2, &[A, B, C], swapped);
    b.hear(A, Message::MembersCommitted(first));
    assert_eq!(b.view.membership.roster.number, 2);
    b
}

/// It would count for a majority that can still elect somebody by the members that it knows.
#[test]
fn who_missed_a_change_agrees_to_none_after_it() {
    let b_is_back = |members: &mut Vec<ListedMember>| members[usize::from(B.0)].votes = true;
    let accepted = |mut b: Member, before: &[MemberId], missed: u32, change: fn(&mut Vec<ListedMember>)| {
        let mut next = Arc::unwrap_or_clone(listed(&b, 9, before, change));
        next.list.edition += missed;
        accepts(&mut b, A, &Arc::new(next))
    };
    assert!(accepted(below_a(), &[A, B, C], 0, swapped));
    assert!(!accepted(below_a(), &[A, B, C], 1, swapped));
    assert!(!accepted(below_a(), &[], 1, as_it_is), "what settles a change that it never heard of");
    assert!(accepted(between_two_lists(), &[], 0, as_it_is));
    assert!(!accepted(between_two_lists(), &[], 1, as_it_is));
    assert!(!accepted(between_two_lists(), &[], 1, b_is_back), "another change, of another primary");
}

#[test]
fn a_list_is_accepted_unless_something_speaks_against_it() {
    let accepted = |number: u32, from: MemberId, happens: fn(&mut Member)| {
        let mut b = below_a();
        happens(&mut b);
        let voters: Vec<MemberId> = [A, B, C].into_iter().filter(|m| b.view.votes(*m)).collect();
        let next = listed(&b, number, &voters, swapped);
        accepts(&mut b, from, &next)
    };
    let nothing = |_: &mut Member| {};
    assert!(accepted(2, A, nothing));
    assert!(!accepted(2, C, nothing), "it does not lead");
    assert!(!accepted(1, A, nothing), "it comes late");
    assert!(!accepted(2, A, |b| drop(b.see(Observation::LogStalled { why: "full".to_owned() }))));
    assert!(!accepted(2, A, |b| b.start(LogFound::TailLost { head: Seq(9_000) })));
    assert!(!accepted(2, A, |b| drop(b.reload(|s| s.members[usize::from(B.0)].votes = false))));
}

/// M1: one content a number, and a member that accepted it says so again.
#[test]
fn an_acceptance_of_a_list_is_of_that_one() {
    let mut b = below_a();
    let first = listed(&b, 2, &[], |members| members[usize::from(C.0)].priority = Some(7));
    let other = listed(&b, 2, &[], |members| members[usize::from(C.0)].priority = Some(8));
    assert!(accepts(&mut b, A, &first) && accepts(&mut b, A, &first));
    assert!(!accepts(&mut b, A, &other));
    // What came of it is not known to the next primary, which knows of no list.
    let plain = roster(3);
    let accepts_plain = |b: &mut Member, r: &Roster| {
        let said = b.hear(A, Message::RosterProposed(r.clone()));
        said.iter().any(|d| matches!(d, Decision::RosterAccepted { .. }))
    };
    assert!(!accepts_plain(&mut b, &first.roster), "the same number, without the list");
    assert!(accepts_plain(&mut b, &plain) && accepts_plain(&mut b, &plain));
}

#[test]
fn only_a_later_list_is_adopted() {
    let mut b = below_a();
    let prefers =
        |priority| move |members: &mut Vec<ListedMember>| members[usize::from(C.0)].priority = Some(priority);
    let (third, second) = (listed(&b, 3, &[], prefers(7)), listed(&b, 2, &[], prefers(8)));
    let same_number = listed(&b, 3, &[], prefers(9));
    assert_eq!(b.hear(A, Message::MembersCommitted(Arc::clone(&third))).len(), 1);
    assert_eq!(b.hear(C, Message::MembersCommitted(second)), []);
    assert_eq!(b.hear(C, Message::MembersCommitted(same_number)), []);
    assert_eq!(b.hear(C, Message::RosterCommitted(roster(3))), []);
    assert_eq!(b.view.membership.listed, Some(third));
}

/// Its primary died before a quorum had it: the others went on with the members that the configurations name.
#[test]
fn a_change_that_was_lost_is_taken_back() {
    let mut b = between_two_lists();
    assert_eq!(b.view.settings.members.len(), 4);
    b.hear(C, Message::RosterCommitted(roster(3)));
    assert_eq!((b.view.settings.members.len(), &b.view.membership.listed), (3, &None));
    assert!(b.view.votes(B) && !b.view.votes(D));
}

/// A configuration names the members that there were at first.
#[test]
fn what_is_in_force_counts_whatever_a_configuration_says() {
    let mut b = between_two_lists();
    let voters = |b: &Member| [A, B, C, D].map(|m| b.view.settings.votes(m));
    let expected = [true, false, true, true];
    assert_eq!(voters(&b), expected);
    b.reload(|s| s.automatic = false);
    assert_eq!((voters(&b), b.view.settings.automatic), (expected, false));
    b.start(LogFound::Intact);
    assert_eq!(voters(&b), expected);
}

#[test]
fn a_quorum_is_a_majority_of_both_lists() {
    let b = between_two_lists();
    let quorum = |members: &[MemberId]| b.view.is_quorum(|m| members.contains(&m));
    assert!(quorum(&[A, C]) && quorum(&[B, C, D]));
    assert!(!quorum(&[A, B]), "of those before");
    assert!(!quorum(&[A, D]), "of those after");
    let mut b = below_a();
    b.hear(A, Message::MembersCommitted(listed(&b, 2, &[A, B], as_it_is)));
    assert!(b.view.is_quorum(|m| [A, B].contains(&m)));
    assert!(!b.view.is_quorum(|m| [A, C].contains(&m)), "half of those before");
}

/// `pgfo status` waits for nobody who is gone, and does not miss who is yet to come.
#[test]
fn who_has_left_and_who_is_to_come_is_known() {
    let mut b = below_a();
    let gone = listed(&b, 2, &[A, B, C], |members| {
        members[usize::from(C.0)].removed = true;
        members.extend([newcomer(4), ListedMember { removed: true, ..newcomer(5) }]);
    });
    let of = |b: &Member, is: fn(&pgfo_core::MemberView, MemberId) -> bool| -> Vec<MemberId> {
        (0..5).map(MemberId).filter(|m| is(&b.view, *m)).collect()
    };
    let (left, awaited) = (pgfo_core::MemberView::has_left, pgfo_core::MemberView::is_awaited);
    assert_eq!((of(&b, left), of(&b, awaited)), (vec![], vec![]));
    b.hear(A, Message::MembersCommitted(gone));
    assert_eq!((of(&b, left), of(&b, awaited)), (vec![C, MemberId(4)], vec![D]));
    b.hear_heartbeat(D, Some(announcement(1, A, lineage(1, 1))), 2);
    assert!(b.view.heartbeat(D).is_some(), "it is heard as soon as it has come");
}

/// Whoever was away hears of the list with the next heartbeat.
#[test]
fn a_member_that_missed_a_list_is_notified_of_it() {
    let mut b = between_two_lists();
    let said = b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    let reported = said.into_iter().find(|d| matches!(d, Decision::MembersShared { to: C, .. }));
    let reported = reported.expect("its roster is older");
    let record = |event| Record {
        seq: Seq(1),
        boot: BootNanos(1),
        wall: WallNanos(0),
        actor: Actor::Witness.number(),
        cause: None,
        event,
    };
    let mut out = Vec::new();
    effects(&record(Event::Decided(reported)), &member_support::settings(B), 1, &mut out);
    let listed = b.view.membership.listed.clone().expect("it has a list");
    assert_eq!(out, [Effect::Send { to: C, message: Message::MembersCommitted(listed) }]);
}

/// Whoever else is asked passes it on.
#[test]
fn only_the_primary_acts_on_a_request() {
    let mut b = below_a();
    b.probe_own(answer(true, 5));
    let list = Arc::new(requested_list(&b, swapped));
    let asked = pgfo_events::OperatorRequest::ChangeMembers(Arc::clone(&list));
    let said = b.see(Observation::OperatorRequested(asked));
    assert!(matches!(&said[..], [Decision::RequestForwarded(request)] if request.target == A), "{said:?}");
    let mut a = leads();
    let list = Arc::new(requested_list(&a, |members| members[usize::from(C.0)].priority = Some(7)));
    assert!(!a.is_asked(B, pgfo_events::OperatorRequest::ChangeMembers(list)).is_empty());
}

/// A roster without a list is asked for by a primary that has not heard of other members yet.
#[test]
fn who_has_a_list_accepts_no_roster_without_one() {
    let accepts = |mut b: Member| {
        let next = Roster { number: 9, ..b.view.membership.roster.clone() };
        b.hear(A, Message::RosterProposed(next)).iter().any(|d| matches!(d, Decision::RosterAccepted { .. }))
    };
    let mut with_a_list = below_a();
    let list = listed(&with_a_list, 2, &[], as_it_is);
    with_a_list.hear(A, Message::MembersCommitted(list));
    assert_eq!((accepts(below_a()), accepts(with_a_list)), (true, false));
}
