//! After each failover, and each attempt that came to nothing, there is one file that replays by itself:
//! the same decisions derived from a checkpoint on, and any damage found and named.

use crate::replay_support;

use pgfo_cli::explain::{ExplainArgs, run_to};
use pgfo_core::Nanos;
use pgfo_events::{Actor, Event, FenceOutcome, FollowOutcome, Lsn, Observation, Record, Term, Timeline};
use pgfo_host::exit::Exit;
use pgfo_log::analysis::incidents::{gather, incidents};
use pgfo_log::detection::Outcome;
use pgfo_log::retention::{
    INCIDENTS_DIR, IncidentLimits, IncidentName, IncidentWatcher, Keeper, KeeperConfig, Limits, Span, Window,
    cut, list, windows,
};
use pgfo_log::{Durability, EventLog, LogOptions};
use pgfo_replay::Seq;
use pgfo_simulator::{run_with_story, swarm};
use replay_support::*;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A minute and a half of peace, a failover, half a minute of peace.
fn long_failover() -> Cluster {
    long_failover_until(30)
}

/// The same with so many seconds of peace at its end.
fn long_failover_until(peace: u64) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.begin();
    for _ in 0..90 {
        cluster.heartbeat(NODE1);
    }
    cluster.node(NODE2).postgres = Some(standby(0x300_01A8, 1));
    cluster.node(NODE3).postgres = Some(standby(0x300_0220, 1));
    cluster.node(NODE1).postgres = Some(primary(0x300_0220, 1));
    cluster.heartbeat(NODE1);
    cluster.crash_primary();
    assert_eq!(cluster.promote(promoted()), NODE3);
    let followed = Observation::FollowCompleted {
        term: Term(2),
        outcome: FollowOutcome::Streaming { timeline: Timeline(2), lsn: Some(Lsn(0x300_02A0)) },
        commands: vec![],
    };
    cluster.observe(NODE2, Actor::PostgresController, followed);
    cluster.node(NODE2).postgres = Some(standby(0x300_02A0, 2));
    for _ in 0..peace {
        cluster.heartbeat(NODE3);
    }
    cluster
}

fn see_all(records: &[Record]) -> Vec<Window> {
    let mut watcher = IncidentWatcher::new(None);
    let mut found = Vec::new();
    let mut rest = records;
    while !rest.is_empty() {
        let end = rest.iter().skip(1).position(|r| r.cause.is_none()).map_or(rest.len(), |at| at + 1);
        found.extend(watcher.see(&rest[..end]));
        rest = &rest[end..];
    }
    found.extend(watcher.finish());
    found
}

fn whole(log: &Path) -> Vec<Window> {
    let (found, damage) = windows(log).unwrap();
    assert!(damage.is_none(), "{damage:?}");
    found
}

fn cut_to(log: &Path, window: &Window, dir: &Path) -> PathBuf {
    let path = dir.join(IncidentName::of(window).file_name());
    let span = Span { first: window.first, last: window.last };
    cut(log, span, &mut std::fs::File::create(&path).unwrap()).unwrap();
    path
}

#[test]
fn each_member_of_a_failover_has_one_incident_that_replays_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = long_failover();
    for member in [NODE1, NODE2, NODE3] {
        let log = write(&mut cluster, member, dir.path());
        let found = whole(&log);
        let [window] = found.as_slice() else { panic!("{member:?}: {found:?}") };
        assert_eq!((window.outcome, window.term.0), (Outcome::Failover, 2), "{member:?}");
        let records: Vec<Record> = cluster.node(member).records().cloned().collect();
        let at = |seq: Seq| &records[usize::try_from(seq.0 - 1).unwrap()];
        // Half a minute of lead, and the followers' settling.
        let lead = at(window.began).boot.nanos_since(at(window.first).boot);
        assert!((29_000_000_000..=30_000_000_000).contains(&lead), "{lead}");
        assert!(window.last.0 < records.len() as u64, "the peace after it is left out");

        let path = cut_to(&log, window, dir.path());
        let (exit, out, err) = replay(&args(std::slice::from_ref(&path)));
        assert_eq!((exit, err.as_str()), (Exit::Ok, ""), "{out}");
        assert!(out.contains("identical"), "{out}");
        assert!(out.contains(&format!("after record {}", Seq(window.first.0 - 1))), "{out}");
        assert!(out.contains("cluster   "), "the configuration is in it: {out}");
        // It is an incident of its own, the same one.
        let again = whole(&path);
        assert_eq!(again, [*window]);
        // And can be cut once more.
        let inner = Window { first: Seq(window.began.0), ..*window };
        let inside = tempfile::tempdir().unwrap();
        let (exit, out, _) = replay(&args(&[cut_to(&path, &inner, inside.path())]));
        assert_eq!(exit, Exit::Ok, "{out}");
    }
    // Together they make one timeline, as whole logs do.
    let files: Vec<PathBuf> = [NODE1, NODE2, NODE3]
        .map(|member| {
            let log = dir.path().join(format!("node{}", member.0 + 1));
            let own = dir.path().join(format!("own{}", member.0));
            std::fs::create_dir(&own).unwrap();
            cut_to(&log, &whole(&log)[0], &own)
        })
        .into();
    let (exit, out, _) = replay(&args(&files));
    assert_eq!(exit, Exit::Ok, "{out}");
    assert!(!out.contains("contradict"), "{out}");
}

#[test]
fn explain_and_what_if_take_incidents_as_they_take_logs() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = long_failover();
    let logs: Vec<PathBuf> =
        [NODE1, NODE2, NODE3].map(|member| write(&mut cluster, member, dir.path())).into();
    let files: Vec<PathBuf> = logs
        .iter()
        .enumerate()
        .map(|(at, log)| {
            let own = dir.path().join(format!("own{at}"));
            std::fs::create_dir(&own).unwrap();
            cut_to(log, &whole(log)[0], &own)
        })
        .collect();
    let page = |logs: &[PathBuf]| {
        let asked = ExplainArgs {
            logs: logs.to_vec(),
            config: None,
            json: false,
            html: None,
            all: false,
            at: None,
            term: None,
            list: false,
        };
        let mut out = anstream::StripStream::new(Vec::new());
        let exit = run_to(&asked, &mut out, &mut Vec::new()).unwrap();
        let text = String::from_utf8(out.into_inner()).unwrap();
        let reported = |line: &&str| !line.contains("records") && !line.contains("pgfo ");
        (exit, text.lines().filter(reported).map(str::to_owned).collect::<Vec<_>>())
    };
    assert_eq!(page(&logs), page(&files));
    let what_if = |logs: &[PathBuf]| {
        let mut asked = args(logs);
        asked.what_if.changes = vec!["node3.failover.priority=0".to_owned()];
        let (exit, mut json) = replay_json(&asked);
        (exit, json["cases"][0]["recorded"].take())
    };
    let (exit, reported) = what_if(&files);
    assert_eq!((exit, &reported), (what_if(&logs).0, &what_if(&logs).1));
    assert!(reported.to_string().contains("node3 does not run for election: priority is 0"), "{reported:#}");
}

/// node3 took over in term 2, and fails itself before all has settled.
#[test]
fn a_new_primary_that_fails_at_once_has_an_incident_of_its_own() {
    let mut cluster = long_failover_until(3);
    cluster.node(NODE3).postgres = None;
    cluster.observe(NODE3, Actor::PostgresController, Observation::PostmasterGone { sealed: false });
    let fenced =
        FenceOutcome { sealed: true, nothing_left: true, killed: 1, took: Nanos(3_000_000), trouble: None };
    cluster.observe(NODE3, Actor::PostgresController, Observation::FenceCompleted(fenced));
    cluster.advance_millis(500);
    for member in [NODE2, NODE3] {
        let records: Vec<Record> = cluster.node(member).records().cloned().collect();
        let found = see_all(&records);
        let [first, second] = found.as_slice() else { panic!("{member:?}: {found:?}") };
        assert_eq!((first.outcome, first.term), (Outcome::Failover, Term(2)), "{member:?}");
        assert_eq!(second.outcome, Outcome::Unresolved, "{member:?}");
        assert!(first.began < first.last && first.last < second.began, "{found:?}");
        assert!(second.at.0 - first.at.0 > 3_000_000_000, "{found:?}");
    }
}

/// Two of three hosts are down: for eleven minutes nobody can be elected.
#[test]
fn who_takes_over_late_has_a_file_besides_that_of_the_outage() {
    let dir = tempfile::tempdir().unwrap();
    let down = |member: u8, for_ms: u32| json!({ "KillHost": { "member": member, "for_ms": for_ms } });
    let logs = simulated(
        &json!({ "faults": [
            { "at_ms": 15_000, "fault": down(0, 1_200_000) },
            { "at_ms": 15_000, "fault": down(1, 700_000) },
        ], "heal_at_ms": 1_300_000, "end_at_ms": 1_330_000 }),
        dir.path(),
    );
    let found = whole(&logs.join("node3"));
    let [outage, failover] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!((outage.outcome, outage.term), (Outcome::Unresolved, Term(1)));
    assert_eq!((failover.outcome, failover.term), (Outcome::Failover, Term(2)));
    assert!(outage.last < failover.first, "{found:?}");
}

#[test]
fn peace_and_a_first_adoption_are_no_incidents() {
    let mut cluster = Cluster::new();
    cluster.begin();
    for _ in 0..100 {
        cluster.heartbeat(NODE1);
    }
    for member in [NODE1, NODE2, NODE3] {
        let records: Vec<Record> = cluster.node(member).records().cloned().collect();
        assert_eq!(see_all(&records), []);
    }
}

/// Writes a simulated member's records as its daemon would.
fn write_records(records: &[Record], dir: &Path) {
    let opened = EventLog::<Event>::open(dir, LogOptions::default()).unwrap();
    let mut rest = records;
    while !rest.is_empty() {
        let end = rest.iter().skip(1).position(|r| r.cause.is_none()).map_or(rest.len(), |at| at + 1);
        let mut batch = rest[..end].to_vec();
        rest = &rest[end..];
        let durability = if rest.is_empty() { Durability::Flushed } else { Durability::Buffered };
        let receipt = loop {
            match opened.log.append(batch, durability) {
                Ok(receipt) => break receipt,
                Err(pgfo_log::AppendRefused::Full(back)) => batch = back,
                Err(closed) => panic!("{closed}"),
            }
            std::thread::yield_now();
        };
        if rest.is_empty() {
            receipt.wait().unwrap();
        }
    }
    opened.log.close().unwrap();
}

#[test]
fn every_incident_of_simulated_members_replays_as_identical() {
    let mut outcomes = std::collections::BTreeMap::new();
    for seed in 0..10 {
        let (_, world) = run_with_story(&swarm(seed));
        for (at, node) in world.nodes.iter().enumerate() {
            let records = &node.log.records;
            let begun = records.first().map(|r| &r.event);
            if !matches!(begun, Some(Event::Observed(Observation::ProcessStarted(_)))) {
                continue;
            }
            let found = see_all(records);
            if found.is_empty() {
                continue;
            }
            let dir = tempfile::tempdir().unwrap();
            let log = dir.path().join("log");
            write_records(records, &log);
            // What the daemon keeps as files is what `pgfo explain` tells of afterwards.
            let reported = incidents(&gather(std::slice::from_ref(&log)).unwrap());
            let reported = reported.iter().filter(|incident| incident.is_serious());
            let mut reported: Vec<_> =
                reported.map(|incident| (incident.term(), incident.outcome())).collect();
            let mut kept: Vec<_> = found.iter().map(|window| (window.term, window.outcome)).collect();
            reported.sort_unstable();
            kept.sort_unstable();
            assert_eq!(kept, reported, "seed {seed}, member {at}");
            for window in found {
                *outcomes.entry(window.outcome).or_insert(0) += 1;
                let path = cut_to(&log, &window, dir.path());
                let (exit, out, _) = replay(&args(&[path]));
                assert_eq!(exit, Exit::Ok, "seed {seed}, member {at}, {window:?}: {out}");
            }
        }
    }
    let seen = |outcome| outcomes.get(&outcome).copied().unwrap_or(0);
    assert!(seen(Outcome::Failover) >= 10, "{outcomes:?}");
    assert!(seen(Outcome::Refused) + seen(Outcome::Unresolved) >= 5, "{outcomes:?}");
}

fn incident_bytes(dir: &Path) -> Vec<u8> {
    let log = write(&mut long_failover(), NODE2, dir);
    let window = whole(&log)[0];
    std::fs::read(cut_to(&log, &window, dir)).unwrap()
}

#[test]
fn any_flipped_byte_and_any_cut_of_an_incident_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = incident_bytes(dir.path());
    let path = dir.path().join("damaged.pgfo");
    let step = (bytes.len() / 100).max(1);
    let beginning = 0..300.min(bytes.len());
    let end = bytes.len() - 60..bytes.len();
    for at in beginning.chain((300..bytes.len() - 60).step_by(step)).chain(end) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        std::fs::write(&path, &flipped).unwrap();
        let (exit, out, err) = replay(&args(std::slice::from_ref(&path)));
        assert_eq!(exit, Exit::Unreadable, "byte {at}: {out}{err}");
        assert!(out.contains("unreadable from record"), "byte {at}: {out}");
    }
    for length in (8..bytes.len()).step_by(step) {
        std::fs::write(&path, &bytes[..length]).unwrap();
        let (exit, out, err) = replay(&args(std::slice::from_ref(&path)));
        assert_eq!(exit, Exit::Unreadable, "cut at {length}: {out}{err}");
    }
    // Something behind the end is an alteration, too.
    std::fs::write(&path, [bytes.as_slice(), b"x"].concat()).unwrap();
    assert_eq!(replay(&args(std::slice::from_ref(&path))).0, Exit::Unreadable);
}

#[test]
fn an_incident_with_the_checkpoint_of_another_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = long_failover();
    let log = write(&mut cluster, NODE2, dir.path());
    let window = whole(&log)[0];
    let own = std::fs::read(cut_to(&log, &window, dir.path())).unwrap();
    let other = Window { first: Seq(window.began.0), ..window };
    let sub = dir.path().join("other");
    std::fs::create_dir(&sub).unwrap();
    let foreign = std::fs::read(cut_to(&log, &other, &sub)).unwrap();
    // The header's 74 bytes, then a length and a checkpoint of that length.
    let base = |bytes: &[u8]| 78 + u32::from_le_bytes(bytes[74..78].try_into().unwrap()) as usize;
    let mixed = [&own[..74], &foreign[74..base(&foreign)], &own[base(&own)..]].concat();
    let path = dir.path().join("mixed.pgfo");
    std::fs::write(&path, mixed).unwrap();
    let (exit, out, _) = replay(&args(&[path]));
    assert_eq!(exit, Exit::Unreadable, "{out}");
    assert!(out.contains("log's initial checkpoint"), "{out}");
}

fn limits() -> Limits {
    Limits {
        age_max: Nanos(u64::MAX / 4),
        size_bytes_max: 1 << 30,
        incidents: IncidentLimits { count_max: 100, size_bytes_max: 1 << 30 },
    }
}

/// Lets a keeper see the whole log, and ends it.
pub(crate) fn keep(dir: &Path) {
    let log = Arc::new(EventLog::<Event>::open(dir, LogOptions::default()).unwrap().log);
    let keeper = Keeper::start(KeeperConfig {
        log: log.clone(),
        settings: Cluster::new().node(NODE2).settings.clone(),
        incidents: dir.join(INCIDENTS_DIR),
        limits: limits(),
        logger: slog::Logger::root(slog::Discard, slog::o!()),
    })
    .unwrap();
    keeper.stop();
    Arc::into_inner(log).unwrap().close().unwrap();
}

#[test]
fn the_keeper_writes_each_incident_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = long_failover();
    let log = write(&mut cluster, NODE2, dir.path());
    keep(&log);
    let found = list(&log.join(INCIDENTS_DIR)).unwrap();
    let [file] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!((file.name.outcome, file.name.term.0), (Outcome::Failover, 2));
    let (exit, out, _) = replay(&args(std::slice::from_ref(&file.path)));
    assert_eq!(exit, Exit::Ok, "{out}");
    // After a restart the same stretch is seen again.
    let before = std::fs::metadata(&file.path).unwrap().modified().unwrap();
    keep(&log);
    assert_eq!(list(&log.join(INCIDENTS_DIR)).unwrap(), found);
    assert_eq!(std::fs::metadata(&file.path).unwrap().modified().unwrap(), before);
}

#[test]
fn a_clean_stop_during_an_incident_writes_a_checkpoint_and_loses_no_part_of_the_incident() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = long_failover();
    let expected = whole(&write(&mut cluster, NODE2, &dir.path().join("whole")));
    let log = write(&mut long_failover_until(1), NODE2, dir.path());
    keep(&log);
    assert_eq!(list(&log.join(INCIDENTS_DIR)).unwrap(), []);

    let opened = EventLog::<Event>::open(&log, LogOptions::default()).unwrap().log;
    let recovered = pgfo_log::retention::recover(&opened, &cluster.node(NODE2).settings).unwrap();
    assert_eq!((recovered.from, recovered.folded), (Some(opened.stats().last), 0));
    let later: Vec<_> =
        cluster.node(NODE2).records().filter(|record| Some(record.seq) > recovered.from).cloned().collect();
    for batch in later.chunk_by(|_, next| next.cause.is_some()) {
        opened.append(batch.to_vec(), pgfo_log::Durability::Flushed).unwrap().wait().unwrap();
    }
    opened.close().unwrap();
    keep(&log);
    let [file] = &list(&log.join(INCIDENTS_DIR)).unwrap()[..] else { panic!("one incident was expected") };
    let first = pgfo_log::LogReader::<Event>::open(&file.path).unwrap().first();
    assert_eq!((&file.name, first), (&IncidentName::of(&expected[0]), expected[0].first));
}

#[test]
fn a_keeper_that_finds_many_incidents_at_once_writes_them_all() {
    let dir = tempfile::tempdir().unwrap();
    let crash = |n: u32| json!({ "at_ms": 15_000 + n * 30_000, "fault": { "KillHost": { "member": n % 2, "for_ms": 9_000 } } });
    let scenario = json!({
        "members": [{}, {}, { "witness": true }], "rejoins": true, "rebuild_ms": 2_000,
        "faults": (0..20).map(crash).collect::<Vec<_>>(), "heal_at_ms": 620_000, "end_at_ms": 680_000,
    });
    let log = simulated(&scenario, dir.path()).join("witness3");
    let expected: Vec<_> = whole(&log).iter().map(IncidentName::of).collect();
    assert!(expected.len() > 16, "the keeper's queue holds all of {expected:?}");
    keep(&log);
    let written: Vec<_> = list(&log.join(INCIDENTS_DIR)).unwrap().into_iter().map(|file| file.name).collect();
    assert_eq!(written, expected);
}

#[test]
fn what_the_commands_do_not_find_they_say_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let log = write(&mut long_failover(), NODE2, dir.path());
    let pgfo = |args: &[&str]| {
        let done = std::process::Command::new(env!("CARGO_BIN_EXE_pgfo")).args(args).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (done.status.success(), text(done.stdout), text(done.stderr))
    };
    let log = log.to_str().unwrap();
    let (fine, _, err) = pgfo(&["incident", "list", "--log", "/nonexistent/log"]);
    assert!(!fine && err.contains("/nonexistent/log is not an event log directory"), "{err}");
    let elsewhere = tempfile::tempdir().unwrap();
    let (fine, _, err) = pgfo(&["incident", "list", "--log", elsewhere.path().to_str().unwrap()]);
    assert!(
        !fine && err.contains("contains no event log; specify the directory that contains events.db"),
        "{err}"
    );
    let (fine, _, err) = pgfo(&["incident", "list", "--config", "/nonexistent/pgfo.toml"]);
    assert!(!fine && err.ends_with("; or specify the event log directory with --log\n"), "{err}");
    let (fine, out, _) = pgfo(&["incident", "list", "--log", log]);
    assert!(fine && out.contains("`pgfo incident export` can export one earlier"), "{out}");
    // Cut out, it bears the name of its member.
    let (fine, out, err) = pgfo(&["incident", "export", log, "--out", dir.path().to_str().unwrap()]);
    assert!(fine, "{err}");
    let (path, _) = out.split_once(": records").unwrap();
    let name = Path::new(path).file_name().unwrap().to_str().unwrap();
    assert!(name.starts_with("node2-incident-") && name.ends_with("-t2-failover.pgfo"), "{name}");
    // Written by the daemon, it is found without its ending, too, and if misspelled, named.
    let kept = Path::new(log).join(INCIDENTS_DIR);
    std::fs::create_dir_all(&kept).unwrap();
    let own = name.strip_prefix("node2-").unwrap();
    std::fs::copy(path, kept.join(own)).unwrap();
    let (fine, out, _) = pgfo(&["incident", "list", "--log", log]);
    assert!(fine && out.contains("2026-01-31T12:01:34Z"), "{out}");
    let (fine, out, err) = pgfo(&["incident", "show", own.strip_suffix(".pgfo").unwrap(), "--log", log]);
    assert!(fine && out.contains("identical"), "{out}{err}");
    let (fine, _, err) = pgfo(&["incident", "show", "incident-of-last-night", "--log", log]);
    assert!(!fine && err.contains("no incident incident-of-last-night in ") && err.contains(own), "{err}");
    let (fine, _, err) = pgfo(&["incident", "show", "/nonexistent/file.pgfo"]);
    assert!(!fine && err.contains("file /nonexistent/file.pgfo does not exist"), "{err}");
}

#[test]
fn a_reader_that_has_seen_enough_is_no_error() {
    let dir = tempfile::tempdir().unwrap();
    let log = write(&mut long_failover(), NODE2, dir.path());
    let file = cut_to(&log, &whole(&log)[0], dir.path());
    let (log, file) = (log.to_str().unwrap(), file.to_str().unwrap());
    let cut = dir.path().join("cut");
    for args in [
        &["list", "--log", log][..],
        &["list", "--log", log, "--json"],
        &["show", file],
        &["export", log, "--out", cut.to_str().unwrap()],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut pgfo = std::process::Command::new(env!("CARGO_BIN_EXE_pgfo"));
        let done = pgfo.arg("incident").args(args).stdout(writer).output().unwrap();
        assert_eq!(
            (done.status.code(), String::from_utf8(done.stderr).unwrap()),
            (Some(0), String::new()),
            "{args:?}"
        );
    }
    assert!(cut.is_file());
}
