//! What binds a voter, and what it does not let itself be bound to: one condition at a time, stepped record by record.

use member_support::{
    A, B, C, Member, SECOND, announcement, answer, ask, lineage, process, roster, vote_ask, vote_asked,
};
use pgfo_core::Nanos;
use pgfo_events::CandidacyKind::{Failover, Incumbent, OperatorAdoption, OperatorConfirmed};
use pgfo_events::{
    Answer, CandidacyKind, Deadline, Decision, FenceOutcome, GuardReport, LeaseAsk, LogFound, Lsn, MemberId,
    Message, Observation, OperatorRequest, PauseId, Position, PostgresState, ProbeFailure, ProbeKind,
    ProbeReport, Refusal, Term, Timeline, Verdict, VoteAsk,
};

use crate::member_support;

/// The witness `C`, which sees `A` lead in term 1.
pub(crate) fn witness() -> Member {
    let mut c = Member::new(C, true);
    c.led_by_a();
    assert_eq!(c.view.primary_status.verdict, Verdict::Reachable);
    c
}

/// `A` does not answer any more. Nobody says that it is down, so it may lead on.
pub(crate) fn loses_a(c: &mut Member) {
    for kind in std::iter::once(ProbeKind::Heartbeat).chain((1..=10).map(ProbeKind::Massage)) {
        let report = ProbeReport::Failed(ProbeFailure::TimedOut);
        c.probe_as(A, kind, report);
    }
    assert_eq!(c.view.primary_status.verdict, Verdict::Unreachable);
}

/// What a member answers to a request for its vote.
pub(crate) fn votes(voter: &mut Member, from: MemberId, request: &VoteAsk) -> Result<(), Refusal> {
    let said = voter.hear(from, Message::VoteRequested(Box::new(request.clone())));
    let answers = |d: &Decision| match d {
        Decision::VoteGranted { .. } => Some(Ok(())),
        Decision::VoteRefused { why, .. } => Some(Err(*why)),
        _ => None,
    };
    said.iter().find_map(answers).unwrap_or_else(|| panic!("no answer: {said:?}"))
}

pub(crate) fn request(kind: CandidacyKind, from: MemberId, term: u64) -> VoteAsk {
    let Message::VoteRequested(request) = vote_ask(from, term) else { unreachable!() };
    VoteAsk { kind, ..*request }
}

/// What a member answers to a request for a lease that was made after every request for votes here.
pub(crate) fn grants(voter: &mut Member, from: MemberId, term: u64) -> Result<(), Refusal> {
    let said = voter.hear(from, Message::LeaseRequested(ask(from, term, 9, 1)));
    let answers = |d: &Decision| match d {
        Decision::LeaseGranted { .. } => Some(Ok(())),
        Decision::LeaseRefused { why, .. } => Some(Err(*why)),
        _ => None,
    };
    said.iter().find_map(answers).unwrap_or_else(|| panic!("no answer: {said:?}"))
}

/// Why a member does not freeze, if it does not.
pub(crate) fn freezes(voter: &mut Member, from: MemberId, term: u64) -> Result<(), Refusal> {
    let (term, nonce) = (Term(term), process(from).nonce);
    let said = voter.hear(from, Message::FreezeRequested { term, nonce, roster_number: 1 });
    let answers = |d: &Decision| match d {
        Decision::FreezePromised { .. } => Some(Ok(())),
        Decision::FreezeRefused { why, .. } => Some(Err(*why)),
        _ => None,
    };
    said.iter().find_map(answers).unwrap_or_else(|| panic!("no answer: {said:?}"))
}

/// `fencing.mode` is changed on one member after the other.
#[test]
fn who_fences_no_more_still_grants_the_lease_of_a_primary_that_does() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.reload(|s| s.fencing = pgfo_events::Fencing::Off);
    assert_eq!(grants(&mut b, A, 1), Ok(()));
}

const PAUSE: PauseId = PauseId { term: Term(1), number: 9, primary: A };

fn agrees(voter: &mut Member) -> bool {
    voter.hear(A, Message::PauseRequested(PAUSE)).contains(&Decision::PauseAgreed(PAUSE))
}

/// The candidacy of `B` in term 2 is over: whoever voted for it is free.
fn b_gives_up(c: &mut Member) {
    c.hear(B, Message::CandidacyEnded { term: Term(2), nonce: process(B).nonce });
    assert_eq!(c.view.voting.promise, None);
}

// ---- votes (E6, E9, E10) --------------------------------------------------------------------

/// M3: the primary that it protects may stand above a higher term, and the operator may vouch that nothing is left of it.
#[test]
fn a_pause_forbids_each_vote_but_two() {
    let cases = [
        (Failover, A, Err(Refusal::Paused)),
        (Failover, B, Err(Refusal::Paused)),
        (OperatorAdoption, A, Err(Refusal::Paused)),
        (OperatorAdoption, B, Err(Refusal::Paused)),
        (OperatorConfirmed, A, Ok(())),
        (OperatorConfirmed, B, Ok(())),
        (Incumbent, A, Ok(())),
        (Incumbent, B, Err(Refusal::Paused)),
    ];
    for (kind, from, expected) in cases {
        let mut c = witness();
        assert!(agrees(&mut c));
        if kind != Incumbent {
            loses_a(&mut c);
        }
        assert_eq!(votes(&mut c, from, &request(kind, from, 2)), expected, "{kind:?} of {from:?}");
    }
}

/// E6: the reply may have been lost. But a voter that is bound to another by now, or to the same one for a later term, would
/// give that promise up.
#[test]
fn a_vote_is_cast_again_only_while_it_binds() {
    type Case = (&'static str, CandidacyKind, MemberId, fn(&mut Member), Result<(), Refusal>);
    let over = |candidate| Err(Refusal::VotedInTerm { term: Term(2), candidate });
    let pauses = |c: &mut Member| assert!(agrees(c));
    let cases: [Case; 10] = [
        ("nothing happened", Failover, B, |_| {}, Ok(())),
        (
            "its silence after a restart is owed to this very vote",
            Failover,
            B,
            |c| c.start(LogFound::Intact),
            Ok(()),
        ),
        ("the candidacy is over", Failover, B, b_gives_up, over(B)),
        (
            "another won that term",
            Failover,
            B,
            |c| {
                b_gives_up(c);
                assert_eq!(grants(c, A, 2), Ok(()));
            },
            over(B),
        ),
        ("it won a later term", Failover, B, |c| assert_eq!(grants(c, B, 3), Ok(())), over(B)),
        (
            "nothing can be written",
            Failover,
            B,
            |c| drop(c.see(Observation::LogStalled { why: "full".to_owned() })),
            Err(Refusal::LogStalled),
        ),
        ("its old pause comes late", Failover, A, pauses, Err(Refusal::Paused)),
        ("its old pause comes late", OperatorAdoption, A, pauses, Err(Refusal::Paused)),
        ("the operator's word ends a pause", OperatorConfirmed, A, pauses, Ok(())),
        ("it is protected itself", Incumbent, A, pauses, Ok(())),
    ];
    for (why, kind, from, happens, expected) in cases {
        let mut c = witness();
        if kind != Incumbent {
            loses_a(&mut c);
        }
        let request = request(kind, from, 2);
        assert_eq!(votes(&mut c, from, &request), Ok(()));
        happens(&mut c);
        assert_eq!(votes(&mut c, from, &request), expected, "{why} ({kind:?})");
    }
}

/// E10: the operator's word takes the place of the comparison of positions, and of nothing else.
#[test]
fn no_member_is_named_beside_a_primary_that_a_voter_sees() {
    for kind in [OperatorAdoption, OperatorConfirmed] {
        let sees = Err(Refusal::SeesPrimary(Verdict::Reachable));
        assert_eq!(votes(&mut witness(), B, &request(kind, B, 2)), sees);
        assert_eq!(votes(&mut witness(), A, &request(kind, A, 2)), Ok(()), "it is the primary");
        let mut c = witness();
        loses_a(&mut c);
        assert_eq!(votes(&mut c, B, &request(kind, B, 2)), Ok(()));
    }
}

/// E10: before anybody was announced no lease bounds who writes. The voter knows its own PostgreSQL best.
#[test]
fn no_member_is_named_first_beside_a_postgres_that_may_write() {
    let cases = [
        (None, Err(Refusal::PostgresUnknown { member: C })),
        (Some(false), Err(Refusal::SeesPrimary(Verdict::Reachable))),
        (Some(true), Ok(())),
    ];
    for (in_recovery, expected) in cases {
        let mut c = Member::new(C, false);
        for peer in [A, B] {
            c.hear_heartbeat(peer, None, 0);
        }
        if let Some(in_recovery) = in_recovery {
            c.probe_own(answer(in_recovery, 5));
        }
        let mut named = VoteAsk { roster: Some(roster(1)), ..request(OperatorAdoption, B, 1) };
        named.ask.roster_number = 0;
        assert_eq!(votes(&mut c, B, &named), expected, "in recovery: {in_recovery:?}");
    }
}

/// E9: it goes on with the line that all know, or somebody else was promoted since.
#[test]
fn an_incumbent_runs_on_the_newest_line() {
    let newest = lineage(2, 2);
    let older = Err(Refusal::LineageOlder { known: newest });
    for (line, expected) in [(None, older), (Some(lineage(1, 1)), older), (Some(newest), Ok(()))] {
        let mut c = witness();
        c.hear(A, Message::PrimaryAnnounced(announcement(2, A, newest)));
        assert_eq!(grants(&mut c, A, 2), Ok(()));
        let position = line.map(|lineage| Position { lineage, lsn: Lsn(0x200) });
        let request = VoteAsk { position, ..request(Incumbent, A, 3) };
        assert_eq!(votes(&mut c, A, &request), expected, "{line:?}");
    }
}

/// E9: what waives that a voter sees the incumbent is its promise to that one, and no other.
#[test]
fn an_incumbent_gets_no_vote_for_a_promise_to_another() {
    let mut c = witness();
    loses_a(&mut c);
    assert_eq!(votes(&mut c, B, &request(Failover, B, 2)), Ok(()));
    c.now = c.now.plus_nanos(60 * SECOND);
    let unseen = Err(Refusal::SeesPrimary(Verdict::Unreachable));
    assert_eq!(votes(&mut c, A, &request(Incumbent, A, 3)), unseen);
}

/// `A` has no vote, and was just announced as the first primary.
pub(crate) fn leads_without_vote() -> Member {
    let mut a = Member::new(A, false);
    a.reload(|s| s.members[0].votes = false);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.probe_own(answer(false, 5));
    for peer in [B, C] {
        a.hear_heartbeat(peer, None, 0);
    }
    let asked = vote_asked(&a.flushed()).expect("the first adoption");
    for voter in [B, C] {
        a.hear(voter, Message::VoteGranted(asked));
    }
    let until = a.now.plus_nanos(4 * SECOND);
    a.see(Observation::GuardReported(GuardReport::Armed { term: Term(1), until }));
    assert_eq!((a.view.primary(), a.view.primary_status.verdict), (Some(A), Verdict::Unknown));
    a
}

/// E9: it neither promised itself anything yet, nor was its PostgreSQL asked since it was announced.
#[test]
fn an_incumbent_that_was_just_given_a_vote_uses_it() {
    let mut a = leads_without_vote();
    a.reload(|s| s.members[0].votes = true);
    a.term_seen = Term(5);
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    let said = a.flushed();
    let for_itself = |d: &Decision| matches!(d, Decision::VoteGranted { candidate: A, .. });
    assert!(said.iter().any(for_itself), "{said:?}");
}

/// E10: who knows of a primary was there when the first one was adopted.
#[test]
fn no_member_is_adopted_first_where_a_primary_is_known() {
    let mut c = witness();
    loses_a(&mut c);
    let mut first = request(CandidacyKind::FirstAdoption, B, 2);
    // Only who has no roster stands for that.
    first.ask.roster_number = 0;
    assert_eq!(votes(&mut c, B, &first), Err(Refusal::OtherConfiguration { own: 1 }));
}

/// L8: a tenure's end frees nobody from a promise to another candidate of that term.
#[test]
fn a_release_ends_the_promise_to_the_member_that_released() {
    let mut c = witness();
    loses_a(&mut c);
    assert_eq!(votes(&mut c, B, &request(CandidacyKind::Failover, B, 2)), Ok(()));
    c.hear(A, Message::LeaseReleased { term: Term(2), last_number: 99 });
    assert!(c.view.valid_promise().is_some());
    c.hear(B, Message::LeaseReleased { term: Term(2), last_number: 99 });
    assert!(c.view.valid_promise().is_none());
}

/// E6: the candidacy that it voted for is over, but the vote may still be counted.
#[test]
fn a_voter_votes_once_in_a_term() {
    for (term, expected) in [(2, Err(Refusal::VotedInTerm { term: Term(2), candidate: B })), (3, Ok(()))] {
        let mut c = witness();
        loses_a(&mut c);
        assert_eq!(votes(&mut c, B, &request(Failover, B, 2)), Ok(()));
        b_gives_up(&mut c);
        assert_eq!(votes(&mut c, A, &request(Failover, A, term)), expected);
    }
}

// ---- leases (L1) ----------------------------------------------------------------------------

/// Its holder still counts on what it was promised first.
#[test]
fn a_shorter_request_shortens_no_promise() {
    let mut c = witness();
    let mut promised_for = |number, seconds| {
        let asked = LeaseAsk { duration: Nanos(seconds * SECOND), ..ask(A, 1, number, 1) };
        c.hear(A, Message::LeaseRequested(asked));
        c.view.valid_promise().map(|p| p.until.nanos_since(c.now) / SECOND)
    };
    assert_eq!(promised_for(1, 10), Some(10));
    assert_eq!(promised_for(2, 5), Some(9), "a moment later");
    assert_eq!(promised_for(3, 20), Some(20));
}

// ---- requests that come late (L3) -----------------------------------------------------------

/// L3: it won a later term meanwhile, of which only its request for a lease has told.
#[test]
fn what_a_candidate_asked_before_it_won_binds_no_member() {
    for (won, expected) in [(2, Ok(())), (3, Err(Refusal::Overtaken { term: Term(3) }))] {
        let mut c = witness();
        loses_a(&mut c);
        assert_eq!(grants(&mut c, B, won), Ok(()));
        assert_eq!(freezes(&mut c, B, 2), expected, "it won term {won}");
        assert_eq!(votes(&mut c, B, &request(Failover, B, 2)), expected, "it won term {won}");
    }
}

// ---- freezes (E2, E7) -----------------------------------------------------------------------

/// `B` stood, and streams from `C` what that one has more.
pub(crate) fn catches_up() -> (Member, Term) {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let said = b.c_reports(term, 0x300);
    assert!(said.iter().any(|d| matches!(d, Decision::CatchUpOrdered { from: C, .. })), "{said:?}");
    (b, term)
}

/// E7: each candidate's freeze would end the stream, and nobody would ever be elected.
#[test]
fn who_streams_what_it_lacks_freezes_for_the_better_placed_only() {
    type Case = (&'static str, bool, fn(&mut PostgresState), Result<(), Refusal>);
    fn at(postgres: &mut PostgresState, received: u64, replayed: u64) {
        (postgres.received, postgres.replayed) = (Some(Lsn(received)), Some(Lsn(replayed)));
    }
    let cases: [Case; 5] = [
        ("it has less", true, |p| at(p, 0x100, 0x100), Err(Refusal::CatchingUp)),
        ("it received more", true, |p| at(p, 0x300, 0x100), Ok(())),
        ("it replayed more, from the archive", true, |p| at(p, 0x100, 0x300), Ok(())),
        (
            "what it has can't be compared",
            true,
            |p| {
                at(p, 0x100, 0x100);
                p.timeline = Some(Timeline(2));
            },
            Ok(()),
        ),
        ("nothing is streamed from a PostgreSQL that is gone", false, |p| at(p, 0x100, 0x100), Ok(())),
    ];
    for (why, source_lives, frozen_at, expected) in cases {
        let (mut b, term) = catches_up();
        b.hear_of_postgres(C, |p| p.alive = source_lives);
        b.hear_of_postgres(A, frozen_at);
        assert_eq!(freezes(&mut b, A, term.0 + 1), expected, "{why}");
    }
}

/// E8: it has promised nobody anything, but its lease stands: a freeze would end its promotion.
#[test]
fn a_primary_without_a_vote_freezes_for_no_member_while_its_lease_is_valid() {
    let mut a = leads_without_vote();
    a.see(Observation::PostmasterGone { sealed: false });
    assert_eq!(a.view.primary_status.verdict, Verdict::Unreachable);
    let leads = freezes(&mut a, B, 2);
    assert!(matches!(leads, Err(Refusal::PromiseValid { holder: A, .. })), "{leads:?}");
    a.now = a.now.plus_nanos(60 * SECOND);
    assert_eq!(freezes(&mut a, B, 2), Ok(()));
}

// ---- pauses (M3) ----------------------------------------------------------------------------

/// The guard stands down within a pause: who may be bound to another must not agree to that.
#[test]
fn who_is_bound_to_another_agrees_to_no_pause() {
    type Case = (&'static str, bool, fn(&mut Member));
    let cases: [Case; 4] = [
        ("it is silent, but may write", true, |_| {}),
        ("it voted for another, who may have won", false, |c| {
            assert_eq!(votes(c, B, &request(Failover, B, 2)), Ok(()));
            b_gives_up(c);
        }),
        ("it promised another a lease", false, |c| assert_eq!(grants(c, B, 2), Ok(()))),
        ("that tenure is over", false, |c| {
            drop(c.hear(A, Message::LeaseReleased { term: Term(1), last_number: 9 }))
        }),
    ];
    for (why, expected, happens) in cases {
        let mut c = witness();
        loses_a(&mut c);
        happens(&mut c);
        assert_eq!(agrees(&mut c), expected, "{why}");
    }
}

/// The others wait within a pause of the tenure before, of which nothing is left: the guard of this one does not matter.
#[test]
fn who_leads_again_ends_a_pause_of_the_tenure_before() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a.now = a.now.plus_nanos(60 * SECOND);
    a.pass(Deadline::LeaseEnds);
    let outcome = FenceOutcome { sealed: true, nothing_left: true, killed: 1, took: Nanos(1), trouble: None };
    a.see(Observation::FenceCompleted(outcome));
    a.see(Observation::GuardReported(GuardReport::Fenced { term: Term(1) }));
    a.see(Observation::PostmasterSeen { pid: 2, sealed: true });
    a.probe_own(answer(true, 6));
    for peer in [B, C] {
        a.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
    }
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: A }));
    let asked = vote_asked(&said).unwrap_or_else(|| panic!("it stands: {said:?}"));
    for voter in [B, C] {
        a.hear(voter, Message::VoteGranted(asked));
    }
    assert_eq!(a.view.leadership.tenure, Some(Term(2)));
    a.paused = Some(PAUSE);
    let said = a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
    assert!(said.contains(&Decision::PauseEnded(PAUSE)), "{said:?}");
}

/// E2, E7: what it streamed for a candidacy of the process before is frozen again.
#[test]
fn a_restarted_voter_does_not_go_on_catching_up() {
    let (mut b, _) = catches_up();
    let streams = Answer { streaming: true, receiver: true, ..answer(true, 5) };
    assert!(!member_support::freezes(&b.probe_own(streams)));
    b.start(LogFound::Intact);
    assert!(member_support::freezes(&b.probe_own(streams)));
}
