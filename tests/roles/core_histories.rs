//! What a comparison of the local data with the primary's WAL does to a standby (R3), and the stored forms of its results.

use crate::core_lines::{confirmed, winner};
use crate::member_support::*;
use pgfo::events::{Answer, Decision, HistoryCheck, Lsn, Observation, Term, Timeline};
use pgfo::postgres::ArchiveGap;
use pgfo::rejoin::DivergenceMark;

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
    let winner = pgfo::events::Announcement { lineage: lineage(2, 3), ..winner() };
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

#[test]
fn files_that_release_0_3_0_wrote_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    assert_eq!(DivergenceMark::read(dir.path()).unwrap(), None);
    std::fs::create_dir(dir.path().join("pg_logical")).unwrap();
    write("pg_logical/pgfo.diverged", r#"{"why": "it differs", "fork": 768}"#);
    let mark = DivergenceMark { why: "it differs".to_owned(), fork: Some(Lsn(768)) };
    assert_eq!(DivergenceMark::read(dir.path()).unwrap(), Some(mark));
    write("pg_logical/pgfo.diverged", "");
    assert!(DivergenceMark::read(dir.path()).unwrap().is_some_and(|mark| mark.fork.is_none()));

    let gap = r#"{"archived_before": 16777216, "missing": ["000000010000000000000004"], "archived": [], "failure": "no"}"#;
    write("pgfo.archive.json", gap);
    assert_eq!(ArchiveGap::load(dir.path()).unwrap().archived_before, Some(Lsn(1 << 24)));
    assert!(ArchiveGap::finding(dir.path()).unwrap().what.contains("000000010000000000000004"));
}
