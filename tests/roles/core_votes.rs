//! Who gets a member's vote, and when it stands itself: stepped record by record.

use member_support::{
    A, B, C, Member, SECOND, SYSTEM, answer, ask, freezes, process, roster, vote_ask, vote_asked, voted,
};
use pgfo_events::{
    Answer, CandidacyKind, Deadline, Decision, FollowOutcome, FreezeOutcome, GuardReport, LogFound, Lsn,
    MemberId, Message, NoElection, Observation, OperatorRequest, PauseId, Refusal, SystemId, Term, Timeline,
    Unelectable, Verdict, VoteAsk,
};

use crate::member_support;

fn refused(decisions: &[Decision]) -> Option<Refusal> {
    decisions.iter().find_map(|d| match d {
        Decision::VoteRefused { why, .. } => Some(*why),
        _ => None,
    })
}

fn asks_for_votes(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::VoteRequested(_)))
}

fn catches_up(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::CatchUpOrdered { .. }))
}

/// A vote request at a position, in timeline 1.
fn asks_at(term: Term, lsn: u64) -> Message {
    let mut request = vote_ask(A, term.0);
    if let Message::VoteRequested(ask) = &mut request {
        ask.position = ask.position.map(|p| pgfo_events::Position { lsn: Lsn(lsn), ..p });
    }
    request
}

/// `B` stands and is to stream what `C`, which may not stand, is ahead.
fn catching_up() -> (Member, Term) {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let said = b.c_reports(term, 0x300);
    assert!(catches_up(&said), "{said:?}");
    (b, term)
}

#[test]
fn who_catches_up_votes_on_no_position_from_before() {
    let (mut b, term) = catching_up();
    let said = b.hear(A, asks_at(term, 0x200));
    assert!(!voted(&said), "its position is no longer the frozen one: {said:?}");
    assert!(freezes(&said), "{said:?}");
    let said = b.frozen(term, 0x2a0);
    assert!(matches!(refused(&said), Some(Refusal::PositionBehind { .. })), "{said:?}");
}

#[test]
fn a_member_that_has_caught_up_checks_again_before_it_votes() {
    let (mut b, term) = catching_up();
    let lsn = Some(Lsn(0x300));
    let outcome = FollowOutcome::Streaming { timeline: Timeline(1), lsn };
    b.see(Observation::CatchUpCompleted { term, outcome });
    let said = b.hear(A, asks_at(term, 0x200));
    assert!(!voted(&said) && freezes(&said), "{said:?}");
    assert!(voted(&b.frozen(term, 0x200)), "it got nothing");
}

#[test]
fn who_voted_for_another_in_its_own_term_no_longer_catches_up() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    assert!(voted(&b.hear(A, asks_at(term, 0x200))));
    let said = b.c_reports(term, 0x300);
    assert!(!catches_up(&said), "its vote was cast on where it stands: {said:?}");
    let given_up = |d: &Decision| matches!(d, Decision::ElectionAbandoned { term: Some(t), why: NoElection::TooFewVotes { .. } } if *t == term);
    assert!(said.iter().any(given_up), "{said:?}");
}

#[test]
fn a_standby_whose_backends_crashed_has_to_settle_again() {
    let said = |received: Option<Lsn>, when_frozen: Option<bool>| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.probe_own(Answer { streaming: true, receiver: true, waits_for_wal: false, ..answer(true, 5) });
        // The same postmaster: its shared memory may have been made anew, and replay begins again.
        b.probe_own(Answer { received, waits_for_wal: false, ..answer(true, 5) });
        b.a_confirms_down();
        b.hear(C, Message::FreezeRequested { term: Term(2), nonce: process(C).nonce, roster_number: 1 });
        let (lsn, settled, system_id, timeline) = (Some(Lsn(0x200)), false, SYSTEM, Timeline(1));
        let outcome = match when_frozen {
            None => FreezeOutcome::FrozenOn { lsn, settled, system_id, timeline },
            Some(received) => FreezeOutcome::FrozenAt { lsn, received, settled, system_id, timeline },
        };
        b.see(Observation::FreezeCompleted { term: Term(2), outcome })
    };
    let reports = |d: &Decision| matches!(d, Decision::FreezeReported { position: Some(_), .. });
    let unsettled = |d: &Decision| matches!(d, Decision::FreezeRefused { why: Refusal::Unsettled, .. });
    for when_frozen in [None, Some(true)] {
        let as_it_was = said(Some(Lsn(0x200)), when_frozen);
        assert!(as_it_was.iter().any(reports), "{as_it_was:?}");
    }
    for (received, when_frozen) in [(None, None), (None, Some(false)), (Some(Lsn(0x200)), Some(false))] {
        let restarted = said(received, when_frozen);
        assert!(restarted.iter().any(unsettled), "{restarted:?}");
    }
}

#[test]
fn what_a_stopped_postgresql_had_is_reported_as_a_loss() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let ahead = Some(Lsn(0x300));
    b.probe_own(Answer { streaming: true, received: ahead, replayed: ahead, ..answer(true, 5) });
    b.see(Observation::PostmasterGone { sealed: false });
    b.a_confirms_down();
    assert!(freezes(&b.hear(C, vote_ask(C, 2))));
    let said = b.see(Observation::FreezeCompleted { term: Term(2), outcome: FreezeOutcome::NothingRuns });
    let loss = said.iter().find_map(|d| match d {
        Decision::VoteGranted { loss_bytes, .. } => Some(*loss_bytes),
        _ => None,
    });
    assert_eq!(loss, Some(0x100), "{said:?}");
}

/// It was rebuilt from another: what it had before is nowhere, and no loss.
#[test]
fn what_a_rebuilt_postgresql_had_before_is_no_loss() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let ahead = Some(Lsn(0x300));
    b.probe_own(Answer {
        streaming: true,
        receiver: true,
        received: ahead,
        replayed: ahead,
        ..answer(true, 5)
    });
    b.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 6) });
    b.see(Observation::PostmasterGone { sealed: false });
    b.a_confirms_down();
    assert!(freezes(&b.hear(C, vote_ask(C, 2))));
    let said = b.see(Observation::FreezeCompleted { term: Term(2), outcome: FreezeOutcome::NothingRuns });
    let lost = |d: &Decision| matches!(d, Decision::VoteGranted { loss_bytes, .. } if *loss_bytes > 0);
    assert!(voted(&said) && !said.iter().any(lost), "{said:?}");
}

#[test]
fn what_makes_ineligible_ends_a_candidacy() {
    let abandoned = |d: &[Decision]| {
        let not_electable =
            |d: &Decision| matches!(d, Decision::ElectionAbandoned { why: NoElection::NotElectable(_), .. });
        d.iter().any(not_electable)
    };
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    let mut said = b.reload(|s| s.automatic = false);
    said.extend(b.frozen(term, 0x200));
    said.extend(b.c_reports(term, 0x200));
    assert!(abandoned(&said) && !asks_for_votes(&said), "manual while it freezes: {said:?}");

    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let said = b.c_reports(term, 0x200);
    let asked = vote_asked(&said);
    let asked = asked.expect("it asks for votes");
    let mut said = b.reload(|s| s.priority = 0);
    said.extend(b.hear(C, Message::VoteGranted(asked)));
    let wins = |d: &Decision| matches!(d, Decision::ElectionWon { .. });
    assert!(abandoned(&said) && !said.iter().any(wins), "priority 0 while it stands: {said:?}");

    // The operator's word stands above both (E10).
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
    b.reload(|s| s.automatic = false);
    b.frozen(term, 0x200);
    let said = b.c_reports(term, 0x200);
    assert!(asks_for_votes(&said), "{said:?}");
}

#[test]
fn what_one_reason_waives_does_not_hide_the_next() {
    // Registered anew, so silent; and it agreed to a pause.
    let mut c = Member::new(C, false);
    c.hear(A, Message::RosterCommitted(roster(2)));
    let announced = Some(member_support::announcement(1, A, member_support::lineage(1, 1)));
    c.hear_heartbeat(A, announced, 2);
    let pause = PauseId { term: Term(1), number: 9, primary: A };
    let said = c.hear(A, Message::PauseRequested(pause));
    assert!(said.iter().any(|d| matches!(d, Decision::PauseAgreed(_))), "{said:?}");
    // The operator's word ends the pause, not the silence.
    let by_name = |number| {
        Message::VoteRequested(Box::new(VoteAsk {
            kind: CandidacyKind::OperatorConfirmed,
            ask: ask(A, 2, number, 2),
            position: None,
            system_id: SYSTEM,
            roster: None,
            accepts_loss: false,
            extensions: pgfo_events::VoteExtensions::default(),
        }))
    };
    let said = c.hear(A, by_name(1));
    assert!(matches!(refused(&said), Some(Refusal::SilentAfterRestart { .. })), "{said:?}");
    c.now = c.now.plus_nanos(6 * SECOND);
    assert!(voted(&c.hear(A, by_name(2))));
}

#[test]
fn a_vote_is_not_repeated_after_its_candidacy() {
    let mut w = Member::new(C, true);
    w.led_by_a();
    w.a_confirms_down();
    assert!(voted(&w.hear(B, vote_ask(B, 2))));
    assert!(voted(&w.hear(B, vote_ask(B, 2))), "the reply may have been lost");
    w.hear(B, Message::CandidacyEnded { term: Term(2), nonce: process(B).nonce });
    let said = w.hear(B, vote_ask(B, 2));
    assert!(matches!(refused(&said), Some(Refusal::VotedInTerm { .. })), "{said:?}");
}

/// `B`, which granted and was restarted, so that its own voter is silent (L4); `A` is down, and a first pre-vote has ended.
fn silent_below_a() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    b.hear(A, Message::RenewalRequested(ask(A, 1, 5, 1)));
    b.start(LogFound::Intact);
    b.learn_that_a_is_primary();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    b.a_confirms_down();
    b.pass(Deadline::PreVoteEnds);
    b
}

#[test]
fn no_member_runs_for_election_twice_in_a_term() {
    let mut b = silent_below_a();
    let named = Observation::OperatorRequested(OperatorRequest::Adopt { member: B });
    let opened = |d: &[Decision]| {
        d.iter().find_map(|d| match d {
            Decision::CandidacyOpened { term, .. } => Some(*term),
            _ => None,
        })
    };
    let first = opened(&b.see(named.clone())).expect("it stands");
    let said = b.pass(Deadline::CandidacyEnds);
    assert!(said.iter().any(|d| matches!(d, Decision::CandidacyClosed { .. })), "{said:?}");
    let second = opened(&b.see(named)).expect("it stands again");
    assert!(second > first, "{second} after {first}");
}

/// L6: nothing is promoted before a guard is armed for it. Who has none would hold the lease that it won, and keep the others from
/// standing.
#[test]
fn who_has_no_guard_leaves_the_election_to_others() {
    let lost = Observation::GuardReported(GuardReport::Lost);
    let gives_up = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::LeaseReleased { .. }));
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    let electable = |b: &mut Member| {
        let reported = b.flushed().into_iter().find_map(|d| match d {
            Decision::HeartbeatSent(heartbeat) => Some(heartbeat.electable),
            _ => None,
        });
        reported.expect("a heartbeat")
    };
    b.see(lost.clone());
    assert_eq!(electable(&mut b), Ok(()), "it may just be restarted");
    b.now = b.now.plus_nanos(SECOND);
    assert_eq!(electable(&mut b), Err(Unelectable::Unguarded));
    b.see(Observation::GuardReported(GuardReport::Present { armed: None }));
    assert_eq!(electable(&mut b), Ok(()));

    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let said = b.c_reports(term, 0x200);
    let asked = vote_asked(&said);
    let said = b.hear(C, Message::VoteGranted(asked.expect("it asks for votes")));
    assert!(said.iter().any(|d| matches!(d, Decision::ElectionWon { .. })), "{said:?}");
    b.see(lost);
    assert!(!gives_up(&b.flushed()), "it may just be restarted");
    b.now = b.now.plus_nanos(SECOND);
    let said = b.flushed();
    assert!(gives_up(&said) && !said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. })), "{said:?}");
}

/// S9, M3: the primary was only slow, and its daemon ends in order while another member stands.
#[test]
fn a_pause_ends_a_candidacy_that_is_under_way() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    let asked = b.a_is_silent();
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    b.answers_pre_vote(C, &asked, Verdict::Unreachable);
    let opened = b.pass(Deadline::CandidacyDue);
    let term = opened.iter().find_map(|d| match d {
        Decision::CandidacyOpened { term, .. } => Some(*term),
        _ => None,
    });
    let pause = PauseId { term: Term(1), number: 9, primary: A };
    let agreed = b.hear(A, Message::PauseRequested(pause));
    assert!(agreed.contains(&Decision::PauseAgreed(pause)), "{agreed:?}");
    let term = term.expect("it stands");
    let said = [b.frozen(term, 0x200), b.c_reports(term, 0x200)].concat();
    let why = NoElection::NotElectable(Unelectable::Paused);
    assert!(said.contains(&Decision::ElectionAbandoned { term: Some(term), why }), "{said:?}");
    assert!(!asks_for_votes(&said), "{said:?}");
}

/// What a candidate does about a better placed member.
#[derive(Debug, PartialEq)]
enum Then {
    Valid,
    Yields(MemberId),
    CatchesUpFrom(MemberId),
}

/// `B` stands at 0x200 with priority 100; what it does once the others have reported: who can be promoted or not, at which
/// position, with which priority.
fn heard_by_b(reports: &[(MemberId, bool, u64, u32)]) -> Then {
    let mut b = if reports.len() > 1 { Member::of_four(B) } else { Member::new(B, false) };
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    let asked = b.a_confirms_down();
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    for (other, ..) in reports {
        b.answers_pre_vote(*other, &asked, Verdict::ConfirmedDown);
    }
    b.pass(Deadline::CandidacyDue);
    let mut said = b.frozen(Term(2), 0x200);
    for (from, can, lsn, priority) in reports {
        let electable = if *can { Ok(()) } else { Err(Unelectable::PriorityZero) };
        said.extend(b.reports(*from, Term(2), *lsn, electable, *priority));
    }
    let then = said.iter().find_map(|d| match d {
        Decision::CandidacyYielded { to, .. } => Some(Then::Yields(*to)),
        Decision::CatchUpOrdered { from, .. } => Some(Then::CatchesUpFrom(*from)),
        Decision::VoteRequested(_) => Some(Then::Valid),
        _ => None,
    });
    then.unwrap_or_else(|| panic!("{said:?}"))
}

/// E5, E7: position, then priority, of those that can be promoted; of the others only the WAL that they have.
#[test]
fn a_candidate_gives_way_to_the_better_placed_and_streams_what_others_have() {
    let (more, same, less) = (0x300, 0x200, 0x100);
    assert_eq!(heard_by_b(&[(C, true, more, 1)]), Then::Yields(C));
    assert_eq!(heard_by_b(&[(C, true, same, 101)]), Then::Yields(C));
    assert_eq!(heard_by_b(&[(C, true, same, 99)]), Then::Valid);
    assert_eq!(heard_by_b(&[(C, true, less, 101)]), Then::Valid);
    assert_eq!(heard_by_b(&[(C, false, more, 101)]), Then::CatchesUpFrom(C));
    assert_eq!(heard_by_b(&[(C, false, same, 101)]), Then::Valid);
    let d = MemberId(3);
    assert_eq!(heard_by_b(&[(C, true, more, 1), (d, true, more + 1, 1)]), Then::Yields(d));
    assert_eq!(heard_by_b(&[(C, true, more + 1, 1), (d, true, more, 1)]), Then::Yields(C));
    // Who can be promoted goes first, though another has more.
    assert_eq!(heard_by_b(&[(C, false, more + 1, 1), (d, true, more, 1)]), Then::Yields(d));
    assert_eq!(heard_by_b(&[(C, true, more, 1), (d, false, more + 1, 1)]), Then::Yields(C));
    assert_eq!(heard_by_b(&[(C, false, more, 1), (d, false, more + 1, 1)]), Then::CatchesUpFrom(d));
    assert_eq!(heard_by_b(&[(C, false, more + 1, 1), (d, false, more, 1)]), Then::CatchesUpFrom(C));
}

/// L4, E10: its own voter may have promised another something before the restart, and says nothing yet.
#[test]
fn who_is_named_wins_by_the_others_votes_while_its_own_voter_is_silent() {
    let mut b = silent_below_a();
    let said = b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
    let asked = vote_asked(&said);
    assert!(matches!(refused(&said), Some(Refusal::SilentAfterRestart { .. })), "{said:?}");
    let asked = asked.expect("it stands");
    b.hear(A, Message::VoteGranted(asked));
    let said = b.hear(C, Message::VoteGranted(asked));
    assert!(said.iter().any(|d| matches!(d, Decision::ElectionWon { .. })), "{said:?}");
    assert!(!said.iter().any(|d| matches!(d, Decision::PromotionOrderedOf { .. })), "{said:?}");
}

#[test]
fn who_is_heard_is_connected_though_the_news_of_that_was_lost() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.see(Observation::PeerDisconnected { member: C, refused: false });
    assert!(b.view.heartbeat(C).is_none());
    b.hear_heartbeat(C, None, 1);
    assert!(b.view.heartbeat(C).is_some());
}

/// E5: a foreign PostgreSQL, put in a standby's place, holds nothing of this cluster that could be lost.
#[test]
fn a_voter_compares_only_wal_of_its_own_cluster() {
    let votes = |system_id: SystemId| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        c.a_confirms_down();
        assert!(freezes(&c.hear(B, vote_ask(B, 2))));
        let (lsn, timeline) = (Some(Lsn(0x900)), Timeline(1));
        let outcome = FreezeOutcome::FrozenOn { lsn, settled: true, system_id, timeline };
        voted(&c.see(Observation::FreezeCompleted { term: Term(2), outcome }))
    };
    assert!(votes(SystemId(8)));
    assert!(!votes(SYSTEM), "it has more than the candidate");
}
