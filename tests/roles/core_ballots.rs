//! What a voter is asked for, and why it refuses: one condition at a time (E6, E7, E10, L3, L5).

use crate::member_support;

use crate::core_candidate::{asks_without_its_own_vote, streaming};
use crate::core_lines::winner;
use crate::core_voter::{catches_up, freezes, grants, loses_a, request, votes, witness};
use member_support::{
    A, B, C, Member, SECOND, announcement, answer, ask, frozen_on, lineage, process, roster, vote_ask, voted,
};
use pgfo_events::CandidacyKind::{Failover, FirstAdoption, OperatorAdoption, OperatorConfirmed};
use pgfo_events::{
    Answer, Decision, FreezeOutcome, Incarnation, LeaseAsk, Lineage, LogFound, Lsn, MemberId, Message,
    Observation, Position, ProcessIdentity, Refusal, Roster, Settings, Term, Timeline, Unelectable, VoteAsk,
};

fn asked(request: VoteAsk) -> Message {
    Message::VoteRequested(Box::new(request))
}

/// The vote among those decisions: what the voter had itself, and what is lost by it.
fn cast(said: &[Decision]) -> Option<(Option<Position>, u64)> {
    said.iter().find_map(|d| match d {
        Decision::VoteGranted { own, loss_bytes, .. } => Some((*own, *loss_bytes)),
        _ => None,
    })
}

/// E6: a candidacy may be long over by then. Whoever still stands asks again.
#[test]
fn a_restarted_voter_answers_no_request_from_before() {
    let votes = |restarts: bool| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        c.probe_own(streaming(1));
        c.a_confirms_down();
        assert!(member_support::freezes(&c.hear(B, vote_ask(B, 2))));
        if restarts {
            c.start(LogFound::Intact);
            c.learn_that_a_is_primary();
            c.a_confirms_down();
            assert!(member_support::freezes(&c.probe_own(answer(true, 5))), "its promise stands");
        }
        voted(&c.frozen(Term(2), 0x200))
    };
    assert!(votes(false) && !votes(true));
}

/// E7: it was to stream what it lacks, and stood still for another since.
#[test]
fn a_member_that_froze_for_a_better_one_freezes_for_the_next() {
    let (mut b, term) = catches_up();
    assert_eq!(freezes(&mut b, A, term.0 + 1), Ok(()));
    b.frozen(Term(term.0 + 1), 0x200);
    b.hear_of_postgres(C, |_| {});
    assert_eq!(freezes(&mut b, C, term.0 + 2), Ok(()));
}

/// E7: a freeze that was under way when it began to stream says nothing of where it stands now.
#[test]
fn a_member_that_began_to_stream_while_it_froze_freezes_again() {
    let (mut b, ask) = asks_without_its_own_vote();
    assert!(member_support::freezes(&b.probe_own(streaming(1))), "its receiver runs again");
    let own = Position { lineage: lineage(1, 1), lsn: Lsn(0x300) };
    let said =
        b.hear(C, Message::VoteRefused(Box::new(ask), Refusal::PositionBehind { own, electable: false }));
    assert!(said.iter().any(|d| matches!(d, Decision::CatchUpOrdered { from: C, .. })), "{said:?}");
    // The primary's daemon is well again, so that it may vote.
    b.electable = Err(Unelectable::Primary);
    b.hear_heartbeat(A, Some(announcement(1, A, lineage(1, 1))), 1);
    assert!(member_support::freezes(&b.hear(A, vote_ask(A, ask.term.0))));
}

/// E10: `A` has a roster, so there was a primary, though nobody remembers which.
#[test]
fn no_member_is_adopted_where_a_roster_is_left() {
    for kind in [FirstAdoption, OperatorAdoption, OperatorConfirmed] {
        for (left, expected) in [(0, Ok(())), (1, Err(Refusal::NotRegistered))] {
            let mut c = Member::new(C, false);
            c.hear_heartbeat(A, None, left);
            c.hear_heartbeat(B, None, 0);
            c.probe_own(answer(true, 5));
            let mut first = VoteAsk { roster: Some(roster(1)), ..request(kind, B, 1) };
            first.ask.roster_number = 0;
            assert_eq!(votes(&mut c, B, &first), expected, "{kind:?}, roster {left}");
        }
    }
}

/// I2: its daemon would not fence what answers there. The operator may have looked himself.
#[test]
fn beside_a_primary_that_was_not_shown_only_the_operator_who_confirms_is_heard() {
    for (kind, expected) in
        [(OperatorConfirmed, Ok(())), (OperatorAdoption, Err(Refusal::PostgresNotShown { member: A }))]
    {
        let mut c = witness();
        loses_a(&mut c);
        c.electable = Err(Unelectable::PostgresNotShown);
        c.hear_heartbeat(A, Some(announcement(1, A, lineage(1, 1))), 1);
        assert_eq!(votes(&mut c, B, &request(kind, B, 2)), expected, "{kind:?}");
    }
}

/// E7: bytes that the newer line left behind are no loss of this election.
#[test]
fn more_bytes_on_an_older_line_are_no_loss() {
    let lost = |line: Lineage| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        let ahead = Some(Lsn(0x300));
        c.probe_own(Answer { received: ahead, replayed: ahead, ..streaming(1) });
        c.see(Observation::PostmasterGone { sealed: false });
        c.a_confirms_down();
        let position = Some(Position { lineage: line, lsn: Lsn(0x200) });
        c.hear(B, asked(VoteAsk { position, ..request(Failover, B, 3) }));
        let outcome = FreezeOutcome::NothingRuns;
        cast(&c.see(Observation::FreezeCompleted { term: Term(3), outcome })).expect("it votes").1
    };
    assert_eq!((lost(lineage(1, 1)), lost(lineage(2, 2))), (0x100, 0));
}

/// E7: a loss is accepted of a voter that could not be elected itself for good. Else it is the better one.
#[test]
fn a_loss_is_accepted_only_where_no_member_could_save_it() {
    let loss = |change: fn(&mut Settings), accepts_loss: bool| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        let ahead = Some(Lsn(0x300));
        c.probe_own(Answer { received: ahead, replayed: ahead, ..streaming(1) });
        c.reload(change);
        c.a_confirms_down();
        c.hear(B, asked(VoteAsk { accepts_loss, ..request(Failover, B, 2) }));
        cast(&c.see(Observation::FreezeCompleted { term: Term(2), outcome: frozen_on(0x300, 1) }))
            .map(|(_, bytes)| bytes)
    };
    assert_eq!(loss(|s| s.priority = 0, true), Some(0x100));
    assert_eq!(loss(|s| s.priority = 0, false), None, "it can be streamed first");
    assert_eq!(loss(|_| {}, true), None, "it may stand itself");
}

/// E7: of bytes on a line that it does not know, a voter says that nobody can stream them. Asked once more, it gives them up.
#[test]
fn bytes_of_an_unknown_line_are_given_up_when_that_is_said() {
    let votes = |accepts_loss: bool| {
        let mut b = Member::new(B, false);
        b.hear(A, Message::RosterCommitted(roster(1)));
        for peer in b.peers() {
            b.hear_heartbeat(peer, Some(winner()), 1);
        }
        b.flushed();
        b.probe_own(Answer { timeline: Some(Timeline(2)), ..answer(true, 5) });
        let boot_id = process(C).boot_id;
        b.hear(C, Message::ConfirmedDown { term: winner().term, boot_id, postmaster_started: 1 });
        let position = Some(Position { lineage: winner().lineage, lsn: Lsn(0x200) });
        b.hear(A, asked(VoteAsk { position, accepts_loss, ..request(Failover, A, 3) }));
        cast(&b.see(Observation::FreezeCompleted { term: Term(3), outcome: frozen_on(0x300, 2) }))
    };
    let own = Position { lineage: Lineage::UNKNOWN, lsn: Lsn(0x300) };
    assert_eq!(votes(true), Some((Some(own), 0x100)));
    assert_eq!(votes(false), None);
}

/// L5: whom it had promised that term before was another.
#[test]
fn the_first_grant_to_a_winner_is_flushed_though_the_loser_was_voted_for() {
    let mut c = witness();
    loses_a(&mut c);
    assert_eq!(votes(&mut c, B, &request(Failover, B, 2)), Ok(()));
    c.now = c.now.plus_nanos(60 * SECOND);
    c.flushed();
    let said = c.hear(A, Message::LeaseRequested(ask(A, 2, 9, 1)));
    let first = said.iter().find_map(|d| match d {
        Decision::LeaseGranted { first, .. } => Some(*first),
        _ => None,
    });
    assert_eq!(first, Some(true), "{said:?}");
}

/// What `C` answers to this request for a lease.
fn refuses(c: &mut Member, from: MemberId, asked: LeaseAsk) -> Option<Refusal> {
    let said = c.hear(from, Message::LeaseRequested(asked));
    said.iter().find_map(|d| if let Decision::LeaseRefused { why, .. } = d { Some(*why) } else { None })
}

/// L3: requests are counted by the log that makes them.
#[test]
fn a_log_that_was_recreated_is_not_taken_for_late() {
    let refused = |fresh: bool| {
        let mut c = witness();
        loses_a(&mut c);
        let mut candidacy = request(Failover, B, 5);
        candidacy.ask.number = 9;
        assert_eq!(votes(&mut c, B, &candidacy), Ok(()));
        c.now = c.now.plus_nanos(60 * SECOND);
        let mut asked = ask(B, 4, 1, 1);
        if fresh {
            let mut logs = Roster { number: 2, ..roster(2) };
            logs.incarnations[usize::from(B.0)] = Some(Incarnation(77));
            c.hear(A, Message::RosterCommitted(logs));
            asked.process = ProcessIdentity { incarnation: Incarnation(77), ..process(B) };
            asked.roster_number = 2;
        }
        refuses(&mut c, B, asked)
    };
    assert_eq!(refused(false), Some(Refusal::Overtaken { term: Term(5) }));
    assert_eq!(refused(true), None);
}

/// The operator is told who stands in the way: a candidate that hears of a promise waits for its end.
#[test]
fn a_member_that_is_refused_for_anothers_promise_is_informed_so() {
    let mut c = witness();
    loses_a(&mut c);
    assert_eq!(grants(&mut c, B, 3), Ok(()));
    let why = refuses(&mut c, A, ask(A, 1, 1, 1));
    assert!(matches!(why, Some(Refusal::PromiseValid { holder: B, .. })), "{why:?}");
    let why = freezes(&mut c, A, 2);
    assert!(matches!(why, Err(Refusal::PromiseValid { holder: B, .. })), "{why:?}");
}

/// M1: only a heartbeat tells whether others remember more of this log than there is.
#[test]
fn a_restarted_voter_hears_a_candidate_before_it_votes_for_it() {
    let mut c = witness();
    c.start(LogFound::Intact);
    c.a_confirms_down();
    assert_eq!(votes(&mut c, B, &request(Failover, B, 2)), Err(Refusal::NoHeartbeatYet));
    c.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
    assert_eq!(votes(&mut c, B, &request(Failover, B, 2)), Ok(()));
}
