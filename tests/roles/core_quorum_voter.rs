//! Quorum commit on a voter: which states it adopts, accepts and passes on, what it reports, and whom it refuses (Q2, Q3).

use crate::core_view::decided;
use crate::member_support::quorum::{
    ALONE, Host, any, at, healthy, keeper, state, store, sync_decisions, version,
};
use crate::member_support::{A, B, C, Member, SECOND, announcement, ask, lineage, process, roster, vote_ask};
use pgfo_core::{Effect, Urgency, WalStoreOrder, assert_allowed, effects, urgency};
use pgfo_events::{
    BootId, CandidacyKind, Decision, Event, Incarnation, LogFound, MemberId, Message, Observation, Position,
    ProcessIdentity, Refusal, SyncDecision, SyncMessage, SyncOrder, SyncRule, SyncState, Term, Verdict,
};
use std::sync::Arc;

/// `C`, a witness without a WAL store, while `A` is the primary.
fn witness() -> Member {
    let mut c = Member::new(C, true);
    c.led_by_a();
    c
}

/// Returns whether the voter adopts the proposal, and whether it accepts it.
fn takes(voter: &mut Member, from: MemberId, state: SyncState, roster_number: u32) -> (bool, bool) {
    let state = Arc::new(state);
    let said = voter.hear_sync(from, SyncMessage::Proposed { state: Arc::clone(&state), roster_number });
    let said = sync_decisions(&said);
    let accepted = SyncDecision::Accepted { to: from, version: state.version };
    (said.contains(&SyncDecision::Adopted(state)), said.contains(&accepted))
}

#[test]
fn only_the_newest_state_is_adopted_and_accepted() {
    let mut c = witness();
    assert_eq!(takes(&mut c, A, healthy(), 1), (true, true));
    assert_eq!(takes(&mut c, A, healthy(), 1), (false, true), "the first response may have been lost");
    assert_eq!(
        takes(&mut c, A, state(1, 2, A, ALONE), 1),
        (false, false),
        "other content under the same version"
    );
    assert_eq!(takes(&mut c, A, state(1, 1, A, ALONE), 1), (false, false));
    assert_eq!(takes(&mut c, A, state(1, 3, A, ALONE), 1), (true, true));
    assert_eq!(takes(&mut c, B, state(2, 1, B, ALONE), 1), (true, true), "the term counts first");
}

#[test]
fn a_voter_that_could_not_grant_a_lease_adopts_a_state_without_accepting_it() {
    let after = |happens: fn(&mut Member)| {
        let mut c = witness();
        happens(&mut c);
        takes(&mut c, A, healthy(), 1)
    };
    assert_eq!(after(|c| drop(c.reload(|s| s.members[2].votes = false))), (true, false));
    assert_eq!(after(|c| drop(c.see(Observation::LogStalled { why: "full".to_owned() }))), (true, false));
    assert_eq!(after(|c| c.start(LogFound::Intact)), (true, false), "no heartbeat has ruled out a rollback");
    let unregistered = |c: &mut Member| {
        c.decides_again(Decision::RollbackDetected {
            peer: A,
            remembered: pgfo_replay::Seq(9),
            own: pgfo_replay::Seq(1),
        });
    };
    assert_eq!(after(unregistered), (true, false));
    assert_eq!(takes(&mut witness(), A, healthy(), 2), (true, false), "another roster");
    assert_eq!(
        takes(&mut witness(), A, state(1, 2, B, ALONE), 1),
        (true, false),
        "the state of another member"
    );
}

#[test]
fn a_clone_of_the_lease_holder_proposes_nothing() {
    let mut c = witness();
    c.hear(A, Message::RenewalRequested(ask(A, 1, 1, 1)));
    c.see(Observation::PeerConnected {
        member: A,
        process: ProcessIdentity { boot_id: BootId(99), ..process(A) },
    });
    assert_eq!(takes(&mut c, A, healthy(), 1), (false, false));
}

#[test]
fn a_vote_for_another_member_in_a_later_term_prevents_the_acceptance() {
    let accepts = |candidate, term| {
        let mut c = witness();
        let (ask, until) = (Box::new(ask(candidate, 3, 1, 1)), c.now.plus_nanos(SECOND));
        let verdict = Verdict::ConfirmedDown;
        c.decides_again(Decision::VoteGranted {
            candidate,
            ask,
            position: None,
            own: None,
            verdict,
            loss_bytes: 0,
            until,
        });
        takes(&mut c, A, state(term, 2, A, ALONE), 1).1
    };
    assert!(!accepts(B, 2));
    assert!(accepts(B, 3), "the proposer has won that term with other votes");
    assert!(accepts(A, 2), "the proposer knows its own state");
}

#[test]
fn another_winner_of_the_term_or_a_later_one_prevents_the_acceptance() {
    let accepts = |term| {
        let mut c = witness();
        c.hear(B, Message::PrimaryAnnounced(announcement(3, B, lineage(3, 2))));
        takes(&mut c, A, state(term, 2, A, ALONE), 1).1
    };
    assert_eq!([2, 3, 4].map(accepts), [false, false, true]);
}

#[test]
fn a_state_is_passed_on_to_a_peer_that_lacks_it() {
    let mut c = witness();
    assert_eq!(sync_decisions(&c.learns(healthy())), [SyncDecision::Adopted(Arc::new(healthy()))]);
    let shares = |c: &mut Member, number| {
        sync_decisions(&c.hear_again(B, |h| h.extensions.sync.version = version(1, number)))
    };
    assert_eq!(shares(&mut c, 1), [SyncDecision::Shared { to: B, state: Arc::new(healthy()) }]);
    assert_eq!(shares(&mut c, 2), []);
}

fn freezes_for(voter: &mut Member, candidate: MemberId) {
    voter.a_confirms_down();
    voter.hear(candidate, Message::FreezeRequested { term: Term(2), nonce: 42, roster_number: 1 });
}

fn reported(to: MemberId, position: Option<Position>) -> [SyncDecision; 1] {
    [SyncDecision::PositionReported { to, term: Term(2), nonce: 42, position }]
}

#[test]
fn a_standby_reports_its_position_to_the_candidate_for_which_it_has_frozen() {
    let mut b = Host::standby(false, healthy());
    freezes_for(&mut b, C);
    assert_eq!(sync_decisions(&b.frozen(Term(1), 0x280)), [], "a freeze for another term");
    assert_eq!(sync_decisions(&b.frozen(Term(2), 0x280)), reported(C, Some(at(0x280))));

    let mut b = Host::asynchronous_standby(false);
    freezes_for(&mut b, C);
    assert_eq!(sync_decisions(&b.frozen(Term(2), 0x280)), []);

    let mut b = Host::standby(false, healthy());
    let term = b.run_for_election();
    assert_eq!(sync_decisions(&b.frozen(term, 0x280)), [], "a candidate knows its own position");
}

#[test]
fn a_witness_reports_the_end_of_its_store_once_the_store_has_stopped() {
    let mut c = keeper();
    c.learns(healthy());
    freezes_for(&mut c, B);
    assert_eq!(sync_decisions(&c.see(store(Some(at(0x200)), None))), []);
    assert_eq!(sync_decisions(&c.see(store(Some(at(0x280)), Some(2)))), reported(B, Some(at(0x280))));
    assert_eq!(sync_decisions(&c.see(store(None, Some(2)))), reported(B, None));
}

/// Returns the refusal, if the voter refuses because of quorum commit.
fn refusal(
    voter: &mut Member,
    from: MemberId,
    kind: CandidacyKind,
    number: u64,
    accepts_data_loss: bool,
) -> Option<Refusal> {
    voter.a_confirms_down();
    let Message::VoteRequested(mut ask) = vote_ask(from, 5) else { unreachable!() };
    (ask.kind, ask.extensions.sync_version, ask.extensions.accepts_data_loss) =
        (kind, version(1, number), accepts_data_loss);
    let said = voter.hear(from, Message::VoteRequested(ask));
    said.iter().find_map(|d| match d {
        Decision::VoteRefused { why: why @ (Refusal::SyncStateNewer | Refusal::MayLackCommits), .. } => {
            Some(*why)
        }
        _ => None,
    })
}

fn knowing(state: SyncState) -> Member {
    let mut c = witness();
    c.learns(state);
    c
}

#[test]
fn a_candidate_that_has_missed_a_state_is_refused() {
    use CandidacyKind::{Failover, Incumbent};
    let refused = |from, kind, number| refusal(&mut knowing(healthy()), from, kind, number, false);
    assert_eq!(refused(B, Failover, 1), Some(Refusal::SyncStateNewer));
    assert_eq!(refused(B, Failover, 2), None);
    assert_eq!(refused(A, Failover, 1), Some(Refusal::SyncStateNewer));
    assert_eq!(refused(B, Incumbent, 1), Some(Refusal::SyncStateNewer));
    assert_eq!(refused(A, Incumbent, 1), None, "the primary recorded that state after it had asked");
    assert_eq!(refusal(&mut knowing(state(1, 2, A, SyncRule::Unmanaged)), B, Failover, 1, false), None);
}

#[test]
fn a_named_candidate_is_refused_unless_it_has_every_commit_or_the_operator_accepts_the_loss() {
    for kind in [CandidacyKind::OperatorAdoption, CandidacyKind::OperatorConfirmed] {
        let refused = |from, accepts| refusal(&mut knowing(healthy()), from, kind, 2, accepts);
        assert_eq!(refused(B, false), Some(Refusal::MayLackCommits));
        assert_eq!((refused(B, true), refused(A, false)), (None, None));
        let mut c = knowing(healthy());
        c.hear(B, Message::PrimaryAnnounced(announcement(2, B, lineage(2, 2))));
        assert_eq!(refusal(&mut c, B, kind, 2, false), None, "a later primary has run asynchronously");
    }
}

#[test]
fn a_new_log_is_registered_only_once_it_has_the_newest_state() {
    let registers = |number| {
        let mut a = Host::primary(crate::member_support::quorum::AVAILABLE);
        let newest = a.state().version.number;
        let mut is_proposed = false;
        for _ in 0..8 {
            a.now = a.now.plus_nanos(SECOND);
            a.hear_again(B, |_| {});
            a.hear_again(C, |h| {
                (h.incarnation, h.extensions.sync.version) = (Incarnation(9), version(1, newest - number))
            });
            a.renew();
            is_proposed |=
                a.flushed().iter().any(|d| matches!(d, Decision::RosterProposed(r) if *r != roster(1)));
        }
        is_proposed
    };
    assert!(registers(0) && !registers(1));
}

#[test]
fn two_states_never_have_the_same_version() {
    let c = knowing(healthy());
    let is_allowed = |state| {
        let proposal = SyncDecision::Proposed { state: Arc::new(state), roster_number: 1 };
        assert_allowed(&c.view, &Decision::QuorumCommit(proposal)).is_ok()
    };
    assert!(is_allowed(healthy()) && is_allowed(state(1, 3, A, ALONE)));
    assert!(!is_allowed(state(1, 2, A, ALONE)));
}

#[test]
fn a_state_is_flushed_before_anything_depends_on_it() {
    let (c, state) = (keeper(), Arc::new(healthy()));
    let send = |to, message| Effect::Send { to, message: Message::QuorumCommit(message) };
    let proposal = SyncMessage::Proposed { state: Arc::clone(&state), roster_number: 1 };
    let order = SyncOrder { number: 1, change: Some(any(1, &[B])), writes_wal: false };
    let (winner, term, position) = (announcement(1, A, lineage(1, 1)), Term(2), Some(at(1)));
    let cases = [
        (
            SyncDecision::Proposed { state: Arc::clone(&state), roster_number: 1 },
            Urgency::Durable,
            vec![send(A, proposal.clone()), send(B, proposal)],
        ),
        (SyncDecision::Adopted(Arc::clone(&state)), Urgency::Durable, vec![]),
        (
            SyncDecision::Accepted { to: A, version: state.version },
            Urgency::Durable,
            vec![send(A, SyncMessage::Accepted(state.version))],
        ),
        (
            SyncDecision::Shared { to: B, state: Arc::clone(&state) },
            Urgency::InOrder,
            vec![send(B, SyncMessage::Shared(state))],
        ),
        (
            SyncDecision::PositionReported { to: B, term, nonce: 4, position },
            Urgency::InOrder,
            vec![send(B, SyncMessage::PositionReported { term, nonce: 4, position })],
        ),
        (SyncDecision::Ordered(order.clone()), Urgency::InOrder, vec![Effect::Synchronize(order)]),
        (
            SyncDecision::ReceivingOrdered(winner),
            Urgency::InOrder,
            vec![Effect::WalStore(WalStoreOrder::Receive(winner))],
        ),
        (SyncDecision::DiscardOrdered, Urgency::InOrder, vec![Effect::WalStore(WalStoreOrder::Discard)]),
    ];
    let effects_of = |member: &Member, decision| {
        let mut out = Vec::new();
        effects(&decided(1, decision), &member.settings, 1, &mut out);
        out
    };
    for (decision, wanted, done) in cases {
        let decision = Decision::QuorumCommit(decision);
        assert_eq!(urgency(&Event::Decided(decision.clone())), wanted, "{decision:?}");
        assert_eq!(effects_of(&c, decision), done);
    }
    let promised = Decision::FreezePromised { term, candidate: B, nonce: 1 };
    assert_eq!(effects_of(&c, promised.clone()), [Effect::WalStore(WalStoreOrder::Stop { term })]);
    assert_eq!(effects_of(&witness(), promised), []);
}
