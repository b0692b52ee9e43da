//! What the lease holder makes of the wish that others be members, or vote (M6): one change at a time, and none that could cost it
//! its lease.

use crate::member_support;

use member_support::{A, B, C, Member, SECOND, announcement, answer, leads, lineage, pause_request, process};
use pgfo_core::Nanos;
use pgfo_events::{
    Decision, Fencing, GuardReport, Heartbeat, Incarnation, LeaseAsk, ListedMember, ListedRoster, LogFound,
    MemberId, MemberList, Message, Observation, OperatorRequest, Refusal, Roster, Term,
};
use std::sync::Arc;

pub(crate) const D: MemberId = MemberId(3);

/// A member that votes, has a PostgreSQL, and is new.
pub(crate) fn newcomer(number: u8) -> ListedMember {
    ListedMember {
        name: format!("node{number}"),
        address: format!("node{number}:7000"),
        conninfo: Some(format!("host=node{number}")),
        location: String::new(),
        votes: true,
        priority: None,
        upstream: None,
        removed: false,
    }
}

/// The wish that the members were so, made of what that one knows.
pub(crate) fn requested_list(of: &Member, change: impl FnOnce(&mut Vec<ListedMember>)) -> MemberList {
    let configured = || {
        let named = (1..).zip(&of.view.settings.members);
        named.map(|(n, m)| ListedMember { votes: m.votes, ..newcomer(n) }).collect()
    };
    let mut members =
        of.view.membership.listed.as_ref().map_or_else(configured, |listed| listed.list.members.clone());
    change(&mut members);
    of.view.list_request(members, [7; 32])
}

/// `D` takes the vote of `B`.
pub(crate) fn swapped(members: &mut Vec<ListedMember>) {
    members[usize::from(B.0)].votes = false;
    if members.len() > usize::from(D.0) {
        members[usize::from(D.0)].votes = true;
    } else {
        members.push(newcomer(4));
    }
}

/// `A` leads beside so many that have joined, have no vote yet, and are not heard now.
fn leads_beside(newcomers: u8) -> Member {
    let mut a = leads();
    let list = requested_list(&a, |members| {
        members.extend((0..newcomers).map(|n| ListedMember { votes: false, ..newcomer(4 + n) }));
    });
    let mut roster = Roster { number: 2, ..a.view.membership.roster.clone() };
    roster.incarnations.extend((0..newcomers).map(|n| Some(process(MemberId(3 + n)).incarnation)));
    roster.vote_floor.resize(list.members.len(), Term(0));
    a.hear(C, Message::MembersCommitted(Arc::new(ListedRoster { roster, list })));
    assert_eq!(a.view.membership.roster.number, 2);
    a
}

#[expect(clippy::ptr_arg, reason = "as every change of the list")]
fn prefers_c(members: &mut Vec<ListedMember>) {
    members[usize::from(C.0)].priority = Some(7);
}

pub(crate) fn proposed(said: &[Decision]) -> Option<Arc<ListedRoster>> {
    said.iter().find_map(|d| match d {
        Decision::MembersProposed(listed) => Some(Arc::clone(listed)),
        _ => None,
    })
}

/// What `A` proposes when the operator wishes for that list.
fn asks(a: &mut Member, list: &MemberList) -> Option<Arc<ListedRoster>> {
    let asked = OperatorRequest::ChangeMembers(Arc::new(list.clone()));
    proposed(&a.see(Observation::OperatorRequested(asked)))
}

/// Whether that list is in force once another has agreed.
fn agrees(a: &mut Member, from: MemberId, to: &Arc<ListedRoster>) -> bool {
    committed(&a.hear(from, Message::MembersAgreed { listed: Arc::clone(to), voted: Term(1) }))
}

fn committed(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::MembersCommitted(_)))
}

fn all_are_heard(a: &mut Member) {
    let number = a.view.membership.roster.number;
    for peer in [B, C] {
        a.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), number);
    }
}

/// `A` leads, `D` is to vote in the place of `B`, and a quorum knows: for now both vote.
fn between_two_lists() -> Member {
    let mut a = leads_beside(1);
    let list = requested_list(&a, swapped);
    let first = asks(&mut a, &list).expect("it is heard");
    assert!(agrees(&mut a, B, &first));
    a
}

fn renewal(said: &[Decision]) -> LeaseAsk {
    let asked = said.iter().find_map(|d| match d {
        Decision::RenewalRequested(ask) => Some(*ask),
        _ => None,
    });
    asked.unwrap_or_else(|| panic!("it does not lead on: {said:?}"))
}

/// The lease that stands may rest on the promises of those who are to go. The new voters could elect somebody beside it.
#[test]
fn a_member_that_voted_before_goes_once_the_lease_depends_on_the_others() {
    let mut a = leads_beside(1);
    let list = requested_list(&a, swapped);
    let first = asks(&mut a, &list).expect("it is heard");
    let logs = [A, B, C, D].map(|m| Some(process(m).incarnation)).to_vec();
    assert_eq!((first.roster.number, &first.roster.incarnations), (3, &logs));
    assert_eq!((first.roster.vote_floor.len(), first.list.edition), (4, 3));
    assert_eq!(first.list.voters_before, [A, B, C]);
    assert!(agrees(&mut a, B, &first));
    assert!(a.view.votes(B) && a.view.votes(D), "both lists count");

    let second = proposed(&a.flushed()).expect("it goes on by itself");
    assert_eq!((second.list.voters_before.len(), second.list.voters()), (0, vec![A, C, D]));
    assert!(!agrees(&mut a, C, &second), "what it holds was granted by B");
    let asked = renewal(&a.flushed());
    a.hear(C, Message::LeaseGranted(asked));
    assert!(committed(&a.flushed()));
    assert!(!a.view.votes(B) && a.view.votes(D));
    assert_eq!(proposed(&a.flushed()), None, "the change is over");
    let back = requested_list(&a, |members| members[usize::from(B.0)].votes = true);
    assert_eq!(asks(&mut a, &back).expect("it is heard").list.voters_before, [A, C, D]);
}

/// Neither of two is elected without the other. If both had to agree, one whose host is gone could never be replaced.
#[test]
fn of_two_voters_one_that_is_gone_is_not_waited_for() {
    let is_replaced = |voters: &[MemberId], is_heard: bool, log: Option<u64>| {
        let mut a = leads();
        a.reload(|s| {
            (0..).map(MemberId).zip(&mut s.members).for_each(|(id, m)| m.votes = voters.contains(&id));
        });
        all_are_heard(&mut a);
        if !is_heard {
            a.see(Observation::PeerDisconnected { member: B, refused: false });
        }
        if let Some(log) = log {
            let said = a.view.heartbeat(B).cloned().expect("it is heard");
            a.hear(B, Message::Heartbeat(Arc::new(Heartbeat { incarnation: Incarnation(log), ..said })));
        }
        let list = requested_list(&a, |members| members[usize::from(B.0)].removed = true);
        let asked = OperatorRequest::ChangeMembers(Arc::new(list));
        committed(&a.see(Observation::OperatorRequested(asked)))
    };
    assert!(is_replaced(&[A, B], false, None));
    assert!(!is_replaced(&[A, B], true, None), "it can agree");
    assert!(
        is_replaced(&[A, B], true, Some(77)),
        "it has lost its log, and can't agree before that is registered"
    );
    assert!(!is_replaced(&[A, B, C], false, None), "B and C may have elected somebody");
    assert!(!is_replaced(&[B, C], false, None), "they elect without it");
}

/// Either list could else elect somebody beside it.
#[test]
fn between_two_lists_a_lease_takes_grants_of_both() {
    let extends = |granting: &[MemberId]| {
        let mut a = between_two_lists();
        a.now = a.now.plus_nanos(SECOND);
        let asked = renewal(&a.flushed());
        let held = a.view.leadership.lease;
        granting.iter().for_each(|m| drop(a.hear(*m, Message::LeaseGranted(asked))));
        a.view.leadership.lease != held
    };
    assert!(!extends(&[B]), "it is to go");
    assert!(!extends(&[D]), "it has just come");
    assert!(extends(&[B, D]));
    assert!(extends(&[C]), "it is on both");
}

/// M3: what protects the primary within a pause is who holds it. The new voters may never have heard of it.
#[test]
fn who_voted_before_stays_until_a_pause_is_over() {
    let goes = |paused: bool| {
        let mut a = between_two_lists();
        if paused {
            let said = a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(3_600))));
            let pause = said.iter().find_map(|d| match d {
                Decision::PauseRequested(pause) => Some(*pause),
                _ => None,
            });
            let pause = pause.expect("it asks for a pause");
            a.hear(B, Message::PauseAgreed(pause));
            a.hear(C, Message::PauseAgreed(pause));
            let said = a.see(Observation::GuardReported(GuardReport::StoodDown));
            assert_eq!(said, [Decision::PauseBegun(pause)]);
            a.paused = Some(pause);
        }
        all_are_heard(&mut a);
        let said = a.flushed();
        a.hear(C, Message::LeaseGranted(renewal(&said)));
        agrees(&mut a, C, &proposed(&said).expect("it goes on by itself"))
    };
    assert!(goes(false) && !goes(true));
}

/// What it asks for would be heard when it leads no more, or knows nothing of it itself.
#[test]
fn who_can_not_register_anybody_asks_for_nothing() {
    let goes_on = |happens: fn(&mut Member)| {
        let mut a = between_two_lists();
        happens(&mut a);
        proposed(&a.flushed()).is_some()
    };
    assert!(goes_on(|_| {}));
    assert!(!goes_on(|a| a.now = a.now.plus_nanos(20 * SECOND)), "its lease is over");
    assert!(!goes_on(|a| drop(a.see(Observation::LogStalled { why: "full".to_owned() }))));
    assert!(!goes_on(|a| {
        a.heard = pgfo_replay::Seq(1 << 40);
        all_are_heard(a);
    }));
}

/// Where no lease is held, none rests on anybody.
#[test]
fn without_leases_who_voted_before_goes_at_once() {
    let goes = |fencing: Fencing| {
        let mut a = between_two_lists();
        a.reload(|s| s.fencing = fencing);
        let second = proposed(&a.flushed()).expect("it goes on by itself");
        agrees(&mut a, C, &second)
    };
    assert!(goes(Fencing::Off) && !goes(Fencing::Guard));
}

/// Whoever reads the list, changes it and asks for that has to have read what is in force.
#[test]
fn a_request_is_for_the_next_list() {
    let mut a = leads();
    let first = requested_list(&a, prefers_c);
    let later = MemberList { edition: first.edition + 1, ..first.clone() };
    assert_eq!(asks(&mut a, &later), None, "what it follows was lost");
    let step = asks(&mut a, &first).expect("the next one");
    assert_eq!(step.list.voters_before, [], "who votes is as before: one step is enough");
    assert!(agrees(&mut a, B, &step));
    assert_eq!(asks(&mut a, &first), None, "somebody else was quicker");
    let next = requested_list(&a, |members| members[usize::from(C.0)].priority = Some(8));
    let elsewhere = MemberList { origin: [8; 32], ..next.clone() };
    assert_eq!(asks(&mut a, &elsewhere), None, "another cluster's");
    assert_eq!(a.is_asked(C, OperatorRequest::ChangeMembers(Arc::new(elsewhere))), []);
    assert!(proposed(&a.is_asked(C, OperatorRequest::ChangeMembers(Arc::new(next)))).is_some(), "passed on");
}

/// Logs know members by number.
#[test]
fn a_number_never_names_another_member() {
    let is_heard = |change: fn(&mut Vec<ListedMember>)| {
        let mut a = leads();
        let list = requested_list(&a, change);
        asks(&mut a, &list).is_some()
    };
    assert!(is_heard(|members| members[usize::from(C.0)].removed = true));
    assert!(!is_heard(|members| members[usize::from(C.0)].name = "another".to_owned()));
    assert!(!is_heard(|members| drop(members.pop())));
    assert!(!is_heard(|members| members[usize::from(A.0)].removed = true), "it leads");
}

/// It would lose its lease, and PostgreSQL be fenced, as soon as the list is in force.
#[test]
fn a_list_that_could_not_renew_the_lease_is_not_proposed() {
    let is_heard = |change: fn(&mut Vec<ListedMember>)| {
        let mut a = leads_beside(2);
        let list = requested_list(&a, change);
        asks(&mut a, &list).is_some()
    };
    assert!(is_heard(swapped), "C is heard, and D may be back later");
    assert!(!is_heard(|members| {
        swapped(members);
        members[usize::from(C.0)].votes = false;
        members[4].votes = true;
    }));
}

/// M1: its vote would be needed, and count for nothing: nobody could be elected, nor it be registered.
#[test]
fn who_has_not_joined_yet_gets_no_vote() {
    let gets_one = |log: Option<u64>| {
        let mut a = leads_beside(1);
        if let Some(log) = log {
            let number = a.view.membership.roster.number;
            a.hear_heartbeat(D, Some(announcement(1, A, lineage(1, 1))), number);
            let said = a.view.heartbeat(D).cloned().expect("it is heard");
            let said = Heartbeat { incarnation: Incarnation(log), ..said };
            a.hear(D, Message::Heartbeat(Arc::new(said)));
        }
        let list = requested_list(&a, swapped);
        asks(&mut a, &list).is_some()
    };
    assert!(gets_one(None) && gets_one(Some(process(D).incarnation.0)));
    assert!(!gets_one(Some(77)), "it has lost the log that is registered");
    let mut a = leads();
    let list = requested_list(&a, swapped);
    assert_eq!(asks(&mut a, &list), None, "it was never there");
}

#[test]
fn a_change_is_refused_for_each_reason_alone() {
    let is_heard = |happens: fn(&mut Member)| {
        let mut a = leads();
        a.electable = Ok(());
        all_are_heard(&mut a);
        happens(&mut a);
        let list = requested_list(&a, |members| members[usize::from(C.0)].priority = Some(9));
        asks(&mut a, &list).is_some()
    };
    let request = |a: &mut Member, asked| a.see(Observation::OperatorRequested(asked));
    assert!(is_heard(|_| {}));
    assert!(!is_heard(|a| *a = between_two_lists()), "the last change is under way");
    let proposes = |a: &mut Member| {
        let list = requested_list(a, prefers_c);
        asks(a, &list).expect("it is heard");
    };
    let mut twice = leads_beside(1);
    proposes(&mut twice);
    let list = requested_list(&twice, swapped);
    assert_eq!(asks(&mut twice, &list), None, "nobody has agreed to the last one yet");
    assert!(!is_heard(|a| drop(a.see(Observation::LogStalled { why: "no room".to_owned() }))));
    // Its lease ran out, though nobody has looked yet.
    assert!(!is_heard(|a| {
        a.now = a.now.plus_nanos(20 * SECOND);
        all_are_heard(a);
    }));
    // Its log was rolled back.
    assert!(!is_heard(|a| {
        a.heard = pgfo_replay::Seq(1 << 40);
        all_are_heard(a);
        assert!(a.view.membership.forgetful && a.view.lease_is_valid());
    }));
    let mut over = leads();
    over.electable = Ok(());
    all_are_heard(&mut over);
    let said = request(&mut over, OperatorRequest::SwitchOver { to: Some(C), drain: Nanos(SECOND) });
    assert!(said.iter().any(|d| matches!(d, Decision::SwitchoverOrdered { .. })), "{said:?}");
    let list = requested_list(&over, prefers_c);
    assert_eq!(asks(&mut over, &list), None, "it gives over");
}

/// M3: those who hold the pause, and their votes, are what protects it.
#[test]
fn no_member_is_changed_while_the_daemon_ends_or_is_just_back() {
    let list_of = |a: &Member| requested_list(a, prefers_c);
    let mut a = leads();
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    let pause = said.iter().find_map(|d| if let Decision::PauseRequested(p) = d { Some(*p) } else { None });
    let pause = pause.expect("it asks for a pause");
    let mut alone = leads();
    alone.see(Observation::OperatorRequested(OperatorRequest::Stop));
    alone.decides_again(Decision::PauseEnded(pause));
    assert_eq!(alone.view.pauses.paused, None);
    let list = list_of(&alone);
    assert_eq!(asks(&mut alone, &list), None, "it waits for an answer still");

    a.hear(B, Message::PauseAgreed(pause));
    a.see(Observation::GuardReported(GuardReport::StoodDown));
    a.start(LogFound::Intact);
    a.paused = Some(pause);
    all_are_heard(&mut a);
    assert!(a.view.pause_protects() && a.view.lease_is_valid());
    let list = list_of(&a);
    assert_eq!(asks(&mut a, &list), None);
}

/// Whoever accepted something else under that number, from a primary before, never accepts this one.
#[test]
fn a_list_that_no_member_accepts_takes_a_higher_number_after_a_while() {
    let mut a = leads();
    let list = requested_list(&a, prefers_c);
    let first = asks(&mut a, &list).expect("it is heard");
    let mut numbers = vec![first.roster.number];
    for _ in 0..6 {
        let again = proposed(&a.flushed()).expect("it is sent again");
        assert_eq!(again.list, first.list);
        numbers.push(again.roster.number);
    }
    assert_eq!(numbers, [2, 2, 2, 3, 3, 3, 4]);
}

/// M1: an acceptance is of one content.
#[test]
fn who_agreed_to_another_list_is_not_counted() {
    let mut a = leads();
    let list = requested_list(&a, prefers_c);
    let asked = asks(&mut a, &list).expect("it is heard");
    let another = requested_list(&a, |members| members[usize::from(C.0)].priority = Some(8));
    let other = Arc::new(ListedRoster { roster: asked.roster.clone(), list: another });
    assert!(!agrees(&mut a, B, &other));
    let plain = Message::RosterAgreed { roster: asked.roster.clone(), voted: Term(1) };
    assert!(!committed(&a.hear(B, plain)), "the same roster, without a list");
    assert!(agrees(&mut a, B, &asked));
    assert_eq!(a.view.settings.members.len(), 3);
}

/// M1: the list in force stays when a member's log is new, and that member does not register itself.
#[test]
fn a_new_log_is_registered_beside_the_list_in_force() {
    let mut a = leads();
    let list = requested_list(&a, prefers_c);
    let step = asks(&mut a, &list).expect("it is heard");
    assert!(agrees(&mut a, B, &step));
    let goes_on = |a: &mut Member, log: u64| {
        a.now = a.now.plus_nanos(SECOND);
        a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), a.view.membership.roster.number);
        let last = a.view.peer(C).and_then(|p| p.heartbeat.as_deref()).expect("it was heard").clone();
        let incarnation = Incarnation(log);
        a.hear(C, Message::Heartbeat(Arc::new(Heartbeat { incarnation, ..last })));
        let said = a.flushed();
        a.hear(B, Message::LeaseGranted(renewal(&said)));
        proposed(&said)
    };
    assert_eq!(goes_on(&mut a, 76), None, "that one is lost as well");
    let fresh = (0..20).find_map(|_| goes_on(&mut a, 77)).expect("its log is to be registered");
    assert_eq!(fresh.list, step.list);
    assert_eq!(fresh.roster.incarnations[usize::from(C.0)], Some(Incarnation(77)));
    assert!(!agrees(&mut a, C, &fresh), "nobody registers itself");
    assert!(agrees(&mut a, B, &fresh));
    assert_eq!(
        a.view.membership.roster.vote_floor[usize::from(C.0)],
        Term(1),
        "above what it may have forgotten"
    );
    assert!((0..20).all(|_| goes_on(&mut a, 77).is_none()), "once is enough");
}

/// It votes for nobody and grants nothing as soon as it hears of the list.
#[test]
fn who_is_on_the_last_list_only_has_no_vote() {
    let mut a = between_two_lists();
    let second = proposed(&a.flushed()).expect("it goes on by itself");
    let asked = renewal(&a.flushed());
    a.hear(C, Message::LeaseGranted(asked));
    assert!(agrees(&mut a, C, &second));
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(A, Message::MembersCommitted(a.view.membership.listed.clone().expect("a list")));
    assert_eq!(b.view.ability(), Err(Refusal::NoVoter));
}

/// M6, E10: a new log counts by the members' file. Who left by then is gone, and remembers nothing.
#[test]
fn a_first_primary_waits_for_no_member_that_left() {
    let mut a = Member::new(A, false);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    let kept = |left: bool| {
        let others = requested_list(&Member::new(A, false), |members| {
            members.push(ListedMember { removed: left, ..newcomer(4) });
        });
        Observation::MembersKept(Arc::new(others))
    };
    let opens = |said: Vec<Decision>| said.iter().any(|d| matches!(d, Decision::CandidacyOpened { .. }));
    let all_but_d_are_heard = |a: &mut Member| {
        a.probe_own(answer(false, 5));
        for peer in [B, C] {
            a.hear_heartbeat(peer, None, 0);
        }
        opens(a.flushed())
    };
    a.see(kept(false));
    assert!(!all_but_d_are_heard(&mut a));
    assert!(a.view.no_member_remembers().is_err() && !a.view.no_member_knows_a_primary());
    assert!(!a.view.is_awaited(D), "nobody has joined yet");

    a.see(kept(true));
    assert!(a.view.no_member_remembers().is_ok() && a.view.no_member_knows_a_primary());
    assert!(all_but_d_are_heard(&mut a));

    // Each process is told anew, as the file may be another's by then.
    a.start_alone(LogFound::Intact);
    assert!(a.view.membership.listed.is_none());
}

/// Else two lists could come to one edition, and who has the one in force would settle the other.
#[test]
fn a_roster_is_never_below_the_edition_of_its_list() {
    let mut a = Member::new(A, false);
    let kept = MemberList { edition: 10, ..requested_list(&a, |_| {}) };
    a.see(Observation::MembersKept(Arc::new(kept)));
    a.adopt_first();
    a.renew();
    all_are_heard(&mut a);
    let list = requested_list(&a, prefers_c);
    let step = asks(&mut a, &list).expect("it is heard");
    assert_eq!((step.list.edition, step.roster.number), (11, 11));
}

/// M6: the file is for a log that knows nothing.
#[test]
fn what_a_log_has_in_force_counts_before_a_file() {
    let mut a = leads();
    let members = a.view.settings.members.clone();
    let list = requested_list(&a, |members| members.push(newcomer(4)));
    a.see(Observation::MembersKept(Arc::new(list)));
    assert!(a.view.membership.listed.is_none() && a.view.settings.members == members);
}

/// M1: who was removed comes back with another log, or one that missed what the others did.
#[test]
fn who_comes_back_has_no_vote_until_its_log_is_registered() {
    let mut a = leads_beside(1);
    assert!(a.view.has_joined(D) && !a.view.is_awaited(D));
    let set_removed = |a: &mut Member, removed: bool| {
        let list = requested_list(a, |members| members[usize::from(D.0)].removed = removed);
        let step = asks(a, &list).expect("it is heard");
        let slots = (step.roster.incarnations.len(), step.roster.vote_floor.len());
        assert_eq!(slots, (step.list.members.len(), step.list.members.len()));
        assert!(agrees(a, B, &step));
        step.roster.incarnations[usize::from(D.0)]
    };
    assert_eq!(set_removed(&mut a, true), Some(process(D).incarnation));
    assert!(a.view.has_left(D));
    let list = requested_list(&a, prefers_c);
    let other = asks(&mut a, &list).expect("it is heard");
    assert!(
        other.roster.incarnations[usize::from(D.0)].is_some() && agrees(&mut a, B, &other),
        "it stays away"
    );
    assert_eq!(set_removed(&mut a, false), None);
    assert!(a.view.is_awaited(D));
    let list = requested_list(&a, |members| members.push(ListedMember { votes: false, ..newcomer(5) }));
    let longer = asks(&mut a, &list).expect("it is heard");
    assert_eq!((longer.roster.incarnations.len(), longer.roster.vote_floor.len()), (5, 5));
}

/// M1: another log is registered than the one that it has.
#[test]
fn who_lost_its_log_has_not_joined() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    assert!(b.view.has_joined(B));
    let mut roster = Roster { number: 9, ..b.view.membership.roster.clone() };
    roster.incarnations[usize::from(B.0)] = Some(Incarnation(99));
    b.hear(A, Message::RosterCommitted(roster));
    assert!(!b.view.has_joined(B));
}
