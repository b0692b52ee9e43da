//! Recorded samples of the small formats beside the event log.

use pgfo::events::Lsn;
use pgfo::postgres::ArchiveGap;
use pgfo::rejoin::DivergenceMark;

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

#[test]
fn the_state_and_the_request_of_an_adoption_keep_their_form() {
    let stored = r#"{"sole_survivor":true,"won":1000001,"requested_at":5,"changed":"SystemId"}"#;
    let state: pgfo::core::Adoption = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&state).unwrap(), stored);
    let sent = r#"{"request":"adoption","name":"a","vouched":false,"others_gone":true,"replace_history":false,"dry_run":true}"#;
    let request: pgfo::control::Request = serde_json::from_str(sent).unwrap();
    assert_eq!(serde_json::to_string(&request).unwrap(), sent);
}
