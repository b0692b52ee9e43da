//! The values of quorum commit: what a rule promises, what proves a candidate complete, and how both are encoded (Q1, Q3, Q4).

use crate::member_support::quorum::{
    ALONE, ASYNCHRONOUS, AVAILABLE, STRICT, any, at, healthy, state, version,
};
use crate::member_support::{A, B, C, leads, vote_ask};
use bincode::Options;
use pgfo_events::extension::Field;
use pgfo_events::{
    CandidacyKind, Heartbeat, Lsn, MemberId, Message, SyncObstacle, SyncPolicy, SyncRule, SyncStanding,
    SyncState, VoteAsk, VoteExtensions,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

const D: MemberId = MemberId(3);

fn subsets() -> Vec<Vec<MemberId>> {
    let subset = |bits: u8| [B, C, D].into_iter().filter(|m| bits >> (m.0 - 1) & 1 == 1).collect();
    (0..8).map(subset).collect()
}

/// Returns every `ANY` rule over three standbys, and the empty setting.
fn rules() -> Vec<SyncRule> {
    let counts =
        |names: Vec<MemberId>| (1..=u8::try_from(names.len()).unwrap()).map(move |count| any(count, &names));
    subsets().into_iter().flat_map(counts).chain([ALONE]).collect()
}

/// Returns whether PostgreSQL acknowledges a commit that exactly these standbys have confirmed.
fn acknowledges(rule: &SyncRule, confirmed: &[MemberId]) -> bool {
    match rule {
        SyncRule::Unmanaged => true,
        SyncRule::Blocked => false,
        SyncRule::Any { count, standbys } => {
            standbys.iter().filter(|m| confirmed.contains(m)).count() >= usize::from(*count)
        }
    }
}

#[test]
fn a_rule_covers_exactly_the_settings_whose_commits_satisfy_it() {
    let all = [rules(), vec![SyncRule::Unmanaged, SyncRule::Blocked]].concat();
    for (rule, setting) in all.iter().flat_map(|rule| all.iter().map(move |setting| (rule, setting))) {
        let holds = subsets().iter().all(|by| !acknowledges(setting, by) || acknowledges(rule, by));
        assert_eq!(rule.covers(setting), holds, "{rule:?}, {setting:?}");
    }
}

#[test]
fn a_widened_rule_covers_both_settings_and_keeps_the_smaller_count() {
    for (rule, setting) in
        rules().iter().flat_map(|rule| rules().into_iter().map(move |setting| (rule, setting)))
    {
        let widened = rule.widened_for(&setting);
        assert!(widened.covers(rule) && widened.covers(&setting), "{rule:?}, {setting:?}");
        assert_eq!(widened.count(), rule.count().min(setting.count()));
        assert_eq!(SyncRule::Blocked.widened_for(&setting), setting);
    }
}

#[test]
fn a_rule_has_one_normal_form() {
    assert_eq!(SyncRule::any(1, vec![C, B, C]), any(1, &[B, C]));
    assert_eq!(SyncRule::any(0, vec![B]), ALONE);
}

#[test]
fn policies_agree_if_they_have_the_same_effect() {
    assert!(AVAILABLE.is_quorum() && !ASYNCHRONOUS.is_quorum());
    assert!(STRICT.agrees_with(SyncPolicy { edition: 3, ..STRICT }));
    assert!(ASYNCHRONOUS.agrees_with(SyncPolicy { strict: true, ..ASYNCHRONOUS }));
    assert!(!AVAILABLE.agrees_with(STRICT));
    assert!(!AVAILABLE.agrees_with(SyncPolicy { standbys: 2, ..AVAILABLE }));
}

#[test]
fn positions_prove_a_candidate_complete_exactly_if_the_other_standbys_cannot_acknowledge() {
    for rule in rules() {
        let state = state(1, 1, A, rule.clone());
        assert!(state.is_satisfied(Some(at(1)), |m| m == A), "the primary has every commit");
        for covered in subsets() {
            let unknown: Vec<MemberId> = [B, C, D].into_iter().filter(|m| !covered.contains(m)).collect();
            let is_satisfied = state.is_satisfied(Some(at(1)), |m| covered.contains(&m));
            assert_eq!(is_satisfied, !acknowledges(&rule, &unknown), "{rule:?}, {covered:?}");
        }
    }
    assert_eq!(healthy().needed(|m| m == B), [A, C]);
}

#[test]
fn a_candidate_needs_the_floor_whatever_the_other_members_have() {
    for rule in [SyncRule::Blocked, any(1, &[B])] {
        let state = SyncState { floor: Some(at(0x200)), ..state(2, 3, A, rule) };
        assert!(state.is_satisfied(Some(at(0x200)), |m| m == B));
        assert!(!state.is_satisfied(Some(at(0x1FF)), |_| true));
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    bincode::options().serialize(value).unwrap()
}

/// Checks that a value is read back from the log's format and from JSON, and that no shortened encoding is accepted.
fn round_trip<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: &T) -> Vec<u8> {
    let bytes = encode(value);
    assert_eq!(&bincode::options().deserialize::<T>(&bytes).unwrap(), value);
    assert_eq!(&serde_json::from_str::<T>(&serde_json::to_string(value).unwrap()).unwrap(), value);
    assert!((0..bytes.len()).all(|end| bincode::options().deserialize::<T>(&bytes[..end]).is_err()));
    bytes
}

fn plain_ask() -> VoteAsk {
    let Message::VoteRequested(ask) = vote_ask(B, 2) else { unreachable!() };
    *ask
}

fn extended(ask: VoteAsk) -> VoteAsk {
    let extensions =
        VoteExtensions { sync_version: version(3, 9), accepts_data_loss: true, ..VoteExtensions::default() };
    VoteAsk { extensions, ..ask }
}

#[test]
fn a_vote_request_keeps_its_first_format_until_it_names_a_state() {
    use CandidacyKind::{
        Failover, FirstAdoption, Incumbent, NewHistory, OperatorAdoption, OperatorConfirmed,
    };
    for (number, kind) in
        (0_u8..).zip([Failover, Incumbent, FirstAdoption, OperatorAdoption, OperatorConfirmed, NewHistory])
    {
        let ask = VoteAsk { kind, ..plain_ask() };
        let first = encode(&(number, ask.ask, ask.position, ask.system_id, &ask.roster, ask.accepts_loss));
        assert_eq!(round_trip(&ask), first);
        assert!(!serde_json::to_string(&ask).unwrap().contains("extensions"));
        assert_eq!(round_trip(&extended(ask)), [&[6], &first[..], &[2, 1, 2, 3, 9, 2, 1, 1]].concat());
    }
}

#[test]
fn a_heartbeat_keeps_its_first_format_until_it_reports_quorum_commit() {
    let said = leads().flushed();
    let sent = said.iter().find_map(|d| match d {
        pgfo_events::Decision::HeartbeatSent(heartbeat) => Some(Heartbeat::clone(heartbeat)),
        _ => None,
    });
    let mut h = sent.unwrap();
    let first = encode(&(
        (h.announced, h.verdict, h.term_seen, h.roster_number, h.incarnation, h.flushed, &h.heard_flushed),
        (h.postgres, h.electable, h.priority, h.able, h.paused, h.resumed, h.lease_left),
    ));
    assert_eq!(round_trip(&h), first);
    h.extensions.sync = SyncStanding {
        version: version(3, 9),
        policy: SyncPolicy { standbys: 2, strict: true, other_location: false, edition: 4 },
        obstacle: Some(SyncObstacle::Cascades),
        applied: Some(any(1, &[B, C])),
        confirming: vec![C],
        waiting: 7,
        stored: Some((Lsn(16), Lsn(32))),
    };
    let standing = [3, 9, 2, 1, 4, 1, 4, 1, 2, 1, 2, 1, 2, 1, 2, 7, 1, 16, 32];
    assert_eq!(round_trip(&h), [&[2], &first[..], &[1, 2, 19], &standing].concat());
}

#[test]
fn each_obstacle_and_each_rule_keeps_its_number() {
    fn check<T: Field + PartialEq + std::fmt::Debug>(values: Vec<T>, unknown: u64) {
        for (number, value) in (0..).zip(values) {
            let mut numbers = Vec::new();
            value.put(&mut numbers);
            assert_eq!(numbers[0], number);
            assert_eq!(T::take(&mut numbers.into_iter()), Some(value));
        }
        assert_eq!(T::take(&mut [unknown, 0, 0].into_iter()), None);
    }
    use SyncObstacle::{
        Cascades, Delayed, Diverged, FsyncOff, KeepsNoWal, MayHaveGoneBack, OptedOut, StoreFails,
    };
    check(vec![KeepsNoWal, OptedOut, FsyncOff, Delayed, Cascades, Diverged, StoreFails, MayHaveGoneBack], 99);
    check(vec![SyncRule::Unmanaged, SyncRule::Blocked, ALONE], 3);
}
