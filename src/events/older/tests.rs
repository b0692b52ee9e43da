//! Tests that a message to a member of release 0.1.0 contains no variant that this release does not know.

use super::*;
use crate::{FlushedMark, Incarnation, LeaseAsk, MemberId, ProcessIdentity, Term};
use pgfo_replay::Nanos;
use pgfo_replay::{BootNanos, Seq};
use serde::Serialize;

/// Every variant that was added after release 0.1.0, followed by the last variant that 0.1.0 knows.
const UNELECTABLE: [Unelectable; 7] = [
    Unelectable::PostgresNotShown,
    Unelectable::Unguarded,
    Unelectable::BeingRemoved,
    Unelectable::PrimaryNotServing,
    Unelectable::DataChanged,
    Unelectable::FormerData,
    Unelectable::AdoptionUnderWay,
];
const LAST_UNELECTABLE: Unelectable = Unelectable::PromotionFailed;
const REFUSALS: [Refusal; 2] =
    [Refusal::PostgresNotShown { member: MemberId(1) }, Refusal::CandidateBeingRemoved];
const LAST_REFUSAL: Refusal = Refusal::Overtaken { term: Term(0) };

/// Returns the number by which bincode identifies a variant.
fn tag(of: &impl Serialize) -> u32 {
    let bytes = bincode::serialize(of).unwrap();
    u32::from_le_bytes(bytes[..4].try_into().unwrap())
}

fn ask() -> LeaseAsk {
    let process = ProcessIdentity::default();
    LeaseAsk {
        term: Term(1),
        number: 1,
        duration: Nanos(1),
        sent_at: BootNanos(1),
        process,
        roster_number: 1,
    }
}

/// Returns every message that can carry an `Unelectable` or a `Refusal`.
fn carriers(electable: Result<(), Unelectable>, why: Refusal) -> Vec<Message> {
    let (able, verdict, priority, roster_number) = (Err(why), Verdict::Unknown, 1, 1);
    let (term, nonce) = (Term(1), 1);
    let incarnation = Incarnation(1);
    vec![
        Message::Heartbeat(Arc::new(Heartbeat {
            announced: None,
            verdict,
            term_seen: term,
            roster_number,
            incarnation,
            flushed: FlushedMark { incarnation, seq: Seq(1) },
            heard_flushed: Vec::new(),
            postgres: None,
            electable,
            priority,
            able,
            paused: None,
            resumed: None,
            lease_left: None,
            extensions: Default::default(),
        })),
        Message::PreVoteAnswered(Box::new(PreVoteResponse {
            nonce,
            number: 1,
            about: term,
            verdict,
            promise: None,
            able,
            term_seen: term,
            position: None,
            electable,
            priority,
            roster_number,
        })),
        Message::FreezeReported { term, nonce, position: None, electable, priority },
        Message::FreezeRefused { term, nonce, why },
        Message::LeaseRefused(Box::new(ask()), why),
        Message::VoteRefused(Box::new(ask()), why),
    ]
}

#[test]
fn a_member_of_the_release_before_is_sent_nothing_that_it_can_not_read() {
    for new in UNELECTABLE {
        assert!(tag(&new) > tag(&LAST_UNELECTABLE), "{new:?} already exists in release 0.1.0");
        assert!(tag(&of_unelectable(new, Capabilities::V0_1)) <= tag(&LAST_UNELECTABLE), "{new:?}");
    }
    for new in REFUSALS {
        assert!(tag(&new) > tag(&LAST_REFUSAL), "{new:?} already exists in release 0.1.0");
        assert!(tag(&of_refusal(new, Capabilities::V0_1)) <= tag(&LAST_REFUSAL), "{new:?}");
    }
    for electable in UNELECTABLE {
        for why in REFUSALS {
            let sent = carriers(Err(electable), why).into_iter().map(|m| for_peer(m, Capabilities::V0_1, 0));
            let wanted = carriers(
                Err(of_unelectable(electable, Capabilities::V0_1)),
                of_refusal(why, Capabilities::V0_1),
            )
            .into_iter()
            .map(Some);
            for (sent, wanted) in sent.zip(wanted) {
                assert_eq!(bincode::serialize(&sent).unwrap(), bincode::serialize(&wanted).unwrap());
            }
        }
    }
}

#[test]
fn readiness_findings_are_not_sent_to_the_release_before() {
    assert_eq!(for_peer(Message::ReadinessChecked(Arc::default()), Capabilities::V0_1, 0), None);
}

#[test]
fn what_the_release_before_knows_is_sent_as_it_is() {
    for said in carriers(Err(LAST_UNELECTABLE), LAST_REFUSAL).into_iter().chain([Message::HistoryRequested]) {
        assert_eq!(for_peer(said.clone(), Capabilities::V0_1, 0), Some(said));
    }
}

#[test]
fn release_0_2_receives_its_own_variants_unchanged() {
    let messages = carriers(Err(Unelectable::Unguarded), Refusal::PostgresNotShown { member: MemberId(1) });
    for message in messages.into_iter().chain([Message::ReadinessChecked(Arc::default())]) {
        assert_eq!(for_peer(message.clone(), Capabilities::V0_2, 0), Some(message));
    }
}

#[test]
fn a_member_without_extensions_receives_the_location_rank_in_the_priority() {
    let priority = |message: &Message| match message {
        Message::Heartbeat(h) => (h.priority, h.extensions.location_rank),
        Message::PreVoteAnswered(response) => (response.priority, 0),
        Message::FreezeReported { priority, .. } => (*priority, 0),
        other => panic!("{other:?} has no priority"),
    };
    for mut message in carriers(Ok(()), LAST_REFUSAL).into_iter().take(3) {
        if let Message::Heartbeat(heartbeat) = &mut message {
            Arc::make_mut(heartbeat).extensions.location_rank = 2;
        }
        for older in [Capabilities::V0_1, Capabilities::V0_2] {
            assert_eq!(priority(&for_peer(message.clone(), older, 2).unwrap()), (4_194_305, 0));
        }
        let extended = Capabilities::V0_2.with(Capability::Extensions);
        assert_eq!(for_peer(message.clone(), extended, 2), Some(message));
    }
}

#[test]
fn a_message_needs_only_its_own_capability() {
    let message = Message::RosterNumberTaken(1);
    assert_eq!(for_peer(message.clone(), Capabilities::V0_2, 0), None);
    let able = Capabilities::V0_1.with(Capability::RosterNumbers);
    assert_eq!(for_peer(message.clone(), able, 0), Some(message));
}

#[test]
fn earlier_releases_receive_older_reasons_for_waiting_for_the_old_primary() {
    let (member, lsn) = (MemberId(1), crate::Lsn(1));
    let sent =
        carriers(Err(Unelectable::Restarting { wal_end: lsn }), Refusal::MoreWalElsewhere { member, lsn });
    for (sent, wanted) in sent.into_iter().zip(carriers(Err(Unelectable::PostgresDown), Refusal::CatchingUp))
    {
        for release in [Capabilities::V0_1, Capabilities::V0_2] {
            assert_eq!(for_peer(sent.clone(), release, 0), Some(wanted.clone()));
        }
    }
}
