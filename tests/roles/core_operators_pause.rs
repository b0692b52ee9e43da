//! When an operator's pause may begin, whom it is told, and what outlives it: one condition at a time (M5).

use crate::member_support;

use crate::core_departures::{agreed, asked_for, guard_says, heartbeats, is_granted, operator, plans, stops};
use crate::core_membership::{proposed, requested_list};
use member_support::{
    A, B, C, Member, SECOND, announcement, answer, fence_is_over, leads, lineage, pause_request, vote_asked,
};
use pgfo_events::{
    Decision, Fencing, GuardReport, Heartbeat, Incarnation, ListedMember, ListedRoster, LogFound, MemberId,
    Message, Observation, OperatorRequest, PauseId, PlannedPause, Term,
};
use pgfo_replay::WallNanos;
use std::sync::Arc;

/// `A` has paused the cluster for a minute, and its guard stood down.
pub(crate) fn paused() -> (Member, PauseId) {
    let (mut a, pause) = agreed(plans);
    assert_eq!(guard_says(&mut a, GuardReport::StoodDown), [Decision::PauseBegun(pause)]);
    (a, pause)
}

fn is_planned(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::PausePlanned(_)))
}

fn asks(a: &mut Member) -> Vec<Decision> {
    a.see(operator(OperatorRequest::Pause(pause_request(60))))
}

/// What is being stopped, or was only partly, is not left to the operator: something of it may write.
#[test]
fn a_pause_is_planned_for_what_runs() {
    let planned = |happens: fn(&mut Member)| {
        let mut a = leads();
        happens(&mut a);
        is_planned(&asks(&mut a))
    };
    assert!(planned(|_| {}));
    let left = |a: &mut Member| {
        a.see(Observation::PostmasterGone { sealed: false });
        a.see(fence_is_over(false));
    };
    assert!(!planned(left));
    assert!(!planned(|a| drop(guard_says(a, GuardReport::FenceBegun { lease_over: false }))));
    let (mut a, _) = paused();
    a.see(Observation::PostmasterGone { sealed: false });
    assert!(is_planned(&asks(&mut a)), "within a pause it may be down, and take longer");
}

/// The process before asked for one, and ended before anybody agreed: this one would stand its guard down by its own word.
#[test]
fn a_pause_that_no_member_agreed_to_is_asked_for_again() {
    let mut a = leads();
    let last = stops(&mut a);
    a.start(LogFound::Intact);
    a.probe_own(answer(false, 5));
    assert_eq!(a.view.pauses.paused, Some(last));
    let said = asks(&mut a);
    assert!(asked_for(&said).is_some_and(|pause| pause > last), "{said:?}");
    assert!(!said.iter().any(|d| matches!(d, Decision::PauseBegun(_))), "{said:?}");
}

/// E9: a higher term ends what was agreed in the last one. What is left of the time is asked for anew, if anything is.
#[test]
fn a_primary_that_is_elected_again_goes_on_with_the_rest_of_its_pause() {
    let goes_on = |waits_s: u64| {
        let (mut a, pause) = paused();
        a.now = a.now.plus_nanos(57 * SECOND);
        (a.term_seen, a.paused) = (Term(5), Some(pause));
        heartbeats(&mut a);
        a.probe_own(answer(false, 5));
        let ask = vote_asked(&a.flushed()).expect("it stands above");
        a.hear(B, Message::VoteGranted(ask));
        assert_eq!(a.view.leadership.tenure, Some(ask.term));
        a.now = a.now.plus_nanos(waits_s * SECOND);
        let until = a.now.plus_nanos(SECOND);
        let said = guard_says(&mut a, GuardReport::Armed { term: ask.term, until });
        assert!(said.iter().any(|d| matches!(d, Decision::PrimaryAnnounced(_))), "{said:?}");
        (is_planned(&said), said.contains(&Decision::PauseEnded(pause)))
    };
    assert_eq!(goes_on(0), (true, false));
    assert_eq!(goes_on(4), (false, true));
}

/// M1: who has no vote can't hold it, and would be told with each heartbeat.
#[test]
fn a_pause_is_reported_again_to_voters_only() {
    let (mut a, _) = paused();
    a.reload(|s| s.members[usize::from(C.0)].votes = false);
    heartbeats(&mut a);
    let said = a.flushed();
    let reported: Vec<MemberId> = said
        .iter()
        .filter_map(|d| if let Decision::PauseNoticeSent { to, .. } = d { Some(*to) } else { None })
        .collect();
    assert_eq!(reported, [B]);
}

/// Whether `C`, whose log is new, is to be registered within half a minute, while `B` holds that pause and grants, or not.
fn registers(mut a: Member, held_by_b: Option<PauseId>, grants: bool) -> bool {
    (0..30).any(|_| {
        a.now = a.now.plus_nanos(SECOND);
        a.paused = held_by_b;
        heartbeats(&mut a);
        let last = a.view.peer(C).and_then(|p| p.heartbeat.as_deref()).expect("it was heard").clone();
        // It knows nothing of the pause that the primary holds.
        let paused = held_by_b.filter(|_| !a.view.pause_protects());
        let fresh = Heartbeat { incarnation: Incarnation(77), paused, ..last };
        a.hear(C, Message::Heartbeat(Arc::new(fresh)));
        let asked = |d: &Decision| matches!(d, Decision::RosterProposed(_));
        match grants {
            true => {
                is_granted(&mut a);
                a.flushed().iter().any(asked)
            }
            false => a.flushed().iter().any(asked),
        }
    })
}

/// M1, M3: nobody fences a primary within its pause. New logs, which know nothing of that, could elect another beside it.
#[test]
fn a_new_log_is_registered_within_a_pause_if_a_quorum_holds_that() {
    let (a, pause) = paused();
    assert!(registers(a, Some(pause), true));
    assert!(!registers(paused().0, None, true), "B has forgotten it, too");
    assert!(!registers(paused().0, Some(pause), false), "nobody promises anything any more");
    // Outside a pause the lease is enough, whatever another still waits for.
    assert!(registers(leads(), Some(PauseId { number: 1, ..pause }), true));
}

/// M6: the same with a list of members that was changed before. Only a change of who votes waits for the end of the pause.
#[test]
fn a_new_log_is_registered_within_a_pause_beside_a_list() {
    let mut a = leads();
    let change = |members: &mut Vec<ListedMember>| members[usize::from(C.0)].priority = Some(7);
    let asked = OperatorRequest::ChangeMembers(Arc::new(requested_list(&a, change)));
    let listed = proposed(&a.see(operator(asked))).expect("it leads");
    a.hear(B, Message::MembersAgreed { listed, voted: Term(1) });
    assert!(a.view.membership.listed.is_some());
    let pause = plans(&mut a);
    a.hear(B, Message::PauseAgreed(pause));
    guard_says(&mut a, GuardReport::StoodDown);
    let mut fresh = a.view.membership.roster.clone();
    (fresh.number, fresh.incarnations[usize::from(C.0)]) = (3, Some(Incarnation(77)));
    let listed = Arc::new(ListedRoster {
        roster: fresh,
        list: a.view.membership.listed.clone().expect("a list").list.clone(),
    });
    is_granted(&mut a);
    a.paused = Some(pause);
    heartbeats(&mut a);
    a.decides_again(Decision::MembersProposed(Arc::clone(&listed)));
    a.decides_again(Decision::MembersAccepted { to: A, listed: Arc::clone(&listed), voted: Term(1) });
    let said = a.hear(B, Message::MembersAgreed { listed, voted: Term(1) });
    assert!(said.iter().any(|d| matches!(d, Decision::MembersCommitted(_))), "{said:?}");
}

/// Its log is lost; the others tell it of the pause until they hear the end of it.
#[test]
fn the_end_of_a_pause_that_was_forgotten_is_said_once() {
    let mut a = Member::new(A, false);
    a.hear(B, Message::PrimaryAnnounced(announcement(1, A, lineage(1, 1))));
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(fence_is_over(true));
    let pause = PauseId { term: Term(1), number: 7, primary: A };
    assert!(a.is_asked_to_resume(B, pause).contains(&Decision::PauseEnded(pause)));
    assert_eq!(a.is_asked_to_resume(B, pause), []);
}

/// `B` holds the operator's pause of `A`.
fn holds() -> (Member, PauseId) {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let pause = PauseId { term: Term(1), number: 7, primary: A };
    let (since, until) = (WallNanos(0), WallNanos(i64::MAX));
    let planned = PlannedPause { pause, since, until, by: "dba".to_owned(), why: "kernel".to_owned() };
    b.hear(A, Message::PausePlanned(Arc::new(planned)));
    assert!(b.hear(A, Message::PauseRequested(pause)).contains(&Decision::PauseAgreed(pause)));
    (b, pause)
}

/// Its answer may have been lost, and PostgreSQL be down meanwhile: that is what the pause is for.
#[test]
fn who_holds_a_pause_agrees_to_it_again() {
    let (mut b, pause) = holds();
    b.a_confirms_down();
    assert!(b.hear(A, Message::PauseRequested(pause)).contains(&Decision::PauseAgreed(pause)));
    let of_another = PauseId { number: 8, primary: C, ..pause };
    assert_eq!(holds().0.hear(A, Message::PauseRequested(of_another)), [], "each asks for its own");
}

/// Without a guard that is armed, each look at PostgreSQL tells that the daemon is back.
#[test]
fn without_leases_a_pause_outlives_a_check_of_postgresql() {
    let mut a = leads();
    a.reload(|s| s.fencing = Fencing::Off);
    let pause = plans(&mut a);
    a.hear(B, Message::PauseAgreed(pause));
    a.probe_own(answer(false, 5));
    assert_eq!(a.view.pauses.paused, Some(pause), "it is the operator's");

    let ends = |again: bool| {
        let (mut a, pause) = agreed(stops);
        guard_says(&mut a, GuardReport::StoodDown);
        a.settings.fencing = Fencing::Off;
        a.start(LogFound::Intact);
        if again {
            a.see(operator(OperatorRequest::Stop));
        }
        a.probe_own(answer(false, 5)).contains(&Decision::PauseEnded(pause))
    };
    assert!(ends(false));
    assert!(!ends(true), "it is told to end again");
}
