//! What a member agrees to, and what it refuses: one reason at a time, where nothing else speaks against it.

use member_support::{
    A, B, C, Member, SECOND, announcement, answer, ask, freezes, lineage, process, vote_ask, vote_asked,
    voted,
};
use pgfo_core::{BootNanos, Nanos};
use pgfo_events::{
    Announcement, CandidacyKind, Deadline, Decision, FenceOutcome, FenceReason, GuardReport, Incarnation,
    LeaseAsk, LogFound, Lsn, MemberId, Message, Observation, OperatorRequest, PauseId, Position,
    PostgresIdentity, ProbeFailure, ProbeReport, Refusal, Term, VoteAsk,
};

use crate::member_support;

/// `C`, which has a vote and a PostgreSQL, below the primary `A` of term 1.
fn below_a() -> Member {
    let mut c = Member::new(C, false);
    c.learn_that_a_is_primary();
    c
}

fn stalls(of: &mut Member) {
    of.see(Observation::LogStalled { why: "full".to_owned() });
}

fn without_vote(of: &mut Member) {
    let me = usize::from(of.me.0);
    of.reload(|s| s.members[me].votes = false);
}

// ---- leases ---------------------------------------------------------------------------------

/// What `C` answers `A`, which asks for a lease.
fn granted(c: &mut Member, ask: LeaseAsk) -> Result<bool, Refusal> {
    let said = c.hear(A, Message::LeaseRequested(ask));
    let answers = |d: &Decision| match d {
        Decision::LeaseGranted { first, .. } => Some(Ok(*first)),
        Decision::LeaseRefused { why, .. } => Some(Err(*why)),
        _ => None,
    };
    said.iter().find_map(answers).expect("an answer")
}

#[test]
fn a_lease_is_refused_for_each_reason_alone() {
    type Case = (fn(&mut Member), fn(&mut LeaseAsk), fn(&Refusal) -> bool);
    let nothing = |_: &mut Member| {};
    let cases: [Case; 7] = [
        (without_vote, |_| {}, |why| *why == Refusal::NoVoter),
        (nothing, |ask| ask.process.incarnation = Incarnation(77), |why| *why == Refusal::NotRegistered),
        (nothing, |ask| ask.roster_number = 2, |why| matches!(why, Refusal::OtherConfiguration { .. })),
        (
            |c| {
                c.hear(B, Message::PrimaryAnnounced(announcement(2, B, lineage(2, 2))));
            },
            |_| {},
            |why| matches!(why, Refusal::OtherWinner { primary: B, term: Term(2) }),
        ),
        (stalls, |_| {}, |why| *why == Refusal::LogStalled),
        (
            |c| drop(c.hear(A, Message::LeaseReleased { term: Term(1), last_number: 9 })),
            |_| {},
            |why| *why == Refusal::Released(Term(1)),
        ),
        (
            |c| {
                let (term, nonce) = (Term(2), process(B).nonce);
                without_postgres_votes_for_b(c);
                c.hear(B, Message::CandidacyEnded { term, nonce });
            },
            |_| {},
            |why| matches!(why, Refusal::VotedInTerm { candidate: B, term: Term(2) }),
        ),
    ];
    assert_eq!(granted(&mut below_a(), ask(A, 1, 1, 1)), Ok(true));
    for (n, (happens, asks, expected)) in cases.into_iter().enumerate() {
        let mut c = below_a();
        let mut ask = ask(A, 1, 1, 1);
        happens(&mut c);
        asks(&mut ask);
        let said = granted(&mut c, ask);
        assert!(said.is_err_and(|why| expected(&why)), "case {n}: {said:?}");
    }
}

/// Its PostgreSQL is frozen, as it was asked, and it votes for `B` in term 2.
fn without_postgres_votes_for_b(c: &mut Member) {
    c.probe_own(answer(true, 5));
    c.a_confirms_down();
    c.hear(B, vote_ask(B, 2));
    let said = c.frozen(Term(2), 0x200);
    assert!(voted(&said), "{said:?}");
}

/// L4, L5: what binds this member longer than anything before is flushed before it is told.
#[test]
fn a_grant_is_flushed_if_it_is_the_first_or_the_longest() {
    let mut c = below_a();
    let mut number = 0;
    let mut first = |c: &mut Member, seconds: u64| {
        number += 1;
        granted(c, LeaseAsk { duration: Nanos(seconds * SECOND), ..ask(A, 1, number, 1) })
    };
    assert_eq!(first(&mut c, 5), Ok(true));
    assert_eq!(first(&mut c, 5), Ok(true), "nobody knows yet that the first one is on the disk");
    c.flushed();
    assert_eq!(first(&mut c, 5), Ok(false));
    assert_eq!(first(&mut c, 4), Ok(false));
    assert_eq!(first(&mut c, 6), Ok(true));
    c.flushed();
    stalls(&mut c);
    assert_eq!(first(&mut c, 6), Ok(false), "a disk that hangs ends no lease");
    assert_eq!(first(&mut c, 7), Err(Refusal::LogStalled));
}

/// L1: what was granted for another term, or to another process, keeps nobody writing.
#[test]
fn only_grants_of_the_tenure_extend_its_lease() {
    type Change = fn(&mut LeaseAsk);
    let extended = |change: Change| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        a.now = a.now.plus_nanos(SECOND);
        let asked = a.flushed().into_iter().find_map(|d| match d {
            Decision::RenewalRequested(ask) => Some(ask),
            _ => None,
        });
        let mut echo = asked.expect("it asks with every heartbeat");
        change(&mut echo);
        let said = a.hear(B, Message::LeaseGranted(echo));
        said.iter().any(|d| matches!(d, Decision::LeaseExtended { .. }))
    };
    assert!(extended(|_| {}));
    let others: [Change; 4] = [
        |echo| echo.term = Term(2),
        |echo| echo.process.nonce += 1,
        |echo| echo.number += 1,
        |echo| echo.sent_at = echo.sent_at.plus_nanos(60 * SECOND),
    ];
    for (n, other) in others.into_iter().enumerate() {
        assert!(!extended(other), "case {n}");
    }
}

/// L6: the guard's own deadline is taken over by who may lead with it, and by nobody else.
#[test]
fn the_guards_deadline_is_taken_over_by_who_leads() {
    let takes = |happens: fn(&mut Member), term: u64| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        happens(&mut a);
        let until = a.now.plus_nanos(20 * SECOND);
        let said =
            a.see(Observation::GuardReported(GuardReport::Present { armed: Some((Term(term), until)) }));
        said.iter().any(|d| matches!(d, Decision::LeaseExtended { until: to, .. } if *to == until))
    };
    assert!(takes(|_| {}, 1));
    assert!(!takes(|_| {}, 2), "another term's");
    let other = |a: &mut Member| {
        let identity = PostgresIdentity::Elsewhere { directory: "/elsewhere".to_owned() };
        a.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
    };
    assert!(!takes(other, 1), "its guard would fence another PostgreSQL");
    let stops = |a: &mut Member| {
        a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    };
    assert!(takes(stops, 1), "its pause is not agreed to yet");
    let leaves = |a: &mut Member| {
        let said = a.see(Observation::OperatorRequested(OperatorRequest::Stop));
        let asked = said.iter().find_map(|d| match d {
            Decision::PauseRequested(pause) => Some(*pause),
            _ => None,
        });
        a.hear(B, Message::PauseAgreed(asked.expect("it asks for a pause")));
    };
    assert!(!takes(leaves, 1), "the guard is to stand down");
}

/// L6: that guard was gone when its deadline passed, and its PostgreSQL was not stopped.
#[test]
fn a_deadline_that_has_passed_is_not_taken_over() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a.now = a.now.plus_nanos(60 * SECOND);
    a.start(LogFound::Intact);
    let passed = BootNanos(a.now.0 - SECOND);
    let said = a.see(Observation::GuardReported(GuardReport::Present { armed: Some((Term(1), passed)) }));
    assert!(!said.iter().any(|d| matches!(d, Decision::LeaseExtended { .. })), "{said:?}");
}

/// L6: the guard says why it fences, and the log tells it.
#[test]
fn a_fence_is_reported_with_the_guards_own_reason() {
    for (lease_over, expected) in [(true, FenceReason::LeaseExpired), (false, FenceReason::GuardDecided)] {
        let mut a = Member::new(A, false);
        a.adopt_first();
        let said = a.see(Observation::GuardReported(GuardReport::FenceBegun { lease_over }));
        assert!(said.contains(&Decision::FenceOrdered { term: Term(1), why: expected }), "{said:?}");
    }
}

// ---- standing above (E9) --------------------------------------------------------------------

#[test]
fn a_primary_runs_above_a_higher_term_only_while_something_protects_it() {
    let runs = |happens: fn(&mut Member)| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        happens(&mut a);
        // C stood in vain.
        a.term_seen = Term(5);
        a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        let said = a.flushed();
        said.iter().any(|d| matches!(d, Decision::CandidacyOpened { kind: CandidacyKind::Incumbent, .. }))
    };
    assert!(runs(|_| {}));
    assert!(!runs(|a| a.now = a.now.plus_nanos(60 * SECOND)), "its lease is over");
    let stops = |a: &mut Member| {
        a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    };
    assert!(!runs(stops), "it waits for a pause, and its daemon ends");
}

/// E8: nobody looked at the end of its own lease in time, and the votes are no longer one than that was.
#[test]
fn an_incumbent_does_not_win_by_votes_that_are_no_lease_any_more() {
    let wins = |late_ns: u64| {
        let mut a = Member::new(A, false);
        a.reload(|s| s.freeze_timeout = Nanos(60 * SECOND));
        a.adopt_first();
        a.renew();
        a.term_seen = Term(5);
        a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        let asked = vote_asked(&a.flushed());
        a.now = a.now.plus_nanos(late_ns);
        let said = a.hear(B, Message::VoteGranted(asked.expect("it stands above")));
        said.iter().any(|d| matches!(d, Decision::ElectionWon { kind: CandidacyKind::Incumbent, .. }))
    };
    assert!(wins(0));
    assert!(!wins(30 * SECOND));
}

/// E9: who follows an incumbent into a higher term sees it, or is bound to it.
#[test]
fn an_incumbent_gets_the_vote_of_who_sees_it_or_promised_it() {
    let votes = |from: MemberId, happens: fn(&mut Member)| {
        let mut c = below_a();
        happens(&mut c);
        let request = VoteAsk {
            kind: CandidacyKind::Incumbent,
            ask: ask(from, 2, 9, 1),
            position: Some(Position { lineage: lineage(1, 1), lsn: Lsn(0x200) }),
            system_id: member_support::SYSTEM,
            roster: None,
            accepts_loss: false,
            extensions: pgfo_events::VoteExtensions::default(),
        };
        voted(&c.hear(from, Message::VoteRequested(Box::new(request))))
    };
    let sees = |c: &mut Member| {
        c.probe(A, ProbeReport::Answered(answer(false, 1)));
    };
    let promised = |c: &mut Member| assert_eq!(granted(c, ask(A, 1, 1, 1)), Ok(true));
    assert!(votes(A, sees));
    assert!(votes(A, promised));
    let doubts = |c: &mut Member| {
        c.probe(A, ProbeReport::Failed(ProbeFailure::TimedOut));
    };
    assert!(!votes(A, doubts), "it may be gone, for all that this member knows");
    assert!(!votes(B, sees), "not the primary");
}

// ---- votes (E6) -----------------------------------------------------------------------------

#[test]
fn a_vote_is_refused_for_each_reason_alone() {
    type Case = (fn(&mut Member), fn(&mut VoteAsk), fn(&Refusal) -> bool);
    let down = |c: &mut Member| drop(c.a_confirms_down());
    let cases: [Case; 13] = [
        (|_| {}, |_| {}, |why| matches!(why, Refusal::SeesPrimary(_))),
        (
            |c| assert_eq!(granted(c, ask(A, 1, 1, 1)), Ok(true)),
            |_| {},
            |why| matches!(why, Refusal::PromiseValid { holder: A, .. }),
        ),
        (|c| assert!(agrees(c, A, pause(9))), |_| {}, |why| *why == Refusal::Paused),
        (down, |ask| ask.system_id.0 += 1, |why| *why == Refusal::OtherSystem),
        (down, |ask| ask.position = None, |why| *why == Refusal::Unsettled),
        (down, |ask| ask.ask.process.incarnation = Incarnation(77), |why| *why == Refusal::NotRegistered),
        (down, |ask| ask.ask.roster_number = 2, |why| matches!(why, Refusal::OtherConfiguration { .. })),
        (down, |ask| ask.ask.term = Term(1), |why| matches!(why, Refusal::OtherWinner { primary: A, .. })),
        (
            |c| {
                c.hear(A, Message::LeaseReleased { term: Term(1), last_number: 9 });
                c.a_confirms_down();
            },
            |ask| ask.ask.term = Term(1),
            |why| *why == Refusal::Released(Term(1)),
        ),
        (
            |c| {
                c.a_confirms_down();
                without_vote(c);
            },
            |_| {},
            |why| *why == Refusal::NoVoter,
        ),
        (
            |c| {
                c.a_confirms_down();
                stalls(c);
            },
            |_| {},
            |why| *why == Refusal::LogStalled,
        ),
        (
            |c| {
                c.a_confirms_down();
                let (term, nonce) = (Term(3), process(A).nonce);
                assert!(freezes(&c.hear(A, Message::FreezeRequested { term, nonce, roster_number: 1 })));
            },
            |_| {},
            |why| *why == Refusal::FrozenForTerm(Term(3)),
        ),
        (
            |c| {
                c.a_confirms_down();
                assert!(voted(&c.hear(A, vote_ask(A, 3))));
            },
            |_| {},
            |why| matches!(why, Refusal::VotedInTerm { term: Term(3), candidate: A }),
        ),
    ];
    let answers = |happens: fn(&mut Member), asks: fn(&mut VoteAsk)| {
        let mut w = Member::new(C, true);
        w.led_by_a();
        happens(&mut w);
        let Message::VoteRequested(mut request) = vote_ask(B, 2) else { unreachable!() };
        asks(&mut request);
        w.hear(B, Message::VoteRequested(request))
    };
    assert!(voted(&answers(down, |_| {})));
    for (n, (happens, asks, expected)) in cases.into_iter().enumerate() {
        let said = answers(happens, asks);
        let refused = |d: &Decision| matches!(d, Decision::VoteRefused { why, .. } if expected(why));
        assert!(!voted(&said) && said.iter().any(refused), "case {n}: {said:?}");
    }
}

/// M1: a member that has missed the first winner knows of no registered log. It may say so only of a first adoption.
#[test]
fn who_has_missed_the_first_winner_refuses_its_successor_for_that() {
    let mut b = Member::new(B, false);
    b.hear_heartbeat(C, None, 0);
    let said = b.hear(C, vote_ask(C, 2));
    let why = said.into_iter().find_map(|d| match d {
        Decision::VoteRefused { why, .. } => Some(why),
        _ => None,
    });
    assert_eq!(why, Some(Refusal::OtherConfiguration { own: 0 }));
}

/// E6: who can't stand any more when its turn comes does not open a candidacy.
#[test]
fn what_forbids_a_candidacy_is_checked_when_its_turn_comes() {
    let opened = |happens: fn(&mut Member)| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.plan();
        happens(&mut b);
        let said = b.pass(Deadline::CandidacyDue);
        said.iter().any(|d| matches!(d, Decision::CandidacyOpened { .. }))
    };
    assert!(opened(|_| {}));
    assert!(!opened(stalls));
    assert!(!opened(|b| drop(b.reload(|s| s.priority = 0))));
    assert!(!opened(|b| drop(b.reload(|s| s.automatic = false))));
}

/// E6: a candidacy that can't be won any more is over at once: the next one need not wait for its end.
#[test]
fn a_candidacy_is_given_up_as_soon_as_it_is_lost() {
    let lost = |d: &[Decision]| d.iter().any(|d| matches!(d, Decision::ElectionAbandoned { .. }));
    let asked = |d: &[Decision]| {
        let ask = vote_asked(d);
        ask.expect("it asks for votes")
    };
    let refused_by_c = |why: Refusal| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        let term = b.run_for_election();
        b.frozen(term, 0x200);
        let ask = asked(&b.c_reports(term, 0x200));
        b.hear(C, Message::VoteRefused(Box::new(ask), why))
    };
    assert!(!lost(&refused_by_c(Refusal::LogStalled)), "A's vote would be enough");
    assert!(lost(&refused_by_c(Refusal::CatchingUp)), "C has more in a moment");

    // Its own vote counts against it as well.
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(A, Message::RenewalRequested(ask(A, 1, 5, 1)));
    b.start(LogFound::Intact);
    for peer in [A, C] {
        b.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
    }
    b.probe_own(answer(true, 5));
    b.a_confirms_down();
    b.pass(Deadline::PreVoteEnds);
    let said = b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
    assert!(said.iter().any(|d| matches!(d, Decision::VoteRefused { candidate: B, .. })), "{said:?}");
    let refusal = Message::VoteRefused(Box::new(asked(&said)), Refusal::LogStalled);
    assert!(lost(&b.hear(C, refusal)));
}

// ---- freezes (E2) ---------------------------------------------------------------------------

#[test]
fn who_has_no_vote_freezes_unless_its_own_state_forbids_it() {
    let refuses = |happens: fn(&mut Member)| {
        let mut c = below_a();
        // Its daemon is restarted, and may have forgotten a grant since.
        assert_eq!(granted(&mut c, ask(A, 1, 1, 1)), Ok(true));
        c.start(LogFound::Intact);
        for peer in [A, B] {
            c.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
        }
        c.probe_own(answer(true, 5));
        c.hear(A, Message::LeaseReleased { term: Term(1), last_number: 9 });
        c.a_confirms_down();
        happens(&mut c);
        let asked = Message::FreezeRequested { term: Term(2), nonce: process(B).nonce, roster_number: 1 };
        let said = c.hear(B, asked);
        let why = said.iter().find_map(|d| match d {
            Decision::FreezeRefused { why, .. } => Some(*why),
            _ => None,
        });
        assert_eq!(why.is_none(), freezes(&said), "{said:?}");
        why
    };
    assert!(matches!(refuses(|_| {}), Some(Refusal::SilentAfterRestart { .. })), "it has a vote");
    assert_eq!(refuses(without_vote), None, "what it may have forgotten bound nobody");
    let stalled = refuses(|c| {
        without_vote(c);
        stalls(c);
    });
    assert_eq!(stalled, Some(Refusal::LogStalled));
}

/// E5: only what answers the candidacy of the moment is counted.
#[test]
fn answers_to_an_older_freeze_are_not_counted() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let refusal = |term, nonce| Message::FreezeRefused { term, nonce, why: Refusal::LogStalled };
    let nonce = process(B).nonce;
    let goes_on = |d: &[Decision]| {
        let next =
            |d: &Decision| matches!(d, Decision::VoteRequested(_) | Decision::ElectionAbandoned { .. });
        d.iter().any(next)
    };
    assert!(!goes_on(&b.hear(C, refusal(Term(1), nonce))), "another term's");
    assert!(!goes_on(&b.hear(C, refusal(term, nonce + 1))), "another process's");
    assert!(goes_on(&b.hear(C, refusal(term, nonce))));
}

/// E7: the same of a refusal that comes when votes are asked for already.
#[test]
fn a_late_refusal_of_another_process_is_not_counted() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    vote_asked(&b.c_reports(term, 0x200)).expect("it asks for votes");
    let refusal = |nonce| Message::FreezeRefused { term, nonce, why: Refusal::CatchingUp };
    let gives_up = |d: &[Decision]| d.iter().any(|d| matches!(d, Decision::ElectionAbandoned { .. }));
    let nonce = process(B).nonce;
    assert!(!gives_up(&b.hear(C, refusal(nonce + 1))));
    assert!(gives_up(&b.hear(C, refusal(nonce))));
}

// ---- pauses (M3) ----------------------------------------------------------------------------

fn pause(number: u64) -> PauseId {
    PauseId { term: Term(1), number, primary: A }
}

fn agrees(c: &mut Member, from: MemberId, pause: PauseId) -> bool {
    c.hear(from, Message::PauseRequested(pause)).contains(&Decision::PauseAgreed(pause))
}

#[test]
fn a_pause_is_refused_for_each_reason_alone() {
    assert!(agrees(&mut below_a(), A, pause(9)));
    assert!(!agrees(&mut below_a(), B, pause(9)), "only its primary asks for it");
    assert!(!agrees(&mut below_a(), B, PauseId { primary: B, ..pause(9) }), "not the primary");
    assert!(!agrees(&mut below_a(), A, PauseId { term: Term(0), ..pause(9) }), "of a term before");
    type Case = (&'static str, fn(&mut Member));
    let cases: [Case; 4] = [
        ("it has no vote", without_vote),
        ("it can't be written", stalls),
        ("nothing is left to protect", |c| drop(c.a_confirms_down())),
        ("it is over already", |c| drop(c.hear(A, Message::Resumed(pause(9))))),
    ];
    for (why, happens) in cases {
        let mut c = below_a();
        happens(&mut c);
        assert!(!agrees(&mut c, A, pause(9)), "{why}");
    }
    let mut c = below_a();
    c.hear(A, Message::Resumed(pause(8)));
    assert!(agrees(&mut c, A, pause(9)), "an older one is over");
    assert!(!agrees(&mut c, A, pause(7)), "a newer one holds");
}

#[test]
fn the_release_of_its_tenure_ends_a_pause_and_that_of_another_does_not() {
    let ends = |from: MemberId, term: u64| {
        let mut c = below_a();
        assert!(agrees(&mut c, A, pause(9)));
        let said = c.hear(from, Message::LeaseReleased { term: Term(term), last_number: 9 });
        said.contains(&Decision::PauseEnded(pause(9)))
    };
    assert!(ends(A, 1));
    assert!(!ends(A, 0), "a tenure before it");
    assert!(!ends(B, 1));
}

/// Its log is lost, or it came late: who waits within a pause that its primary does not hold is told that it is over, once
/// the guard protects that tenure.
#[test]
fn a_member_that_waits_in_a_pause_that_is_not_held_is_notified_once() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a.paused = Some(pause(9));
    let mut reported = || {
        let said = a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
        said.contains(&Decision::PauseEnded(pause(9)))
    };
    assert!(reported());
    assert!(!reported());
}

// ---- suspicion (D1) -------------------------------------------------------------------------

/// A timer may fire again: the massages that were asked for are enough.
#[test]
fn no_more_massages_are_ordered_than_are_needed() {
    let mut c = below_a();
    let failed = ProbeReport::Failed(ProbeFailure::TimedOut);
    let orders = |d: &[Decision]| d.iter().filter(|d| matches!(d, Decision::MassageOrdered { .. })).count();
    let mut ordered = orders(&c.probe(A, failed));
    assert_eq!(ordered, 1);
    for _ in 0..10 {
        ordered += orders(&c.pass(Deadline::MassageDue));
    }
    assert_eq!(ordered, usize::from(c.settings.escalation_attempts));
}

/// E3: who was away when the winner was announced hears of it from the winner.
#[test]
fn the_primary_reports_its_history_to_who_knows_less() {
    let reports = |known: Option<Announcement>| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        let said = a.hear_heartbeat(B, known, 1);
        said.iter().any(|d| matches!(d, Decision::HistoryShared { to: B, .. }))
    };
    assert!(reports(None));
    assert!(!reports(Some(announcement(1, A, lineage(1, 1)))));
}

// ---- fences (L7) ----------------------------------------------------------------------------

/// A fence that left something is made again a little later; where another PostgreSQL answers than the one that it ends, seldom.
#[test]
fn a_fence_that_left_something_is_made_again() {
    let fences = |identity: PostgresIdentity| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        a.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
        a.now = a.now.plus_nanos(60 * SECOND);
        let mut count = 0;
        for _ in 0..5 {
            let said = a.pass(Deadline::LeaseEnds);
            if said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. })) {
                count += 1;
                let (sealed, nothing_left, killed) = (true, false, 1);
                let outcome = FenceOutcome { sealed, nothing_left, killed, took: Nanos(1), trouble: None };
                a.see(Observation::FenceCompleted(outcome));
            }
        }
        count
    };
    assert_eq!(fences(PostgresIdentity::Own), 5);
    assert_eq!(fences(PostgresIdentity::Elsewhere { directory: "/elsewhere".to_owned() }), 1);
}
