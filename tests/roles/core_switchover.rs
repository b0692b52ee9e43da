//! When a primary gives over on request, and who takes its place: stepped record by record (G1 to G5).

use crate::member_support;

use member_support::{A, B, C, Member, SECOND, announcement, answer, lineage, process};
use pgfo_core::Nanos;
use pgfo_events::{
    Answer, Deadline, Decision, FenceReason, LogFound, Lsn, MemberId, Message, NoSwitchover, Observation,
    OperatorRequest, PauseId, ProbeReport, Refusal, Service, SignOfLife, Switchover, SwitchoverFailure, Term,
    Unelectable, Verdict, WentOn,
};

const DRAIN: Nanos = Nanos::from_millis(5_000);

/// The first primary, guarded, with two standbys that stream and may be elected.
pub(crate) fn primary() -> Member {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a.electable = Ok(());
    hear_all(&mut a);
    a
}

fn hear_all(member: &mut Member) {
    for peer in member.peers() {
        member.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
    }
}

pub(crate) fn ask(member: &mut Member, to: Option<MemberId>) -> Vec<Decision> {
    member.see(Observation::OperatorRequested(OperatorRequest::SwitchOver { to, drain: DRAIN }))
}

fn passed_on(member: &mut Member, origin: MemberId, term: u64) -> Vec<Decision> {
    let request = member.request_of(origin, OperatorRequest::SwitchOver { to: Some(C), drain: DRAIN });
    member.receives(pgfo_events::RequestEnvelope { term: Term(term), ..request })
}

fn ordered(decisions: &[Decision]) -> Option<Switchover> {
    decisions.iter().find_map(|d| match d {
        Decision::SwitchoverOrdered { switchover, drain } if *drain == DRAIN => Some(*switchover),
        _ => None,
    })
}

pub(crate) fn refused(decisions: &[Decision]) -> Option<NoSwitchover> {
    decisions.iter().find_map(|d| match d {
        Decision::SwitchoverRefused { why, .. } => Some(*why),
        _ => None,
    })
}

fn fenced(decisions: &[Decision]) -> Option<FenceReason> {
    decisions.iter().find_map(|d| match d {
        Decision::FenceOrdered { why, .. } => Some(*why),
        _ => None,
    })
}

#[test]
fn the_primary_switches_over_to_the_named_standby() {
    let given = ordered(&ask(&mut primary(), Some(C))).unwrap();
    assert_eq!((given.term, given.to), (Term(1), C));
    assert!(given.length_max > DRAIN);
    let mut a = primary();
    assert_eq!(ordered(&passed_on(&mut a, B, 1)).map(|s| s.to), Some(C), "another member was asked");
    assert_eq!(refused(&passed_on(&mut primary(), B, 0)), Some(NoSwitchover::NotPrimary), "it came late");
}

#[test]
fn the_best_placed_takes_over_if_no_member_is_named() {
    assert_eq!(ordered(&ask(&mut primary(), None)).map(|s| s.to), Some(B), "of equal ones the first");
    let mut a = primary();
    a.priority = 150;
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    assert_eq!(ordered(&ask(&mut a, None)).map(|s| s.to), Some(C));
}

#[test]
fn who_can_not_take_over_is_refused() {
    assert_eq!(refused(&ask(&mut primary(), Some(A))), Some(NoSwitchover::IsPrimary));
    let mut beside_a_witness = Member::new(A, true);
    beside_a_witness.adopt_first();
    beside_a_witness.renew();
    hear_all(&mut beside_a_witness);
    let why = NoSwitchover::NotElectable { member: C, why: Unelectable::Witness };
    assert_eq!(refused(&ask(&mut beside_a_witness, Some(C))), Some(why));
    let mut a = primary();
    a.electable = Err(Unelectable::Quarantined);
    hear_all(&mut a);
    let why = Unelectable::Quarantined;
    assert_eq!(refused(&ask(&mut a, Some(B))), Some(NoSwitchover::NotElectable { member: B, why }));
    assert_eq!(refused(&ask(&mut a, None)), Some(NoSwitchover::NoOtherStandby));
    // The operator's word counts more than what it may not do by itself.
    a.electable = Err(Unelectable::PriorityZero);
    hear_all(&mut a);
    assert_eq!(refused(&ask(&mut a, None)), Some(NoSwitchover::NoOtherStandby));
    assert_eq!(ordered(&ask(&mut a, Some(B))).map(|s| s.to), Some(B));
}

#[test]
fn a_second_one_is_refused_until_the_first_is_over() {
    let mut a = primary();
    assert!(ordered(&ask(&mut a, Some(B))).is_some());
    assert_eq!(refused(&ask(&mut a, Some(C))), Some(NoSwitchover::UnderWay { to: B }));
    let why = "a transaction does not end".to_owned();
    let failed = SwitchoverFailure::GoesOn { why: why.clone() };
    let said = a.see(Observation::SwitchoverFailed(failed.clone()));
    assert_eq!(said, [Decision::SwitchoverGivenUp { term: Term(1), why: WentOn::Failed(why) }]);
    assert_eq!(a.see(Observation::SwitchoverFailed(failed)), [], "it is over");
    assert!(ordered(&ask(&mut a, Some(C))).is_some());
}

/// A drain may last: who was well when it was asked for may be gone when PostgreSQL is to stop.
#[test]
fn it_is_checked_again_before_anything_stops() {
    let mut a = primary();
    ask(&mut a, Some(B));
    let said = a.see(Observation::SwitchoverPrepared);
    assert!(matches!(said[..], [Decision::SwitchoverConfirmed(s)] if s.to == B), "{said:?}");
    let mut a = primary();
    ask(&mut a, Some(B));
    a.electable = Err(Unelectable::PostgresDown);
    hear_all(&mut a);
    let why = WentOn::Forbidden(NoSwitchover::NotElectable { member: B, why: Unelectable::PostgresDown });
    let said = a.see(Observation::SwitchoverPrepared);
    assert_eq!(said, [Decision::SwitchoverGivenUp { term: Term(1), why }]);
    assert_eq!(primary().see(Observation::SwitchoverPrepared), [], "nobody asked for one");
    let mut a = primary();
    a.see(Observation::LogStalled { why: "no room".to_owned() });
    assert_eq!(refused(&ask(&mut a, Some(B))), Some(NoSwitchover::LogStalled));
}

/// Paused in the middle of the stop, it would leave nobody to take over. Before that, the primary goes on.
#[test]
fn the_daemon_stays_while_its_primary_is_stopped() {
    let stop = || Observation::OperatorRequested(OperatorRequest::Stop);
    let mut a = primary();
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    let said = a.see(stop());
    assert!(said.iter().any(|d| matches!(d, Decision::StopRefused { .. })), "{said:?}");
    let mut a = primary();
    ask(&mut a, Some(B));
    let said = a.see(stop());
    assert!(said.iter().any(|d| matches!(d, Decision::PauseRequested(_))), "{said:?}");
    let said = a.see(Observation::SwitchoverPrepared);
    assert!(matches!(said[..], [Decision::SwitchoverGivenUp { .. }]), "{said:?}");
}

/// A lease that stands says nothing of an election: it may need more votes.
#[test]
fn no_member_switches_over_where_no_member_could_be_elected() {
    let mut a = primary();
    a.able = Err(Refusal::NotRegistered);
    hear_all(&mut a);
    let few = NoSwitchover::TooFewCanVote { able: 1, needed: 2 };
    assert_eq!(refused(&ask(&mut a, Some(B))), Some(few));
    a.able = Ok(());
    hear_all(&mut a);
    assert_eq!(ordered(&ask(&mut a, Some(B))).map(|s| s.to), Some(B));
}

/// A daemon that died between the order and the stop leaves a primary that goes on: it is the operator's again.
#[test]
fn who_stays_the_primary_does_not_come_back() {
    let mut a = primary();
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    a.start(LogFound::Intact);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.probe_own(answer(false, 5));
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(Observation::PostgresLeft { clean_shutdown: true, end: Some(Lsn(0x300)) });
    let mut said = a.see(member_support::fence_is_over(true));
    for _ in 0..30 {
        a.now = a.now.plus_nanos(SECOND);
        said.extend(a.flushed());
    }
    assert!(!said.iter().any(|d| matches!(d, Decision::StartOrdered { .. })), "{said:?}");
}

/// In manual mode nobody but the named one stands, and nobody at all once the primary goes on.
#[test]
fn a_member_that_reconnects_is_notified_of_a_switchover_that_goes_on() {
    let connects = |a: &mut Member| {
        let said = a.see(Observation::PeerConnected { member: B, process: process(B) });
        said.iter().find_map(|d| match d {
            Decision::SwitchoverNoticeSent { to: B, switchover } => Some(switchover.to),
            _ => None,
        })
    };
    let mut a = primary();
    assert_eq!(connects(&mut a), None);
    ask(&mut a, Some(C));
    assert_eq!(connects(&mut a), Some(C));
    // A daemon that ends before the stop has forgotten it; after that, its PostgreSQL ends all the same.
    let mut restarted = primary();
    ask(&mut restarted, Some(C));
    restarted.start(LogFound::Intact);
    assert_eq!(connects(&mut restarted), None);
    a.see(Observation::SwitchoverPrepared);
    a.start(LogFound::Intact);
    assert_eq!(connects(&mut a), Some(C));
    a.see(Observation::SwitchoverFailed(SwitchoverFailure::GoesOn { why: String::new() }));
    assert_eq!(connects(&mut a), None);
}

/// The primary's host may be gone by then, and tell it no more.
#[test]
fn a_successor_that_restarts_knows_that_it_was_named() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let length_max = Nanos::from_millis(60_000);
    b.hear(A, Message::SwitchoverBegun(Switchover { term: Term(1), to: B, length_max }));
    b.start_alone(LogFound::Intact);
    assert_eq!(b.view.successor(), Some(B));
}

/// The daemon died after the decision and before PostgreSQL was told.
#[test]
fn a_postgresql_that_serves_after_a_restart_does_not_switch_over() {
    let goes_on = |a: &mut Member| {
        let said = a.probe_own(answer(false, 5));
        said.iter().any(|d| matches!(d, Decision::SwitchoverGivenUp { .. }))
    };
    let mut a = primary();
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    assert!(!goes_on(&mut a), "it has a moment yet");
    a.start(LogFound::Intact);
    let said = a.probe(B, ProbeReport::Answered(answer(false, 5)));
    assert_eq!(said, [], "that is another's");
    assert!(goes_on(&mut a));
    assert!(!goes_on(&mut a), "once is enough");
}

/// G5: PostgreSQL was told to go on.
#[test]
fn who_gave_up_does_not_stop_when_it_is_prepared_late() {
    let mut a = primary();
    ask(&mut a, Some(B));
    let goes_on = SwitchoverFailure::GoesOn { why: "a checkpoint does not end".to_owned() };
    a.see(Observation::SwitchoverFailed(goes_on));
    assert_eq!(a.see(Observation::SwitchoverPrepared), []);
}

/// What the operator's word outweighs hides no other reason.
#[test]
fn a_member_that_can_not_write_says_so_though_its_priority_is_zero() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    b.reload(|s| s.priority = 0);
    assert_eq!(b.view.electable(), Err(Unelectable::PriorityZero));
    assert_eq!(b.view.successor_for(Some(B)), Ok(B));
    b.see(Observation::LogStalled { why: "disk full".to_owned() });
    let why = Unelectable::LogStalled;
    assert_eq!(b.view.successor_for(Some(B)), Err(NoSwitchover::NotElectable { member: B, why }));
}

/// It may lack what a standby that hung did not take: others wait for it as for any that was cut off (E5).
#[test]
fn a_position_is_reported_for_a_postgresql_that_hung_in_its_stop() {
    let mut a = primary();
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    a.see(Observation::SwitchoverFailed(SwitchoverFailure::Hangs { why: "it sends".to_owned() }));
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(member_support::fence_is_over(true));
    a.see(Observation::PostgresLeft { clean_shutdown: false, end: Some(Lsn(0x900)) });
    assert_eq!(a.view.reported_position().map(|p| p.lsn), Some(Lsn(0x900)));
}

#[test]
fn only_a_primary_with_a_lease_switches_over() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a.electable = Ok(());
    a.now = a.now.plus_nanos(10 * SECOND);
    hear_all(&mut a);
    assert_eq!(ordered(&ask(&mut a, Some(B))), None, "its lease has run out");
    let mut b = Member::new(B, false);
    b.led_by_a();
    let said = ask(&mut b, None);
    let [Decision::RequestForwarded(request)] = &said[..] else { panic!("{said:?}") };
    assert_eq!((request.target, request.term), (A, Term(1)));
    assert_eq!(request.command, OperatorRequest::SwitchOver { to: None, drain: DRAIN });
    // What its operator was told of this member, the primary may not have heard yet.
    let said = ask(&mut b, Some(B));
    assert!(matches!(said[..], [Decision::HeartbeatSent(_), Decision::RequestForwarded(_)]));
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    assert_eq!(refused(&ask(&mut b, None)), Some(NoSwitchover::NotPrimary), "nobody can be asked");
    // Whoever passed it on is told.
    let why = NoSwitchover::NotPrimary;
    assert_eq!(passed_on(&mut b, C, 1), [Decision::SwitchoverRefused { why, to: Some(C) }]);
    b.hear(A, Message::SwitchoverRefused(NoSwitchover::Ending));
    assert_eq!(b.view.leadership.refused_switchover.as_ref().map(|r| &r.why), Some(&NoSwitchover::Ending));
}

/// The daemon beside the successor is asked as often as any other.
#[test]
fn a_standby_reports_whether_it_could_take_over_itself() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    assert_eq!(b.view.successor_for(Some(B)), Ok(B));
    b.probe_own(answer(true, 5));
    assert_eq!(b.view.successor_for(Some(B)), Err(NoSwitchover::NotStreaming { member: B }));
}

#[test]
fn no_member_switches_over_within_a_pause_or_while_the_daemon_ends() {
    let mut a = primary();
    a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    assert!(refused(&ask(&mut a, Some(B))).is_some());
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(A, Message::PauseRequested(PauseId { term: Term(1), number: 1, primary: A }));
    assert_eq!(b.view.successor_for(None), Err(NoSwitchover::Paused));
}

/// What is left of it is swept like that of any other, and the reason is told.
#[test]
fn a_postgresql_that_ends_or_hangs_is_fenced_for_the_switchover() {
    let mut a = primary();
    ask(&mut a, Some(B));
    assert_eq!(fenced(&a.see(Observation::PostmasterGone { sealed: true })), Some(FenceReason::SwitchedOver));
    let mut a = primary();
    ask(&mut a, Some(B));
    let hangs = || Observation::SwitchoverFailed(SwitchoverFailure::Hangs { why: "an archiver".to_owned() });
    assert_eq!(fenced(&a.see(hangs())), Some(FenceReason::SwitchedOver));
    assert_eq!(fenced(&primary().see(hangs())), None, "nobody asked for one");
    let mut a = primary();
    assert_eq!(
        fenced(&a.see(Observation::PostmasterGone { sealed: true })),
        Some(FenceReason::PostmasterGone)
    );
}

/// A standby that A, whose PostgreSQL has ended, named or not; and how long it waits before it stands.
fn standby(to: Option<MemberId>) -> (Member, Option<u64>) {
    let mut b = Member::new(B, false);
    b.led_by_a();
    if let Some(to) = to {
        let length_max = Nanos::from_millis(60_000);
        b.hear(A, Message::SwitchoverBegun(Switchover { term: Term(1), to, length_max }));
    }
    let said = b.plan();
    let waits = said.iter().find_map(|d| match d {
        Decision::ElectionPlanned { at, .. } => Some(at.0 - b.now.0),
        _ => None,
    });
    (b, waits)
}

#[test]
fn the_named_one_runs_for_election_first_and_others_after_it() {
    let usual = standby(None).1.unwrap();
    assert!(standby(Some(B)).1.unwrap() <= usual);
    let (mut b, waits) = standby(Some(C));
    assert!(waits.unwrap() >= b.settings.retry_interval.0);
    assert!(b.pass(Deadline::CandidacyDue).iter().any(|d| matches!(d, Decision::CandidacyOpened { .. })));
}

/// It asked before the others knew that the primary is gone, and they wait for it only for a while.
#[test]
fn the_named_one_asks_again_soon() {
    let asks_again = |to| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        let length_max = Nanos::from_millis(60_000);
        b.hear(A, Message::SwitchoverBegun(Switchover { term: Term(1), to, length_max }));
        b.probe_own(Answer { streaming: true, ..answer(true, 5) });
        let asked = b.a_confirms_down();
        b.see(Observation::PeerDisconnected { member: A, refused: false });
        let said = b.answers_pre_vote(C, &asked, Verdict::Reachable);
        assert!(said.iter().any(|d| matches!(d, Decision::ElectionAbandoned { .. })), "{said:?}");
        b.now = b.now.plus_nanos(b.settings.rank_delay.0);
        b.flushed().iter().any(|d| matches!(d, Decision::PreVoteAsked { .. }))
    };
    assert_eq!((asks_again(B), asks_again(C)), (true, false));
}

#[test]
fn a_switchover_that_was_given_up_names_no_member() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let begun = |term, to| {
        Message::SwitchoverBegun(Switchover { term: Term(term), to, length_max: Nanos::from_millis(60_000) })
    };
    b.hear(C, begun(1, B));
    assert_eq!(b.view.successor(), None, "only the primary names one");
    b.hear(A, begun(2, B));
    assert_eq!(b.view.successor(), None, "of the term that it leads");
    b.hear(A, begun(1, B));
    assert_eq!(b.view.successor(), Some(B));
    for (from, term) in [(C, 1), (A, 2)] {
        b.hear(from, Message::SwitchoverGivenUp { term: Term(term), why: WentOn::Failed(String::new()) });
        assert_eq!(b.view.successor(), Some(B), "{from:?} {term}");
    }
    b.hear(A, Message::SwitchoverGivenUp { term: Term(1), why: WentOn::Failed(String::new()) });
    assert_eq!(b.view.successor(), None);
    b.hear(A, begun(1, C));
    b.now = b.now.plus_nanos(61 * SECOND);
    b.flushed();
    assert_eq!(b.view.successor(), None, "what ended it was not heard");
    b.hear(A, begun(1, C));
    b.see(Observation::PeerConnected { member: C, process: process(C) });
    b.hear(A, Message::PrimaryAnnounced(announcement(2, A, lineage(1, 1))));
    assert_eq!(b.view.successor(), Some(C), "it was elected again, and goes on");
    b.see(Observation::PeerConnected { member: A, process: process(A) });
    assert_eq!(b.view.successor(), None, "it says so once more if it goes on");
    b.hear(A, begun(2, C));
    b.hear(C, Message::PrimaryAnnounced(announcement(3, C, lineage(3, 2))));
    assert_eq!(b.view.successor(), None, "another leads");
}

/// Stopped in order, it would stay down: its operator has it back as a standby.
#[test]
fn the_old_primary_is_started_again() {
    let mut a = primary();
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(Observation::PostgresLeft { clean_shutdown: true, end: Some(Lsn(0x300)) });
    let mut said = a.see(member_support::fence_is_over(true));
    for _ in 0..30 {
        a.now = a.now.plus_nanos(SECOND);
        said.extend(a.flushed());
    }
    assert!(said.iter().any(|d| matches!(d, Decision::StartOrdered { .. })), "{said:?}");
}

/// G3: checkpoints and a shutdown may take as long as they make progress. A switchover without such reports expires.
#[test]
fn a_switchover_lasts_while_it_makes_progress() {
    let mut a = primary();
    let pass = |a: &mut Member, seconds: u64| {
        for _ in 0..seconds {
            a.now = a.now.plus_nanos(SECOND);
            a.renew();
            hear_all(a);
        }
    };
    let service = Service::Refused(SignOfLife::ShuttingDown);
    let shuts_down = || Observation::ServiceSeen { service, allowed: Nanos(10 * SECOND) };
    assert_eq!(a.see(Observation::SwitchoverProgressed), []);
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    for _ in 0..10 {
        assert_eq!(fenced(&a.see(shuts_down())), None);
        pass(&mut a, 30);
        let said = a.see(Observation::SwitchoverProgressed);
        let notified = said.iter().filter_map(|it| match it {
            Decision::SwitchoverNoticeSent { to, switchover } if switchover.length_max.0 >= 60 * SECOND => {
                Some(*to)
            }
            _ => None,
        });
        assert_eq!(notified.collect::<Vec<_>>(), [B, C]);
    }
    pass(&mut a, 61);
    assert_eq!(a.view.successor(), None);
    assert_eq!(fenced(&a.see(shuts_down())), Some(FenceReason::NotServing));
}
