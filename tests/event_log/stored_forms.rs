//! Recorded samples of the small formats beside the event log.

use crate::replay_support::{Cluster, NODE2, args, promoted, replay_json, write_all};
use bincode::Options as _;
use pgfo_config::{Config, Overrides, Placement};
use pgfo_core::Nanos;
use pgfo_events::{
    Actor, ArchiveAction, ClientAccess, HeartbeatExtensions, HistoryCheck, HistoryFork, HookEnd, HookRun,
    Lineage, Lsn, MemberId, Observation, OperatorRequest, Position, Reach, ReachCheck, RequestId, Term,
    Timeline,
};
use pgfo_host::exit::Exit;
use pgfo_log::Checkpoint;
use pgfo_log::retention::{QUIET_DIR, open_state, quiet_periods};
use pgfo_postgres::ArchiveGap;
use pgfo_postgres::rejoin::{DivergenceMark, RejoinState, rejoin_state};
use pgfo_set_up::access::Access;
use pgfo_set_up::invitation::Invitation;
use std::path::Path;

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
fn files_that_release_0_5_0_wrote_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write("main.moves.json", include_str!("../golden/moves.json"));
    let moves = pgfo_config::Moves::read(&dir.path().join("main")).unwrap();
    assert_eq!(moves.command().unwrap(), "pgfo member move node1=127.0.0.1:28616");
    write("rejoin.lock", "");
    write("rejoin.json", r#"{"phase": "aliased", "room": "/r", "stamp": "s", "primary": "node2"}"#);
    assert!(matches!(rejoin_state(dir.path()).unwrap(), RejoinState::Interrupted { .. }));
}

/// The samples come from two clusters on the same hosts. `main` had a plain `pgfo init`, and `b` ran `pgfo replication asynchronous`.
#[test]
fn files_that_release_0_6_0_wrote_are_read() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/release-0.6.0");
    let config = |name: &str| {
        let text = std::fs::read_to_string(dir.join(name)).unwrap();
        Config::parse(&Path::new("/etc/pgfo").join(name), &text).unwrap().0
    };
    let (first, further) = (config("pgfo.toml"), config("clusters/b/pgfo.toml"));
    assert!(first.awaits_default_mode() && !first.replication.is_quorum());
    assert_eq!((&first.placement, &further.placement), (&Placement::First, &Placement::Data("b".to_owned())));
    assert!(dir.join(further.placement.data_mark().strip_prefix("/etc/pgfo").unwrap()).exists());
    let chosen = further.with_overrides(&Overrides::read(&dir.join("b")).unwrap());
    assert!(!chosen.awaits_default_mode() && !chosen.replication.is_quorum());
    let list = pgfo_config::read_members(&dir.join("b")).unwrap().unwrap();
    assert_eq!(further.with_members(Some(&list)).unwrap().this_member().address.port(), 7655);

    let access = Access::written(&std::fs::read(dir.join("pg_hba.conf")).unwrap()).unwrap();
    assert!(access.is_restricted && access.networks == ["10.0.0.0/24"]);
    let invitation = Invitation::read(&dir.join("b.invite")).unwrap();
    assert_eq!(
        (invitation.cluster.as_str(), invitation.role().as_str(), invitation.keep_wal),
        ("b", "pgfo", false)
    );

    let [period] = quiet_periods(&dir).unwrap()[..] else { panic!("the sample has one period") };
    let file = std::fs::read_dir(dir.join(QUIET_DIR)).unwrap().next().unwrap().unwrap().path();
    let checkpoint = Checkpoint::open(&std::fs::read(file).unwrap()).unwrap();
    assert_eq!((period.first.0, period.last, checkpoint.core_revision), (1002, checkpoint.seq, 19));
    assert_eq!(open_state(&checkpoint).unwrap().view.primary(), Some(MemberId(0)));
}

#[test]
fn an_archive_gap_with_history_files_and_a_dismissal_keeps_its_form() {
    let stored = r#"{"archived_before":null,"missing":["00000003.history"],"archived":[],"failure":null,"dismissed":"00000002.history","verified_before":16777216}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<ArchiveGap>(stored).unwrap()).unwrap(), stored);
}

#[test]
fn the_state_and_the_request_of_an_adoption_keep_their_form() {
    let stored = r#"{"sole_survivor":true,"won":1000001,"requested_at":5,"changed":"SystemId"}"#;
    let state: pgfo_core::Adoption = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&state).unwrap(), stored);
    let sent = r#"{"request":"adoption","name":"a","vouched":false,"others_gone":true,"replace_history":false,"dry_run":true}"#;
    let request: pgfo_system::control::Request = serde_json::from_str(sent).unwrap();
    assert_eq!(serde_json::to_string(&request).unwrap(), sent);
}

#[test]
fn the_reports_of_reachability_keep_their_form() {
    let reach =
        Reach { clients: ClientAccess::Ready, missed: vec![MemberId(2)], is_missed: false, gives_way: true };
    let extensions = HeartbeatExtensions { reach, ..HeartbeatExtensions::default() };
    assert_eq!(bincode::options().serialize(&extensions).unwrap(), [1, 3, 5, 4, 1, 2, 0, 1]);
    assert_eq!(
        bincode::options().deserialize::<HeartbeatExtensions>(&[1, 3, 5, 4, 1, 2, 0, 1]).unwrap(),
        extensions
    );
    let checks = [ReachCheck::Clients(ClientAccess::InterfaceDown), ReachCheck::Missed(vec![MemberId(2)])];
    assert_eq!(bincode::options().serialize(&checks).unwrap(), [0, 1, 1, 1, 2]);
    // Release 0.3 neither sends nor accepts `access`.
    for access in ["", r#","access":"interface-down""#] {
        let sent = format!(r#"{{"request":"subscriber-report","subscriber":"vip","problems":[]{access}}}"#);
        let request: pgfo_system::control::Request = serde_json::from_str(&sent).unwrap();
        assert_eq!(serde_json::to_string(&request).unwrap(), sent);
    }
}

#[test]
fn the_record_of_a_hook_keeps_its_form_and_replays() {
    let mut cluster = Cluster::new();
    cluster.begin();
    let samples: [(HookEnd, &[u8]); 4] = [
        (HookEnd::Exited(1), b"\x30\x03all\x05fence\x00\x02\x07\x02ok"),
        (HookEnd::Signalled(9), b"\x30\x03all\x05fence\x01\x12\x07\x02ok"),
        (HookEnd::TimedOut, b"\x30\x03all\x05fence\x02\x07\x02ok"),
        (HookEnd::NotStarted("no".to_owned()), b"\x30\x03all\x05fence\x03\x02no\x07\x02ok"),
    ];
    for (end, stored) in samples {
        let run = HookRun {
            hook: "all".to_owned(),
            event: "fence".to_owned(),
            end,
            took: Nanos(7),
            output: "ok".to_owned(),
        };
        let observation = Observation::HookCompleted(run.into());
        assert_eq!(bincode::options().serialize(&observation).unwrap(), stored);
        assert_eq!(bincode::options().deserialize::<Observation>(stored).unwrap(), observation);
        cluster.observe(NODE2, Actor::HookRunner, observation);
    }
    cluster.crash_primary();
    cluster.promote(promoted());
    let dir = tempfile::tempdir().unwrap();
    let (exit, replayed) = replay_json(&args(&write_all(&mut cluster, dir.path())));
    assert_eq!(exit, Exit::Ok, "{replayed:#}");
}

#[test]
fn archive_actions_keep_their_stored_form() {
    for (action, stored) in [
        (ArchiveAction::RestoreLimited { stray: Some(Timeline(4)) }, &[0x33, 0, 1, 4][..]),
        (ArchiveAction::RestoreReleased, &[0x33, 1]),
        (ArchiveAction::GapFound { segments: 3 }, &[0x33, 2, 3]),
        (ArchiveAction::GapFilled { segments: 2, left: 1 }, &[0x33, 3, 2, 1]),
        (ArchiveAction::LeftoversDismissed, &[0x33, 4]),
        (ArchiveAction::GapDismissed { segments: 2, by_backup: true }, &[0x33, 5, 2, 1]),
    ] {
        let observation = Observation::ArchiveHandled(action);
        assert_eq!(bincode::options().serialize(&observation).unwrap(), stored);
        assert_eq!(bincode::options().deserialize::<Observation>(stored).unwrap(), observation);
    }
}

#[test]
fn the_fork_from_a_history_file_keeps_its_stored_form() {
    let left = Position { lineage: Lineage { opened: Term(7), timeline: Timeline(2) }, lsn: Lsn(96) };
    let check = HistoryCheck::Forked(HistoryFork { postmaster_started: 5, timeline: Timeline(3), left });
    let stored = [4, 10, 3, 7, 2, 96];
    assert_eq!(bincode::options().serialize(&check).unwrap(), stored);
    assert_eq!(bincode::options().deserialize::<HistoryCheck>(&stored).unwrap(), check);
}

#[test]
fn the_mark_of_a_timeline_keeps_its_stored_forms() {
    let mark = pgfo_events::TimelineMark { timeline: Timeline(3), begin: Lsn(96), checksum: 17 };
    assert_eq!(bincode::options().serialize(&HistoryCheck::Reached(mark)).unwrap(), [5, 3, 96, 17]);
    assert_eq!(bincode::options().serialize(&HistoryCheck::CommittedAfterStart).unwrap(), [6]);
    let start = HistoryCheck::CommittedAfterStartAt(Lsn(9));
    assert_eq!(bincode::options().serialize(&start).unwrap(), [8, 9]);
    assert_eq!(
        bincode::options().serialize(&HistoryCheck::NoDifference { term: pgfo_events::Term(2) }).unwrap(),
        [7, 2]
    );
    let extensions = pgfo_events::HeartbeatExtensions {
        holds_elections: true,
        known_end: Some(Position {
            lineage: Lineage { opened: Term(7), timeline: Timeline(2) },
            lsn: Lsn(80),
        }),
        opened_timelines: vec![pgfo_events::ElectedTimeline {
            mark,
            fork: Lsn(80),
            elected_until: pgfo_replay::WallNanos(9),
        }],
        ..pgfo_events::HeartbeatExtensions::default()
    };
    let stored = [3, 15, 1, 1, 16, 4, 1, 7, 2, 80, 17, 6, 1, 3, 96, 17, 80, 9];
    assert_eq!(bincode::options().serialize(&extensions).unwrap(), stored);
    assert_eq!(
        bincode::options().deserialize::<pgfo_events::HeartbeatExtensions>(&stored).unwrap(),
        extensions
    );
}

#[test]
fn the_search_for_wal_keeps_its_stored_forms() {
    use pgfo_events::{SalvageOrder, SalvageReport};
    let order = SalvageOrder {
        term: Term(7),
        members: vec![MemberId(2)],
        timeout: Nanos(9),
        seeks_timelines: true,
        abandons: false,
    };
    assert_eq!(bincode::options().serialize(&order).unwrap(), [7, 1, 2, 9, 1, 0]);
    for (report, stored) in [
        (
            SalvageReport::Copied { source: None, timeline: Timeline(3), end: Lsn(96), fork: Some(Lsn(80)) },
            &[0, 0, 3, 96, 1, 80][..],
        ),
        (SalvageReport::Skipped { source: Some(MemberId(2)), why: "x".to_owned() }, &[1, 1, 2, 1, b'x']),
        (SalvageReport::Ended, &[2]),
    ] {
        assert_eq!(bincode::options().deserialize::<SalvageReport>(stored).unwrap(), report);
    }
    let stored = r#"{"sole_survivor":false,"won":null,"requested_at":null,"changed":null,"named_at":5,"has_registered":true,"salvage":{"ordered":[7,5],"has_ended":true,"is_on_newest":true,"fork":80}}"#;
    assert_eq!(
        serde_json::to_string(&serde_json::from_str::<pgfo_core::Adoption>(stored).unwrap()).unwrap(),
        stored
    );
    let list = pgfo_events::ListExtensions { abandons: true, ..pgfo_events::ListExtensions::default() };
    assert_eq!(bincode::options().serialize(&list).unwrap(), [1, 3, 1, 1]);
}

#[test]
fn the_names_of_the_protected_members_keep_their_form() {
    let stored = r#"{"bound":["node1","node2"],"without_scram":["node3"]}"#;
    let names: pgfo_config::Protected = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&names).unwrap(), stored);
}

#[test]
fn a_request_keeps_the_stored_form_of_its_term() {
    let command = OperatorRequest::AdoptConfirmed { member: MemberId(1) };
    let observation = Observation::RequestSubmittedInTerm { id: RequestId(9), command, term: Term(7) };
    let stored = [63, 9, 2, 1, 7];
    assert_eq!(bincode::options().serialize(&observation).unwrap(), stored);
    assert_eq!(bincode::options().deserialize::<Observation>(&stored).unwrap(), observation);
}
