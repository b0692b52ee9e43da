//! The candidate: what it makes of an answer, one condition at a time. Stepped record by record.

use member_support::{
    A, B, C, Member, SECOND, SYSTEM, announcement, answer, leads, lineage, process, roster, vote_ask,
    vote_asked,
};
use pgfo_core::Nanos;
use pgfo_events::{
    Announcement, Answer, CandidacyKind, Deadline, Decision, Fencing, FlushedMark, FollowOutcome,
    GuardReport, Heartbeat, LeaseAsk, Lineage, LogFound, Lsn, MemberId, Message, NoElection, Observation,
    OperatorRequest, Position, PostgresIdentity, PostgresState, PreVoteResponse, ProbeFailure, ProbeKind,
    ProbeReport, Refusal, Term, Timeline, Unelectable, Verdict,
};
use pgfo_replay::Seq;
use std::sync::Arc;

use crate::member_support;

const D: MemberId = MemberId(3);

/// What a candidate does about an answer.
#[derive(Debug, PartialEq)]
pub(crate) enum Then {
    AsksForVotes,
    YieldsTo(MemberId),
    StreamsFrom(MemberId),
    GivesUp,
    GoesOn,
}

pub(crate) fn then(said: &[Decision]) -> Then {
    let found = said.iter().find_map(|d| match d {
        Decision::CandidacyYielded { to, .. } => Some(Then::YieldsTo(*to)),
        Decision::CatchUpOrdered { from, .. } => Some(Then::StreamsFrom(*from)),
        Decision::ElectionAbandoned { .. } => Some(Then::GivesUp),
        Decision::VoteRequested(_) => Some(Then::AsksForVotes),
        _ => None,
    });
    found.unwrap_or(Then::GoesOn)
}

pub(crate) fn wins(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::ElectionWon { .. }))
}

pub(crate) fn promotes(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::PromotionOrderedOf { .. }))
}

pub(crate) fn opened(said: &[Decision]) -> Term {
    let term = said.iter().find_map(|d| match d {
        Decision::CandidacyOpened { term, .. } => Some(*term),
        _ => None,
    });
    term.unwrap_or_else(|| panic!("it does not stand: {said:?}"))
}

pub(crate) fn announced(said: &[Decision]) -> Option<Announcement> {
    said.iter().find_map(|d| match d {
        Decision::PrimaryAnnounced(a) => Some(*a),
        _ => None,
    })
}

pub(crate) fn on(line: Lineage, lsn: u64) -> Position {
    Position { lineage: line, lsn: Lsn(lsn) }
}

pub(crate) fn streaming(timeline: u32) -> Answer {
    Answer { timeline: Some(Timeline(timeline)), streaming: true, receiver: true, ..answer(true, 5) }
}

pub(crate) fn named(member: MemberId) -> Observation {
    Observation::OperatorRequested(OperatorRequest::Adopt { member })
}

pub(crate) fn elsewhere() -> Observation {
    let identity = PostgresIdentity::Elsewhere { directory: "/elsewhere".to_owned() };
    Observation::PostgresIdentified { postmaster_started: 5, identity }
}

pub(crate) fn catch_panics(member: &mut Member, term: Term) -> Vec<Decision> {
    let until = member.now.plus_nanos(4 * SECOND);
    member.see(Observation::GuardReported(GuardReport::Armed { term, until }))
}

/// `B`, a standby of `A`, which is gone; and what it asks the others.
pub(crate) fn orphan() -> (Member, Vec<Decision>) {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    let asked = b.a_confirms_down();
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    (b, asked)
}

/// The daemon beside the old primary says that it would not fence what answers there (I2): nobody votes while it does.
fn a_is_not_shown(b: &mut Member) {
    b.electable = Err(Unelectable::PostgresNotShown);
    b.hear_heartbeat(A, Some(announcement(1, A, lineage(1, 1))), 1);
}

/// What somebody answers in a pre-vote who holds the primary down.
pub(crate) fn answers_pre_vote(
    of: &mut Member,
    from: MemberId,
    asked: &[Decision],
    change: impl FnOnce(&mut PreVoteResponse),
) -> Vec<Decision> {
    let number = asked.iter().find_map(|d| match d {
        Decision::PreVoteAsked { number, .. } => Some(*number),
        _ => None,
    });
    let mut response = PreVoteResponse {
        nonce: process(of.me).nonce,
        number: number.unwrap_or_else(|| panic!("it does not ask: {asked:?}")),
        about: of.view.announced_term(),
        verdict: Verdict::ConfirmedDown,
        promise: None,
        able: Ok(()),
        term_seen: Term(1),
        position: None,
        electable: Err(Unelectable::PriorityZero),
        priority: 0,
        roster_number: 1,
    };
    change(&mut response);
    of.hear(from, Message::PreVoteAnswered(Box::new(response)))
}

/// `C` answers what was asked, and the member stands: in which term.
pub(crate) fn runs_for_election(b: &mut Member, asked: &[Decision]) -> Term {
    answers_pre_vote(b, C, asked, |_| {});
    opened(&b.pass(Deadline::CandidacyDue))
}

/// The candidacy before is over, and the member stands again.
pub(crate) fn runs_again(b: &mut Member) -> Term {
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    b.now = b.now.plus_nanos(5 * SECOND);
    let asked = b.flushed();
    runs_for_election(b, &asked)
}

/// `B` is frozen at 0x200, and `C` reports where it stands, that it can be promoted or not, and its priority.
pub(crate) fn compares(
    b: &mut Member,
    term: Term,
    theirs: Position,
    can: bool,
    priority: u32,
) -> Vec<Decision> {
    let mut said = b.frozen(term, 0x200);
    said.extend(b.hear(
        C,
        Message::FreezeReported {
            term,
            nonce: process(b.me).nonce,
            position: Some(theirs),
            electable: if can { Ok(()) } else { Err(Unelectable::PriorityZero) },
            priority,
        },
    ));
    said
}

// ---- comparing (E5, E7) ---------------------------------------------------------------------

#[test]
fn the_operators_word_outweighs_more_wal_but_no_newer_line() {
    let (own, newer) = (lineage(1, 1), lineage(2, 2));
    let cases = [
        (false, own, true, Then::YieldsTo(C)),
        (true, own, true, Then::StreamsFrom(C)),
        (true, newer, true, Then::YieldsTo(C)),
        (true, own, false, Then::StreamsFrom(C)),
    ];
    for (is_named, line, can, expected) in cases {
        let (mut b, asked) = orphan();
        let term = runs_for_election(&mut b, &asked);
        if is_named {
            b.see(named(B));
        }
        let said = compares(&mut b, term, on(line, 0x300), can, 100);
        assert_eq!(then(&said), expected, "named: {is_named}, {line:?}, can be promoted: {can}");
    }
}

/// `B` gave way twice to `C`, which was heard by too few: the term of its third candidacy.
fn yielded_twice() -> (Member, Term) {
    let (mut b, asked) = orphan();
    let mut term = runs_for_election(&mut b, &asked);
    for _ in 0..2 {
        let said = compares(&mut b, term, on(lineage(1, 1), 0x200), true, 101);
        assert_eq!(then(&said), Then::YieldsTo(C));
        term = runs_again(&mut b);
    }
    (b, term)
}

/// It was to stream from `C` what that one has more, and could not: its next candidacy, which accepts the loss.
pub(crate) fn streams_in_vain(b: &mut Member, term: Term, can: bool) -> Term {
    let said = compares(b, term, on(lineage(1, 1), 0x300), can, 100);
    assert_eq!(then(&said), Then::StreamsFrom(C));
    let outcome = FollowOutcome::Failed { why: "no connection".to_owned() };
    let asked = b.see(Observation::CatchUpCompleted { term, outcome });
    runs_for_election(b, &asked)
}

#[test]
fn a_member_that_gave_way_twice_in_vain_runs_for_election_if_it_gives_up_no_wal() {
    let (own, newer) = (lineage(1, 1), lineage(2, 2));
    let cases = [
        (false, on(own, 0x200), Then::AsksForVotes),
        (false, on(own, 0x300), Then::StreamsFrom(C)),
        (false, on(newer, 0x100), Then::YieldsTo(C)),
        (true, on(own, 0x200), Then::AsksForVotes),
        (true, on(own, 0x300), Then::YieldsTo(C)),
    ];
    for (in_vain, theirs, expected) in cases {
        let (mut b, mut term) = yielded_twice();
        if in_vain {
            term = streams_in_vain(&mut b, term, true);
        }
        let said = compares(&mut b, term, theirs, true, 101);
        assert_eq!(then(&said), expected, "streamed in vain: {in_vain}, C at {theirs:?}");
    }
}

/// L8: whoever froze for it is told that it no longer stands.
#[test]
fn a_candidate_whose_postgresql_ends_closes_its_candidacy() {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    b.frozen(term, 0x200);
    b.see(Observation::PostmasterGone { sealed: false });
    let said = b.c_reports(term, 0x200);
    let why = NoElection::NotElectable(Unelectable::PostgresDown);
    assert!(said.contains(&Decision::ElectionAbandoned { term: Some(term), why }), "{said:?}");
    assert!(said.iter().any(|d| matches!(d, Decision::CandidacyClosed { term: t, .. } if *t == term)));
}

/// M1: another remembers more of its log than there is.
#[test]
fn a_candidate_whose_log_was_rolled_back_closes_its_candidacy() {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    b.heard = Seq(10_000);
    let mut said = b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    said.extend(b.frozen(term, 0x200));
    said.extend(b.c_reports(term, 0x200));
    let why = NoElection::NotElectable(Unelectable::NotRegistered);
    assert!(said.contains(&Decision::ElectionAbandoned { term: Some(term), why }), "{said:?}");
}

#[test]
fn a_candidate_that_its_own_voter_does_not_freeze_for_gives_up_at_once() {
    let (mut b, asked) = orphan();
    answers_pre_vote(&mut b, C, &asked, |_| {});
    b.now = b.now.plus_nanos(3 * SECOND);
    a_is_not_shown(&mut b);
    let said = b.see(Observation::DeadlinePassed(Deadline::CandidacyDue));
    let (term, refused) = (Some(opened(&said)), vec![(B, Refusal::PostgresNotShown { member: A })]);
    let why = NoElection::TooFewVotes { granted: vec![], refused, needed: 2 };
    assert!(said.contains(&Decision::ElectionAbandoned { term, why }), "{said:?}");

    // What it refuses another is no answer to itself.
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    let late = Message::FreezeRequested { term: Term(1), nonce: process(C).nonce, roster_number: 1 };
    let said = b.hear(C, late);
    assert!(said.iter().any(|d| matches!(d, Decision::FreezeRefused { to: C, .. })), "{said:?}");
    assert_eq!(then(&compares(&mut b, term, on(lineage(1, 1), 0x200), false, 0)), Then::AsksForVotes);
}

// ---- refused votes (E6, E7) -----------------------------------------------------------------

/// `B` asks for votes; `C` has reported no more than it has.
pub(crate) fn asks() -> (Member, LeaseAsk) {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    let ask = vote_asked(&compares(&mut b, term, on(lineage(1, 1), 0x200), false, 0));
    (b, ask.expect("it asks for votes"))
}

fn asks_beside_c() -> (Member, LeaseAsk) {
    let (mut b, term) = yielded_twice();
    let ask = vote_asked(&compares(&mut b, term, on(lineage(1, 1), 0x200), true, 101));
    (b, ask.expect("it asks for votes"))
}

fn asks_with_a_loss() -> (Member, LeaseAsk) {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    let term = streams_in_vain(&mut b, term, false);
    let ask = vote_asked(&compares(&mut b, term, on(lineage(1, 1), 0x300), false, 0));
    (b, ask.expect("it asks for votes"))
}

/// `B` asks for votes, and its own voter refuses.
pub(crate) fn asks_without_its_own_vote() -> (Member, LeaseAsk) {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    b.frozen(term, 0x200);
    b.hear(A, Message::FreezeRefused { term, nonce: process(B).nonce, why: Refusal::Unsettled });
    a_is_not_shown(&mut b);
    let said = b.c_reports(term, 0x200);
    let refuses = |d: &Decision| matches!(d, Decision::VoteRefused { candidate: B, .. });
    assert!(said.iter().any(refuses), "{said:?}");
    let ask = vote_asked(&said);
    (b, ask.expect("it asks for votes"))
}

#[test]
fn who_is_refused_for_more_wal_streams_it_if_it_can_and_may() {
    type Case = (fn() -> (Member, LeaseAsk), Lineage, bool, Then);
    let own = lineage(1, 1);
    let cases: [Case; 5] = [
        (asks, own, true, Then::YieldsTo(A)),
        (asks, own, false, Then::StreamsFrom(A)),
        (asks, Lineage::UNKNOWN, false, Then::GoesOn),
        // It gave way twice in vain: it streams even from who could be promoted.
        (asks_beside_c, own, true, Then::StreamsFrom(A)),
        (asks_with_a_loss, own, false, Then::GoesOn),
    ];
    for (n, (asks, line, electable, expected)) in cases.into_iter().enumerate() {
        let (mut b, ask) = asks();
        let why = Refusal::PositionBehind { own: on(line, 0x300), electable };
        let said = b.hear(A, Message::VoteRefused(Box::new(ask), why));
        assert_eq!(then(&said), expected, "case {n}: {said:?}");
    }
}

/// `C` stands in the same term, and asks for a vote that waits for the freeze which `B` waits for, too: `B` votes, and asks,
/// on the same news. Whoever voted for it could not vote for `C` for as long as a lease.
#[test]
fn a_candidate_does_not_compete_with_whom_it_votes_for() {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    let (nonce, why) = (process(B).nonce, Refusal::FrozenForTerm(term));
    b.hear(C, Message::FreezeRefused { term, nonce, why });
    b.hear(C, vote_ask(C, term.0));
    let said = b.frozen(term, 0x200);
    let votes = |d: &Decision| matches!(d, Decision::VoteGranted { candidate: C, .. });
    assert!(said.iter().any(votes), "{said:?}");
    let closes = |d: &Decision| matches!(d, Decision::CandidacyClosed { term: t, .. } if *t == term);
    assert!(said.iter().any(closes), "{said:?}");
}

/// H4: its candidacy is vain by then, and what ends it is an event of its own, or the deadline in time.
#[test]
fn an_early_deadline_does_not_end_a_vain_candidacy() {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    b.frozen(term, 0x200);
    let said = b.hear(C, vote_ask(C, term.0));
    assert!(said.iter().any(|d| matches!(d, Decision::VoteGranted { candidate: C, .. })), "{said:?}");
    let early = b.see(Observation::DeadlinePassed(Deadline::FreezeEnds));
    assert!(early.is_empty(), "{early:?}");
    let said = b.pass(Deadline::FreezeEnds);
    assert!(said.iter().any(|d| matches!(d, Decision::CandidacyClosed { .. })), "{said:?}");
}

/// E7: a loss that was accepted once is accepted again, unless what would be lost can be streamed by now.
#[test]
fn an_accepted_loss_is_accepted_until_a_voter_says_that_it_can_be_streamed() {
    let behind = |line, electable| Refusal::PositionBehind { own: on(line, 0x300), electable };
    let (own, unknown) = (lineage(1, 1), Lineage::UNKNOWN);
    let cases = [
        (vec![(C, behind(own, false))], Then::StreamsFrom(C)),
        (vec![(C, behind(unknown, false))], Then::AsksForVotes),
        (vec![(C, Refusal::LogStalled)], Then::AsksForVotes),
        (vec![(A, behind(unknown, false)), (C, behind(own, true))], Then::AsksForVotes),
    ];
    for (refusals, expected) in cases {
        let (mut b, ask) = asks_with_a_loss();
        for (from, why) in &refusals {
            b.hear(*from, Message::VoteRefused(Box::new(ask), *why));
        }
        b.pass(Deadline::CandidacyEnds);
        let term = runs_again(&mut b);
        let said = compares(&mut b, term, on(own, 0x300), false, 0);
        assert_eq!(then(&said), expected, "after {refusals:?}");
    }
}

/// `B`, one of four, asks for votes: its request, and its own vote.
fn asks_three() -> (Member, LeaseAsk, Decision) {
    let mut b = Member::of_four(B);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    let asked = b.a_confirms_down();
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    answers_pre_vote(&mut b, D, &asked, |_| {});
    let term = runs_for_election(&mut b, &asked);
    b.reports(D, term, 0x200, Err(Unelectable::PriorityZero), 0);
    let said = compares(&mut b, term, on(lineage(1, 1), 0x200), false, 0);
    let own = said.iter().find(|d| matches!(d, Decision::VoteGranted { candidate: B, .. })).cloned();
    let ask = vote_asked(&said);
    (b, ask.expect("it asks for votes"), own.expect("its own vote"))
}

/// E7: who streams what it lacks refused to freeze, and that came late.
#[test]
fn a_candidate_gives_up_for_who_catches_up_unless_that_one_voted() {
    type Case = (fn(&mut Member, LeaseAsk), fn(&mut Term, &mut u64), Then);
    let nothing = |_: &mut Member, _| {};
    let cases: [Case; 5] = [
        (nothing, |_, _| {}, Then::GivesUp),
        (nothing, |term, _| term.0 -= 1, Then::GoesOn),
        (nothing, |_, nonce| *nonce += 1, Then::GoesOn),
        (|b, ask| drop(b.hear(C, Message::VoteGranted(ask))), |_, _| {}, Then::GoesOn),
        (|b, _| drop(b.see(named(B))), |_, _| {}, Then::GoesOn),
    ];
    for (n, (happens, change, expected)) in cases.into_iter().enumerate() {
        let (mut b, ask, _) = asks_three();
        happens(&mut b, ask);
        let (mut term, mut nonce) = (ask.term, process(B).nonce);
        change(&mut term, &mut nonce);
        let said = b.hear(C, Message::FreezeRefused { term, nonce, why: Refusal::CatchingUp });
        assert_eq!(then(&said), expected, "case {n}: {said:?}");
    }
}

// ---- counting votes (E6) --------------------------------------------------------------------

#[test]
fn a_vote_counts_once_however_often_it_is_sent() {
    let (mut b, ask, own) = asks_three();
    assert!(!wins(&b.hear(C, Message::VoteGranted(ask))));
    assert!(!wins(&b.hear(C, Message::VoteGranted(ask))), "two of four");
    b.decides_again(own);
    assert!(!wins(&b.hear(C, Message::VoteGranted(ask))), "two of four");
    assert!(wins(&b.hear(D, Message::VoteGranted(ask))));
}

#[test]
fn its_own_vote_counts_for_the_candidacy_that_it_was_given_to() {
    let (_, _, own) = asks_three();
    let elected = |change: fn(&mut LeaseAsk)| {
        let (mut b, ask) = asks_without_its_own_vote();
        let Decision::VoteGranted { candidate, position, own, verdict, loss_bytes, until, .. } = own.clone()
        else {
            unreachable!()
        };
        let mut voted_on = ask;
        change(&mut voted_on);
        let ask_of_vote = Box::new(voted_on);
        b.decides_again(Decision::VoteGranted {
            candidate,
            ask: ask_of_vote,
            position,
            own,
            verdict,
            loss_bytes,
            until,
        });
        wins(&b.hear(A, Message::VoteGranted(ask)))
    };
    assert!(elected(|_| {}));
    assert!(!elected(|ask| ask.number -= 1));
}

/// The operator took its vote from `C` while that one's answer was on its way.
#[test]
fn only_who_has_a_vote_by_now_is_counted() {
    let (mut b, ask) = asks();
    b.reload(|s| s.members[usize::from(C.0)].votes = false);
    assert!(!wins(&b.hear(C, Message::VoteGranted(ask))));
    let said = b.hear(A, Message::VoteGranted(ask));
    let voters = said.iter().find_map(|d| match d {
        Decision::ElectionWon { voters, .. } => Some(voters.clone()),
        _ => None,
    });
    assert_eq!(voters, Some(vec![B, A]), "{said:?}");

    let (mut b, ask) = asks();
    b.reload(|s| s.members[usize::from(C.0)].votes = false);
    let refuses = |b: &mut Member, from, why| then(&b.hear(from, Message::VoteRefused(Box::new(ask), why)));
    assert_eq!(refuses(&mut b, C, Refusal::NoVoter), Then::GoesOn);
    assert_eq!(refuses(&mut b, A, Refusal::LogStalled), Then::GivesUp);
}

/// L6: a win would arm the guard, which is told to stand down.
#[test]
fn a_primary_whose_daemon_ends_wins_nothing_above_itself() {
    let stops = |a: &mut Member| a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    let elected = |happens: &dyn Fn(&mut Member)| {
        let mut a = Member::new(A, false);
        a.reload(|s| s.freeze_timeout = Nanos(60 * SECOND));
        a.adopt_first();
        a.renew();
        a.term_seen = Term(5);
        a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        let ask = vote_asked(&a.flushed());
        happens(&mut a);
        wins(&a.hear(B, Message::VoteGranted(ask.expect("it stands above"))))
    };
    let ends = |a: &mut Member| {
        let said = stops(a);
        let pause = said.iter().find_map(|d| match d {
            Decision::PauseRequested(pause) => Some(*pause),
            _ => None,
        });
        a.hear(B, Message::PauseAgreed(pause.expect("it asks for a pause")));
        let said = a.see(Observation::GuardReported(GuardReport::StoodDown));
        assert!(said.contains(&Decision::StopAllowed), "{said:?}");
    };
    let stays = |a: &mut Member| {
        stops(a);
        let said = a.pass(Deadline::PauseEnds);
        assert!(said.iter().any(|d| matches!(d, Decision::StopRefused { .. })), "{said:?}");
    };
    assert!(elected(&|_| {}));
    assert!(!elected(&|a| drop(stops(a))), "it asks for a pause");
    assert!(!elected(&ends), "its guard has stood down");
    assert!(elected(&stays), "nobody agreed: its daemon stays");
}

// ---- waiting (E1, E5, E7) -------------------------------------------------------------------

/// Who is connected and does not answer in time is given more, within bounds.
#[test]
fn the_time_for_answers_is_doubled_while_they_come_late() {
    let waits_ms = |least_ms: u64, most_ms: u64| {
        let mut b = Member::new(B, false);
        b.reload(|s| {
            s.testimony_timeout = Nanos::from_millis(least_ms);
            s.freeze_timeout = Nanos::from_millis(most_ms);
        });
        b.led_by_a();
        b.probe_own(Answer { streaming: true, ..answer(true, 5) });
        b.a_confirms_down();
        let (mut asked_at, mut waited) = (b.now, Vec::new());
        for _ in 0..11 {
            let ends_at = b.due(Deadline::PreVoteEnds).expect("it asks the others");
            waited.push(ends_at.nanos_since(asked_at) / 1_000_000);
            b.now = b.now.max(ends_at);
            let said = b.see(Observation::DeadlinePassed(Deadline::PreVoteEnds));
            assert_eq!(then(&said), Then::GivesUp, "{said:?}");
            b.now = b.now.plus_nanos(5 * SECOND);
            b.flushed();
            asked_at = b.now;
        }
        waited
    };
    assert_eq!(waits_ms(150, 2_000)[..6], [150, 300, 600, 1_200, 2_000, 2_000]);
    assert_eq!(waits_ms(1, 60_000), [1, 2, 4, 8, 16, 32, 64, 128, 256, 256, 256]);
}

/// E5: a lost host costs no more than a lease either.
#[test]
fn a_better_placed_standby_that_starts_is_waited_for_as_long_as_a_lease() {
    let starts = |t: &mut PreVoteResponse| {
        t.position = Some(on(lineage(1, 1), 0x300));
        t.electable = Err(Unelectable::PostgresDown);
    };
    let planned = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::ElectionPlanned { .. }));
    let plans = |early_ns: u64| {
        let (mut b, asked) = orphan();
        let said = answers_pre_vote(&mut b, C, &asked, starts);
        let waits = |d: &Decision| {
            matches!(d, Decision::ElectionAbandoned { why: NoElection::BetterStarts { .. }, .. })
        };
        assert!(said.iter().any(waits), "{said:?}");
        let over = b.now.plus_nanos(b.settings.lease_duration.0);
        b.now = b.now.plus_nanos(2 * SECOND);
        let asked = b.flushed();
        // Each record is a millisecond after the one before.
        b.now = pgfo_core::BootNanos(over.0 - SECOND / 1_000 - early_ns);
        planned(&answers_pre_vote(&mut b, C, &asked, starts))
    };
    assert!(!plans(1));
    assert!(plans(0));
    let (mut b, asked) = orphan();
    b.see(named(B));
    assert!(planned(&answers_pre_vote(&mut b, C, &asked, starts)), "the operator does not wait for it");

    // The primary is back, and fails again: that is another failure, for which the standby is waited for anew.
    let (mut b, asked) = orphan();
    answers_pre_vote(&mut b, C, &asked, starts);
    b.now = b.now.plus_nanos(b.settings.lease_duration.0);
    b.probe(A, ProbeReport::Answered(answer(false, 5)));
    let asked = b.a_is_silent();
    assert!(!planned(&answers_pre_vote(&mut b, C, &asked, starts)));
}

/// E7: the report that it has caught up, or could not, is lost.
#[test]
fn a_member_that_never_hears_how_its_catching_up_ended_runs_for_election_with_a_loss() {
    let (mut b, asked) = orphan();
    let term = runs_for_election(&mut b, &asked);
    let said = compares(&mut b, term, on(lineage(1, 1), 0x300), false, 0);
    assert_eq!(then(&said), Then::StreamsFrom(C));
    let asks = |d: &Decision| matches!(d, Decision::PreVoteAsked { .. });
    let said = b.pass(Deadline::ElectionDue);
    assert!(!said.iter().any(asks), "it may yet stream: {said:?}");
    b.now = b.due(Deadline::ElectionDue).expect("an end");
    let asked = b.see(Observation::DeadlinePassed(Deadline::ElectionDue));
    let term = runs_for_election(&mut b, &asked);
    let said = compares(&mut b, term, on(lineage(1, 1), 0x300), false, 0);
    let accepts = |d: &Decision| matches!(d, Decision::VoteRequested(ask) if ask.accepts_loss);
    assert!(said.iter().any(accepts), "{said:?}");
}

// ---- the first primary (E10) ----------------------------------------------------------------

fn heartbeat_before_any_primary(from: MemberId) -> Heartbeat {
    let incarnation = process(from).incarnation;
    Heartbeat {
        announced: None,
        verdict: Verdict::Unknown,
        term_seen: Term(0),
        roster_number: 0,
        incarnation,
        flushed: FlushedMark { incarnation, seq: Seq(1) },
        heard_flushed: vec![FlushedMark::default(); 3],
        postgres: Some(PostgresState {
            alive: true,
            in_recovery: Some(true),
            sealed: false,
            streaming: true,
            system_id: Some(SYSTEM),
            timeline: Some(Timeline(1)),
            received: Some(Lsn(0x200)),
            replayed: Some(Lsn(0x200)),
        }),
        electable: Err(Unelectable::LineageUnknown),
        priority: 100,
        able: Ok(()),
        paused: None,
        resumed: None,
        lease_left: None,
        extensions: Default::default(),
    }
}

#[test]
fn the_first_primary_adopts_itself_unless_something_speaks_against_it() {
    type Case = (&'static str, fn(&mut Member), fn(&mut Heartbeat), bool);
    let nothing = |_: &mut Member| {};
    let cases: [Case; 12] = [
        ("nothing does", nothing, |_| {}, true),
        ("it is a standby", |a| drop(a.probe_own(answer(true, 5))), |_| {}, false),
        ("what answers is another PostgreSQL", |a| drop(a.see(elsewhere())), |_| {}, false),
        ("somebody was registered", |a| drop(a.hear(C, Message::RosterCommitted(roster(1)))), |_| {}, false),
        (
            "its log can't be written",
            |a| drop(a.see(Observation::LogStalled { why: "full".to_owned() })),
            |_| {},
            false,
        ),
        (
            "its log may have forgotten a primary",
            |a| {
                a.start(LogFound::TailLost { head: Seq(9_000) });
                a.probe_own(answer(false, 5));
            },
            |_| {},
            false,
        ),
        (
            "B knows a primary, though one that is no member here",
            nothing,
            |h| h.announced = Some(announcement(1, MemberId(7), lineage(1, 1))),
            false,
        ),
        ("B is registered", nothing, |h| h.roster_number = 1, false),
        ("B can't vote", nothing, |h| h.able = Err(Refusal::LogStalled), false),
        (
            "B need not vote",
            |a| drop(a.reload(|s| s.members[usize::from(B.0)].votes = false)),
            |h| h.able = Err(Refusal::NoVoter),
            true,
        ),
        ("nobody has looked at B's PostgreSQL", nothing, |h| h.postgres = None, false),
        ("B's writes, too", nothing, |h| h.postgres.as_mut().unwrap().in_recovery = Some(false), false),
    ];
    for (why, happens, reports, expected) in cases {
        let mut a = Member::new(A, false);
        a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
        a.probe_own(answer(false, 5));
        happens(&mut a);
        a.hear_heartbeat(C, None, 0);
        let mut reported = heartbeat_before_any_primary(B);
        reports(&mut reported);
        a.hear(B, Message::Heartbeat(Arc::new(reported)));
        let said = a.flushed();
        let adopts =
            |d: &Decision| matches!(d, Decision::CandidacyOpened { kind: CandidacyKind::FirstAdoption, .. });
        assert_eq!(said.iter().any(adopts), expected, "{why}: {said:?}");
    }
    let mut a = Member::new(A, true);
    a.adopt_first();
    assert_eq!(a.view.leadership.tenure, Some(Term(1)), "C, a witness, has no PostgreSQL to look at");
}

// ---- standing above (E9) --------------------------------------------------------------------

#[test]
fn a_primary_that_can_not_lead_does_not_run_again_in_a_higher_term() {
    type Case = (&'static str, fn(&mut Member), bool);
    let hangs = |a: &mut Member| {
        let report = ProbeReport::Failed(ProbeFailure::TimedOut);
        for kind in std::iter::once(ProbeKind::Heartbeat).chain((1..=10).map(ProbeKind::Massage)) {
            a.probe_as(A, kind, report);
        }
        assert!(a.view.primary_status.verdict.is_down());
    };
    let cases: [Case; 5] = [
        ("it leads", |_| {}, true),
        ("its PostgreSQL is a standby", |a| drop(a.probe_own(answer(true, 5))), false),
        (
            "its log can't be written",
            |a| drop(a.see(Observation::LogStalled { why: "full".to_owned() })),
            false,
        ),
        ("its PostgreSQL hangs", hangs, false),
        ("what answers is another PostgreSQL", |a| drop(a.see(elsewhere())), false),
    ];
    for (why, happens, expected) in cases {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        happens(&mut a);
        a.term_seen = Term(5);
        a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        let said = a.flushed();
        let above =
            |d: &Decision| matches!(d, Decision::CandidacyOpened { kind: CandidacyKind::Incumbent, .. });
        assert_eq!(said.iter().any(above), expected, "{why}: {said:?}");
    }
}

/// E8 without leases: an incumbent's votes that take longer than a lease, which nobody holds.
#[test]
fn late_votes_elect_where_there_are_no_leases() {
    let mut a = leads();
    a.reload(|s| {
        s.fencing = Fencing::Off;
        s.freeze_timeout = Nanos(10 * SECOND);
    });
    a.term_seen = Term(5);
    for other in [B, C] {
        a.hear_heartbeat(other, Some(announcement(1, A, lineage(1, 1))), 1);
    }
    a.probe_own(answer(false, 5));
    let ask = vote_asked(&a.flushed()).expect("it stands above");
    a.now = a.now.plus_nanos(6 * SECOND);
    let said = a.hear(B, Message::VoteGranted(ask));
    assert!(said.iter().any(|d| matches!(d, Decision::ElectionWon { .. })), "{said:?}");
}
