//! Elections with quorum commit: the proof before the votes, and the record before the promotion (Q2, Q3, Q9).

use crate::member_support::quorum::Step::{Records, Sets};
use crate::member_support::quorum::{
    ALONE, AVAILABLE, Host, STRICT, any, at, healthy, state, steps, streaming, sync_decisions, version,
};
use crate::member_support::{
    A, B, C, Member, SECOND, SYSTEM, announcement, answer, lineage, process, vote_asked,
};
use pgfo_events::SyncRule::Blocked;
use pgfo_events::{
    CandidacyKind, Deadline, Decision, Fencing, FollowOutcome, FreezeOutcome, GuardReport, Lsn, MemberId,
    Message, NoElection, Observation, OperatorRequest, PauseId, Position, PromotionOutcome, Refusal,
    ReplayOutcome, SyncDecision, SyncProof, SyncState, Term, Timeline, Unelectable, VoteAsk,
};
use std::sync::Arc;

const TERM: Term = Term(2);

/// What a candidate does with the positions that it has.
#[derive(Debug, PartialEq)]
enum Outcome {
    Waits,
    RequestsVotes,
    Fetches(MemberId, u64),
    Needs(Vec<MemberId>),
}
use Outcome::{Fetches, Needs, RequestsVotes, Waits};

fn outcome(said: &[Decision]) -> Outcome {
    let mut all = said.iter().filter_map(|d| match d {
        Decision::VoteRequested(_) => Some(RequestsVotes),
        Decision::CatchUpOrdered { from, until, .. } => Some(Fetches(*from, until.0)),
        Decision::ElectionAbandoned { why: NoElection::MayLackCommits { needed }, .. } => {
            Some(Needs(needed.clone()))
        }
        _ => None,
    });
    let first = all.next().unwrap_or(Waits);
    assert_eq!(all.next(), None);
    first
}

/// `B` runs for election after `A` is gone. `C` has answered the freeze request without a position, and `B` has not frozen yet.
fn freezing(has_witness: bool, state: SyncState) -> Host {
    let mut b = Host::standby(has_witness, state);
    assert_eq!(b.run_for_election(), TERM);
    answers_freeze(&mut b, C, None);
    b
}

fn answers_freeze(b: &mut Host, from: MemberId, position: Option<Position>) -> Vec<Decision> {
    let (nonce, electable) = (process(B).nonce, Err(Unelectable::PriorityZero));
    b.hear(from, Message::FreezeReported { term: TERM, nonce, position, electable, priority: 0 })
}

fn requested(said: &[Decision]) -> VoteAsk {
    let ask = said.iter().find_map(|d| if let Decision::VoteRequested(ask) = d { Some(ask) } else { None });
    (**ask.expect("votes are requested")).clone()
}

#[test]
fn votes_are_requested_only_with_a_proof() {
    let mut b = freezing(false, healthy());
    assert_eq!(outcome(&b.frozen(TERM, 0x200)), Waits);
    let said = b.proves(C, TERM, Some(at(0x200)));
    let positions = vec![(B, at(0x200)), (C, at(0x200))];
    let proof = SyncProof { term: TERM, state: Arc::new(healthy()), own: at(0x200), positions };
    assert_eq!(sync_decisions(&said), [SyncDecision::Proven(Arc::new(proof))]);
    assert_eq!(requested(&said).extensions.sync_version, version(1, 2));
}

#[test]
fn no_timeout_replaces_a_position() {
    let mut b = freezing(false, healthy());
    b.frozen(TERM, 0x200);
    let said = b.pass(Deadline::FreezeEnds);
    assert_eq!(outcome(&said), Needs(vec![A, C]));
    assert!(said.iter().any(|d| matches!(d, Decision::CandidacyClosed { term: TERM, .. })));
    let mut b = freezing(false, healthy());
    b.frozen(TERM, 0x200);
    assert_eq!(outcome(&b.proves(C, TERM, None)), Needs(vec![A, C]), "no other response can come");
}

#[test]
fn a_candidate_needs_the_floor_of_the_last_winner() {
    let with = |floor| {
        outcome(
            &freezing(true, SyncState { floor: Some(at(floor)), ..state(1, 2, A, Blocked) })
                .frozen(TERM, 0x200),
        )
    };
    assert_eq!((with(0x200), with(0x201)), (RequestsVotes, Waits));
}

#[test]
fn a_candidate_opens_no_term_while_the_needed_members_are_unreachable() {
    let mut b = Host::standby(true, state(1, 2, A, ALONE));
    assert_eq!(outcome(&b.plan()), Needs(vec![A]));
}

#[test]
fn a_witness_is_awaited_only_if_its_store_can_matter() {
    let first = |has_witness, state: SyncState| {
        let mut b = freezing(has_witness, healthy());
        b.has_learned(SyncState { version: version(1, 3), ..state });
        outcome(&b.frozen(TERM, 0x200))
    };
    assert_eq!(first(true, healthy()), Waits);
    let alone = |floor| SyncState { floor: Some(at(floor)), ..state(1, 3, A, ALONE) };
    assert_eq!((first(true, alone(0x200)), first(true, alone(0x201))), (Needs(vec![A]), Waits));
    assert_eq!(first(false, alone(0x200)), Waits);
}

#[test]
fn the_position_of_one_member_does_not_stand_for_another() {
    let mut b = freezing(false, healthy());
    b.see(Observation::PeerConnected { member: A, process: process(A) });
    answers_freeze(&mut b, A, None);
    b.frozen(TERM, 0x200);
    assert_eq!(outcome(&b.proves(C, TERM, None)), Waits, "the former primary may still respond");
    assert_eq!(outcome(&b.proves(A, TERM, Some(at(0x200)))), RequestsVotes);
}

#[test]
fn missing_wal_is_fetched_from_a_store_on_a_known_timeline() {
    let with = |position| {
        let mut b = freezing(true, healthy());
        b.frozen(TERM, 0x200);
        outcome(&b.proves(C, TERM, Some(position)))
    };
    assert_eq!(with(at(0x201)), Fetches(C, 0x201));
    assert_eq!(with(Position { lineage: lineage(9, 2), lsn: Lsn(0x300) }), Needs(vec![A, C]));
}

/// `B` is still on the first timeline when `A`, which was promoted again at 0x200, is lost.
fn behind_a_fork(own: u64) -> Host {
    let mut b = Host::standby(true, healthy());
    let mut winner = announcement(2, A, lineage(2, 2));
    winner.forked = Some((lineage(1, 1), Lsn(0x200)));
    b.decides_again(Decision::AnnouncementAdopted(winner));
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    b.decides_again(Decision::CandidacyOpened {
        term: Term(3),
        kind: CandidacyKind::Failover,
        roster_number: 1,
    });
    b.decides_again(Decision::FreezePromised { term: Term(3), candidate: B, nonce: process(B).nonce });
    b.frozen(Term(3), own);
    b
}

#[test]
fn a_store_serves_the_newest_timeline_only_to_a_candidate_that_is_not_past_the_fork() {
    let newest = Some(Position { lineage: lineage(2, 2), lsn: Lsn(0x300) });
    assert_eq!(outcome(&behind_a_fork(0x200).proves(C, Term(3), newest)), Fetches(C, 0x300));
    assert_eq!(outcome(&behind_a_fork(0x201).proves(C, Term(3), newest)), Needs(vec![A, C]));
    assert_eq!(outcome(&behind_a_fork(0x200).proves(C, Term(3), Some(at(0x280)))), Fetches(C, 0x280));
}

#[test]
fn a_data_member_is_a_source_only_while_it_runs_on_the_same_timeline() {
    let with = |answered, proven| {
        let mut b = freezing(false, healthy());
        answers_freeze(&mut b, C, answered);
        b.frozen(TERM, 0x200);
        outcome(&b.proves(C, TERM, Some(proven)))
    };
    assert_eq!(with(Some(at(0x100)), at(0x300)), Fetches(C, 0x300), "its damage lies before the missing WAL");
    assert_eq!(with(Some(at(0x200)), at(0x300)), Needs(vec![A, C]), "the next record is the damaged one");
    assert_eq!(with(None, at(0x300)), Needs(vec![A, C]));
    assert_eq!(
        with(Some(at(0x200)), Position { lineage: lineage(2, 2), lsn: Lsn(0x300) }),
        Needs(vec![A, C])
    );
}

#[test]
fn a_source_with_no_more_wal_is_not_used() {
    let mut b = freezing(true, healthy());
    b.has_learned(state(1, 3, A, ALONE));
    b.proves(C, TERM, Some(at(0x200)));
    assert_eq!(outcome(&b.frozen(TERM, 0x200)), Needs(vec![A]));
}

#[test]
fn a_source_that_has_failed_is_tried_again_only_after_the_candidate_has_given_up() {
    let mut b = freezing(true, healthy());
    let attempt = |b: &mut Host, term: u64| {
        b.decides_again(Decision::CandidacyOpened {
            term: Term(term),
            kind: CandidacyKind::Failover,
            roster_number: 1,
        });
        b.decides_again(Decision::FreezePromised { term: Term(term), candidate: B, nonce: process(B).nonce });
        b.frozen(Term(term), 0x200);
        outcome(&b.proves(C, Term(term), Some(at(0x300))))
    };
    assert_eq!(attempt(&mut b, 3), Fetches(C, 0x300));
    b.see(Observation::CatchUpCompleted {
        term: Term(3),
        outcome: FollowOutcome::Failed { why: "removed".to_owned() },
    });
    assert_eq!(attempt(&mut b, 4), Needs(vec![A, C]));
    assert_eq!(attempt(&mut b, 5), Fetches(C, 0x300));
}

#[test]
fn the_limit_for_lag_does_not_apply_to_a_candidate_that_needs_a_proof() {
    for (mut b, is_electable) in
        [(Host::standby(false, healthy()), true), (Host::asynchronous_standby(false), false)]
    {
        b.reload(|s| s.lag_bytes_max = Some(1));
        b.hear_of_postgres(A, |p| p.received = Some(Lsn(0x900)));
        assert_eq!(b.view.electable().is_ok(), is_electable);
    }
}

// ---- the operator's choice ----

fn names(b: &mut Member, accepts_loss: bool) -> Vec<Decision> {
    let member = b.me;
    let request = if accepts_loss {
        OperatorRequest::AdoptWithLoss { member, confirmed: false }
    } else {
        OperatorRequest::Adopt { member }
    };
    b.see(Observation::OperatorRequested(request))
}

/// `B`, which never runs for election by itself, after `A` is gone.
fn bereft(state: SyncState) -> Host {
    let mut b = Host::standby(true, state);
    b.reload(|s| s.priority = 0);
    b.a_confirms_down();
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    b.now = b.now.plus_nanos(10 * SECOND);
    b
}

#[test]
fn a_named_member_needs_a_proof_unless_the_operator_accepts_the_loss() {
    let refused = Decision::AdoptionRefused { why: Refusal::MayLackCommits };
    assert!(names(&mut bereft(state(1, 2, A, ALONE)), false).contains(&refused));
    let said = names(&mut bereft(state(1, 2, A, any(1, &[B]))), false);
    assert!(matches!(said[..], [Decision::PreVoteAsked { .. }, ..]), "an ordinary election: {said:?}");
    let ask = requested(&names(&mut bereft(state(1, 2, A, ALONE)), true));
    assert!(ask.kind == CandidacyKind::OperatorAdoption && ask.extensions.accepts_data_loss);
    let ask = requested(&names(&mut bereft(state(1, 2, B, ALONE)), false));
    assert!(ask.kind == CandidacyKind::OperatorAdoption && !ask.extensions.accepts_data_loss);
}

#[test]
fn a_named_member_is_refused_at_once_if_no_election_can_compare_its_position() {
    let is_refused = |happens: fn(&mut Host), confirmed| {
        let mut b = bereft(state(1, 2, A, any(1, &[B])));
        happens(&mut b);
        let request = if confirmed {
            OperatorRequest::AdoptConfirmed { member: B }
        } else {
            OperatorRequest::Adopt { member: B }
        };
        let said = b.see(Observation::OperatorRequested(request));
        said.contains(&Decision::AdoptionRefused { why: Refusal::MayLackCommits })
    };
    assert!(!is_refused(|_| {}, true));
    assert!(is_refused(
        |b| b.decides_again(Decision::PauseAgreed(PauseId { term: Term(1), number: 1, primary: A })),
        true
    ));
    assert!(is_refused(
        |b| {
            let outcome = PromotionOutcome::Promoted {
                timeline: Timeline(2),
                switched_at: Lsn(0x200),
                system_id: SYSTEM,
            };
            b.see(Observation::PromotionCompleted { term: Term(1), outcome, commands: vec![] });
        },
        false
    ));
}

#[test]
fn the_operators_override_ends_an_attempt_to_find_a_proof_but_no_request_for_votes() {
    let waiting = || {
        let mut b = freezing(false, healthy());
        b.frozen(TERM, 0x200);
        b
    };
    assert_eq!(
        (outcome(&names(&mut waiting(), false)), outcome(&names(&mut waiting(), true))),
        (Waits, RequestsVotes)
    );
    let mut b = waiting();
    b.proves(C, TERM, Some(at(0x200)));
    assert_eq!(outcome(&names(&mut b, true)), Waits);
}

#[test]
fn the_override_applies_only_to_the_named_member_and_to_its_named_candidacy() {
    let overrides = |member, confirmed| {
        let mut b = bereft(healthy());
        b.decides_again(Decision::PauseAgreed(PauseId { term: Term(1), number: 1, primary: A }));
        let said =
            b.see(Observation::OperatorRequested(OperatorRequest::AdoptWithLoss { member, confirmed }));
        (outcome(&said) == RequestsVotes)
            .then(|| requested(&said))
            .map(|ask| (ask.kind, ask.extensions.accepts_data_loss))
    };
    assert_eq!(overrides(B, true), Some((CandidacyKind::OperatorConfirmed, true)));
    assert_eq!((overrides(B, false), overrides(A, true)), (None, None));

    // The primary is still up, so the request starts no election.
    let mut b = Host::standby(false, state(1, 2, A, any(1, &[B])));
    names(&mut b, true);
    b.run_for_election();
    answers_freeze(&mut b, C, None);
    assert!(!requested(&b.frozen(TERM, 0x200)).extensions.accepts_data_loss);
}

// ---- the winner ----

fn wins(b: &mut Member, asked: &[Decision]) -> Vec<Decision> {
    let voter = if b.me == A { B } else { C };
    b.hear(voter, Message::VoteGranted(vote_asked(asked).expect("votes are requested")))
}

/// `B` has proven that it has every commit, and has requested votes.
fn proven(state: SyncState, happens: impl FnOnce(&mut Host)) -> (Host, Vec<Decision>) {
    let mut b = freezing(false, state);
    let asked = [b.frozen(TERM, 0x280), b.proves(C, TERM, Some(at(0x200)))].concat();
    happens(&mut b);
    let said = wins(&mut b, &asked);
    (b, said)
}

fn is_guarded(b: &mut Member, term: Term) -> Vec<Decision> {
    let until = b.now.plus_nanos(4 * SECOND);
    b.see(Observation::GuardReported(GuardReport::Armed { term, until }))
}

fn promotes(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::PromotionOrderedOf { .. }))
}

fn promoted(b: &mut Member) -> Vec<Decision> {
    let outcome =
        PromotionOutcome::Promoted { timeline: Timeline(2), switched_at: Lsn(0x280), system_id: SYSTEM };
    b.see(Observation::PromotionCompleted { term: TERM, outcome, commands: vec![] })
}

#[test]
fn a_winner_is_promoted_only_once_its_floor_is_in_force_and_unblocks_commits_after_its_announcement() {
    let (mut b, said) = proven(healthy(), |_| {});
    assert_eq!(steps(&said), [Records(Blocked)]);
    assert_eq!(b.state(), SyncState { floor: Some(at(0x280)), reached: 1, ..state(2, 3, B, Blocked) });
    assert!(!promotes(&is_guarded(&mut b, TERM)));
    assert_eq!(steps(&b.flushed()), [Records(Blocked)]);
    assert_eq!(b.state().version, version(2, 3));
    assert!(promotes(&b.accepted_by(C)));
    assert_eq!(steps(&b.flushed()), [], "a state in force is not repeated");
    b.hears_peers(AVAILABLE);
    b.see(Observation::PeerDisconnected { member: A, refused: false });
    let said = promoted(&mut b);
    assert_eq!(b.completes(&said), [Records(any(1, &[C])), Sets(any(1, &[C]))]);
    assert_eq!(b.state().floor, Some(at(0x280)));
}

#[test]
fn a_winner_without_leases_is_promoted_once_on_the_acceptance() {
    let (mut b, said) = proven(healthy(), |b| drop(b.reload(|s| s.fencing = Fencing::Off)));
    assert!(!promotes(&said));
    assert!(promotes(&b.accepted_by(C)) && !promotes(&b.accepted_by(A)));
    let (mut b, _) = proven(healthy(), |_| {});
    assert!(!promotes(&b.accepted_by(C)), "with leases, the guard must be armed first");
}

#[test]
fn only_an_acceptance_in_quorum_commit_continues_a_promotion() {
    let (mut b, _) = proven(healthy(), |_| {});
    is_guarded(&mut b, TERM);
    b.see(Observation::LogStalled { why: "full".to_owned() });
    assert!(!promotes(&b.accepted_by(C)));
    b.see(Observation::LogRecovered);
    let said = b.probe_own(streaming(0x280));
    assert_eq!(said.iter().filter(|d| matches!(d, Decision::PromotionOrderedOf { .. })).count(), 1);

    let mut b = Host::asynchronous_standby(false);
    b.reload(|s| s.fencing = Fencing::Off);
    let (until, kind) = (b.now, CandidacyKind::Failover);
    b.decides_again(Decision::ElectionWon {
        term: TERM,
        voters: vec![B, C],
        until,
        kind,
        loss_bytes_max: None,
    });
    assert_eq!(b.accepted_by(C), []);
}

fn loses_setting(b: &mut Host) {
    b.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    b.frozen(TERM, 0x280);
}

#[test]
fn a_winner_blocks_commits_before_it_records_that_they_are_blocked() {
    let (mut b, said) = proven(healthy(), loses_setting);
    assert!(!promotes(&is_guarded(&mut b, TERM)));
    assert_eq!(b.completes(&said), [Sets(Blocked), Records(Blocked)]);
}

#[test]
fn acceptances_of_an_earlier_term_allow_no_promotion() {
    let (mut b, _) = proven(state(1, 2, B, ALONE), loses_setting);
    b.decides_again(Decision::QuorumCommit(SyncDecision::Accepted { to: B, version: version(1, 2) }));
    b.accepted_by(C);
    assert!(b.view.sync_state_is_in_force() && !promotes(&is_guarded(&mut b, TERM)));
}

#[test]
fn a_winner_that_cannot_block_commits_goes_on_alone_unless_the_policy_is_strict() {
    let after_failure = |policy| {
        let (mut b, _) = proven(SyncState { policy, ..healthy() }, loses_setting);
        b.ends_order(Err("permission denied"));
        (steps(&b.flushed()), b.state())
    };
    let alone = SyncState { floor: Some(at(0x280)), reached: 1, ..state(2, 3, B, ALONE) };
    assert_eq!(after_failure(AVAILABLE), (vec![Records(ALONE)], alone));
    assert_eq!(after_failure(STRICT).0, [Sets(Blocked)]);
}

#[test]
fn a_winner_without_a_proof_records_that_it_is_alone_and_whether_commits_may_be_lost() {
    let recorded = |mut b: Host, accepts_loss| {
        // The proof of an earlier candidacy says nothing about this one.
        let proof =
            SyncProof { term: Term(1), state: Arc::new(healthy()), own: at(0x100), positions: vec![] };
        b.decides_again(Decision::QuorumCommit(SyncDecision::Proven(Arc::new(proof))));
        let asked = names(&mut b, accepts_loss);
        wins(&mut b, &asked);
        let state = b.state();
        assert_eq!((state.primary, state.rule, state.floor), (B, ALONE, None));
        state.lossless_since == state.version.term
    };
    assert!(recorded(bereft(healthy()), true));
    assert!(!recorded(bereft(state(1, 2, B, ALONE)), false));
    let outdated = SyncState { lossless_since: Term(0), ..state(0, 2, B, ALONE) };
    assert!(recorded(bereft(outdated), false), "another member has been the primary since");
}

#[test]
fn a_winner_that_learns_of_a_later_state_neither_replaces_nor_repeats_it() {
    let (mut b, _) = proven(healthy(), |_| {});
    b.has_learned(state(3, 4, C, Blocked));
    assert_eq!(steps(&b.flushed()), []);
}

/// `A`, the running primary, has won a higher term (E9).
fn re_elected(happens: impl FnOnce(&mut Host)) -> (Host, Vec<Decision>) {
    let mut a = Host::primary(AVAILABLE);
    a.hear_again(B, |h| h.term_seen = TERM);
    let asked = a.flushed();
    a.performs();
    happens(&mut a);
    let won = wins(&mut a, &asked);
    let said = [won, is_guarded(&mut a, Term(3))].concat();
    (a, said)
}

fn announces(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::PrimaryAnnounced(_)))
}

#[test]
fn a_re_elected_primary_keeps_its_rule_and_records_it_under_the_new_term() {
    let (a, said) = re_elected(|_| {});
    assert!(announces(&said));
    assert_eq!((steps(&said), a.state()), (vec![Records(any(1, &[B, C]))], state(3, 3, A, any(1, &[B, C]))));
}

#[test]
fn a_running_winner_that_did_not_record_the_state_records_one_before_it_is_announced() {
    let obstacles: [fn(&mut Host); 3] = [
        |a| a.has_learned(state(2, 3, B, Blocked)),
        |a| a.decides_again(Decision::PromotionOrdered { term: Term(3) }),
        |a| a.decides_again(Decision::AnnouncementAdopted(announcement(2, B, lineage(2, 2)))),
    ];
    for (number, obstacle) in obstacles.into_iter().enumerate() {
        let mut a = Host::primary(AVAILABLE);
        obstacle(&mut a);
        let until = a.now.plus_nanos(4 * SECOND);
        let kind = CandidacyKind::Incumbent;
        a.decides_again(Decision::ElectionWon {
            term: Term(3),
            voters: vec![A, B],
            until,
            kind,
            loss_bytes_max: None,
        });
        assert_eq!(steps(&a.probe_own(answer(false, 5))), [Records(ALONE)], "{number}");
    }
}

#[test]
fn a_former_primary_that_is_elected_again_blocks_commits_like_any_winner() {
    let mut a = Host::primary(AVAILABLE);
    a.decides_again(Decision::LeaseReleased { term: Term(1), last_number: 99 });
    let (until, kind) = (a.now.plus_nanos(4 * SECOND), CandidacyKind::Failover);
    a.decides_again(Decision::ElectionWon {
        term: TERM,
        voters: vec![A, B],
        until,
        kind,
        loss_bytes_max: None,
    });
    assert_eq!(steps(&a.probe_own(answer(true, 6))), [Sets(Blocked)]);
}

/// `B` wins with WAL up to 0x280 that it has received and not replayed.
fn wins_with_backlog() -> Host {
    let mut b = freezing(false, healthy());
    b.probe_own(pgfo_events::Answer { receiver: true, ..streaming(0x200) });
    let (lsn, timeline) = (Some(Lsn(0x280)), Timeline(1));
    let outcome =
        FreezeOutcome::FrozenAt { lsn, received: true, settled: false, system_id: SYSTEM, timeline };
    let asked =
        [b.see(Observation::FreezeCompleted { term: TERM, outcome }), b.proves(C, TERM, Some(at(0x200)))]
            .concat();
    assert_eq!(steps(&wins(&mut b, &asked)), [], "the floor waits for the replay");
    assert_eq!(is_guarded(&mut b, TERM), [Decision::ReplayOrdered { term: TERM, until: Lsn(0x280) }]);
    b
}

#[test]
fn a_winner_records_its_floor_only_after_it_has_replayed_its_wal() {
    let ends = |b: &mut Host, outcome| b.see(Observation::ReplayCompleted { term: TERM, outcome });
    assert_eq!(steps(&ends(&mut wins_with_backlog(), ReplayOutcome::Reached)), [Records(Blocked)]);

    let mut b = wins_with_backlog();
    assert_eq!(ends(&mut b, ReplayOutcome::Unknown { why: String::new() }), []);
    assert!(b.probe_own(answer(true, 5)).iter().any(|d| matches!(d, Decision::ReplayOrdered { .. })));

    ends(&mut b, ReplayOutcome::Stopped { at: Lsn(0x240) });
    assert_eq!((b.view.leadership.tenure, b.state()), (None, healthy()));
    assert_eq!(
        (b.view.frozen_position(TERM), b.view.sync_position(TERM)),
        (Some(at(0x240)), Some(at(0x280)))
    );
}

#[test]
fn a_restart_does_not_hide_what_a_damaged_standby_has_confirmed() {
    let mut b = freezing(false, healthy());
    let outcome = FreezeOutcome::Damaged {
        replayed: Lsn(0x240),
        end: Lsn(0x280),
        system_id: SYSTEM,
        timeline: Timeline(1),
    };
    b.see(Observation::FreezeCompleted { term: TERM, outcome });
    b.see(Observation::PostmasterSeen { pid: 2, sealed: true });
    b.frozen(TERM, 0x240);
    assert_eq!(outcome_of_proof(&mut b), Needs(vec![A, B]));
}

fn outcome_of_proof(b: &mut Host) -> Outcome {
    outcome(&b.proves(C, TERM, Some(at(0x200))))
}

#[test]
fn a_promotion_that_forks_before_the_proven_position_is_fenced_and_not_announced() {
    let (mut b, _) = proven(healthy(), |_| {});
    is_guarded(&mut b, TERM);
    assert!(promotes(&b.accepted_by(C)));
    let outcome =
        PromotionOutcome::Promoted { timeline: Timeline(2), switched_at: Lsn(0x240), system_id: SYSTEM };
    let said = b.see(Observation::PromotionCompleted { term: TERM, outcome, commands: vec![] });
    assert!(said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. })), "{said:?}");
    assert!(b.view.announced_term() < TERM && b.view.diverged());
}
