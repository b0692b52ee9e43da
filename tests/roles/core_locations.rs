//! Ranking by location (E5).

use crate::core_candidate::{Then, then};
use crate::member_support::{B, C, Member};
use pgfo_events::{Decision, Heartbeat, MemberId, Message, Preference};
use std::sync::Arc;

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Returns `B` as a standby of `A`, with the members in these locations.
fn standby(locations: [&str; 3], preferred: &[&str]) -> Member {
    let mut b = Member::new(B, false);
    b.reload(|s| {
        s.extensions.locations = names(&locations);
        s.extensions.preferred_locations = names(preferred);
    });
    b.led_by_a();
    b
}

fn heartbeat(member: &mut Member) -> Arc<Heartbeat> {
    let sent = member.flushed().into_iter().find_map(|decision| match decision {
        Decision::HeartbeatSent(heartbeat) => Some(heartbeat),
        _ => None,
    });
    sent.unwrap()
}

/// Repeats the last heartbeat of `from` with this location rank.
fn hear_rank(member: &mut Member, from: MemberId, location_rank: u32) {
    let mut heard = member.view.heartbeat(from).unwrap().clone();
    heard.extensions.location_rank = location_rank;
    member.hear(from, Message::Heartbeat(Arc::new(heard)));
}

#[test]
fn the_heartbeat_has_the_rank_beside_the_priority() {
    let cases: [(_, &[&str], _); 7] = [
        (["a", "a", "b"], &[], 1),
        (["a", "b", "a"], &[], 0),
        (["a", "b", "a"], &["b", "a"], 2),
        (["a", "a", "b"], &["b", "a"], 1),
        (["a", "a", "b"], &["b"], 0),
        (["a", "a", "a"], &[], 0),
        (["a", "a", "a"], &["a"], 0),
    ];
    for (locations, preferred, rank) in cases {
        let sent = heartbeat(&mut standby(locations, preferred));
        assert_eq!(
            (sent.priority, sent.extensions.location_rank),
            (100, rank),
            "{locations:?} {preferred:?}"
        );
    }
}

#[test]
fn a_member_of_priority_0_is_not_preferred_in_any_location() {
    let mut b = standby(["a", "a", "b"], &[]);
    b.reload(|s| s.priority = 0);
    assert_eq!(heartbeat(&mut b).preference(), Preference::default());
}

#[test]
fn a_candidate_compares_the_location_then_the_position_then_the_priority() {
    /// Priority 100 with rank 1, as release 0.2 sends it.
    const PACKED: u32 = 2_097_252;
    let (near, far) = (["a", "a", "b"], ["a", "b", "a"]);
    let cases = [
        (near, 0, 1_000_000, 0x200, Then::AsksForVotes),
        (near, 0, 1, 0x300, Then::StreamsFrom(C)),
        (near, 1, 1, 0x300, Then::YieldsTo(C)),
        (near, 1, 101, 0x200, Then::YieldsTo(C)),
        (near, 1, 99, 0x200, Then::AsksForVotes),
        (far, 1, 1, 0x200, Then::YieldsTo(C)),
        (near, 0, PACKED + 1, 0x200, Then::YieldsTo(C)),
        (near, 0, PACKED - 1, 0x200, Then::AsksForVotes),
        (far, 0, PACKED - 99, 0x200, Then::YieldsTo(C)),
    ];
    for (locations, rank, priority, lsn, expected) in cases {
        let mut b = standby(locations, &[]);
        hear_rank(&mut b, C, rank);
        let term = b.run_for_election();
        let decided = [b.frozen(term, 0x200), b.reports(C, term, lsn, Ok(()), priority)].concat();
        assert_eq!(then(&decided), expected, "{locations:?}, rank {rank}, priority {priority}");
    }
}

#[test]
fn the_plan_of_an_election_records_the_rank() {
    let planned = standby(["a", "a", "b"], &[]).plan().into_iter().find_map(|decision| match decision {
        Decision::ElectionPlanned { placements, .. } => placements.into_iter().find(|p| p.member == B),
        _ => None,
    });
    let own = planned.unwrap();
    assert_eq!((own.priority, own.extensions.location_rank), (100, 1));
}
