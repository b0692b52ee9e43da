//! What a comparison of the local data with the primary's WAL does to a standby (R3).

use crate::core_lines::{confirmed, winner};
use crate::member_support::*;
use pgfo_events::{Answer, Decision, HistoryCheck, Observation, Term, Timeline};

fn streaming(timeline: u32) -> Answer {
    Answer { timeline: Some(Timeline(timeline)), streaming: true, receiver: true, ..answer(true, 5) }
}

fn checked(member: &mut Member, check: HistoryCheck) -> Vec<Decision> {
    member.see(Observation::HistoryChecked(check))
}

fn standby() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.see(Observation::ReceiverSeen { from: Some(A) });
    assert!(confirmed(&b.probe_own(streaming(1))));
    b
}

#[test]
fn streaming_from_the_winner_confirms_nothing_until_foreign_data_is_replaced() {
    let mut b = standby();
    checked(&mut b, HistoryCheck::Foreign { why: "it differs".to_owned() });
    b.see(Observation::ReceiverSeen { from: Some(C) });
    b.probe_own(streaming(3));
    let winner = pgfo_events::Announcement { lineage: lineage(2, 3), ..winner() };
    assert!(!confirmed(&b.hear_heartbeat(C, Some(winner), 1)));
    assert!(!confirmed(&b.probe_own(streaming(3))));
    assert!(!confirmed(&checked(&mut b, HistoryCheck::Matches { term: Term(2) })));
    checked(&mut b, HistoryCheck::Replaced);
    assert!(confirmed(&b.probe_own(streaming(3))));
}

#[test]
fn matching_wal_confirms_a_timeline_that_came_from_the_archive() {
    let mut b = standby();
    assert!(!confirmed(&checked(&mut b, HistoryCheck::Replaced)));
    assert!(!confirmed(&b.probe_own(streaming(1))), "no data was foreign, so the line is still known");
    b.probe_own(Answer { streaming: false, receiver: false, ..streaming(2) });
    assert!(!confirmed(&b.hear_heartbeat(C, Some(winner()), 1)));
    assert!(!confirmed(&checked(&mut b, HistoryCheck::Matches { term: Term(1) })), "that primary is gone");
    assert!(confirmed(&checked(&mut b, HistoryCheck::Matches { term: Term(2) })));
    assert!(!confirmed(&checked(&mut b, HistoryCheck::Matches { term: Term(2) })), "once is enough");
}
