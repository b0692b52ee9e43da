//! The log directory of every release opens whole, and this release continues it. `scripts/record-logs` has recorded each sample in
//! `tests/golden/directories/` with that release's daemons. Its `.durable.txt` is the state by that release's rules.

use crate::durable::{self, Facts};
use crate::incidents::keep;
use crate::replay_support::{args, explain_json, page_args, replay, replay_json};
use pgfo_cli::explain::ExplainArgs;
use pgfo_core::{BASELINE_REVISION, CORE_REVISION, States};
use pgfo_events::{Actor, Event, LogFound, Observation, ProcessStart, Settings};
use pgfo_host::exit::Exit;
use pgfo_log::retention::{Indexer, Span, cut, open_log, open_state, recover, seal_state, states_at};
use pgfo_log::{Condition, Durability, EventLog, LogOptions, LogReader, PackOptions};
use pgfo_replay::{Batch, BootNanos, Seq, WallNanos};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Each release, with a sample after a clean stop and one after a crash.
fn samples() -> impl Iterator<Item = (String, u32)> {
    let releases = crate::releases::releases().into_iter();
    releases.flat_map(|release| {
        ["stopped", "crashed"].map(|end| (format!("{}.{end}", release.commit), release.revision))
    })
}

/// Release 0.6.0 has continued this log of 0.5.0.
const UPGRADED: &str = "a77ed4a5.upgraded";

/// Core revision 20 has continued this log of 0.6.0, so it has a boundary checkpoint.
const WITH_BOUNDARY: &str = "9a1c262e.upgraded";

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/directories").join(name)
}

struct Sample {
    parent: TempDir,
    log: PathBuf,
    settings: Settings,
}

impl Sample {
    fn unpack(name: &str) -> Self {
        let parent = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xf").arg(golden(&format!("{name}.tar.xz"))).arg("-C").arg(parent.path());
        assert!(tar.status().unwrap().success(), "{name}");
        let log = parent.path().join("log");
        let first = LogReader::<Event>::open(&log).unwrap().next().unwrap().unwrap();
        let Event::Observed(Observation::ProcessStarted(start)) = first.event else { panic!("{first:?}") };
        Self { parent, log, settings: start.settings }
    }

    fn open(&self) -> EventLog<Event> {
        let pack =
            PackOptions { keep_records: 64, start_records: 64, force_records: 64, step_batches_max: 256 };
        EventLog::open(&self.log, LogOptions { pack, ..LogOptions::default() }).unwrap().log
    }

    /// Runs this release on the log for some heartbeats, and returns the state that its roles have then.
    fn run(&self, heartbeats: u64) -> States {
        let log = self.open();
        let recovered = recover(&log, &self.settings).unwrap();
        let (mut states, mut place) = (recovered.states, recovered.place.unwrap());
        let mut start = ProcessStart {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            core_revision: CORE_REVISION,
            log: LogFound::Intact,
            ..*states.start.clone().unwrap()
        };
        start.process.nonce = place.seq.0;
        let mut roles = states.roles();
        let mut observation = Observation::ProcessStarted(Box::new(start));
        for _ in 0..=heartbeats {
            (place.boot, place.wall) =
                (BootNanos(place.boot.0 + 200_000_000), WallNanos(place.wall.0 + 200_000_000));
            let event = Event::Observed(observation);
            let batch = roles.step(Batch::begin(
                place.seq.next(),
                place.boot,
                place.wall,
                Actor::Clock.number(),
                event,
            ));
            states.fold(&batch);
            place.seq = batch.last().unwrap().seq;
            log.append(batch, Durability::Flushed).unwrap().wait().unwrap();
            observation = Observation::HeartbeatDue { flushed: place.seq };
        }
        log.close().unwrap();
        States { is_inherited: false, ..states }
    }

    /// Exports the records from `first` on.
    fn export(&self, first: Seq) -> PathBuf {
        let path = self.parent.path().join(format!("from-{}.pgfo", first.0));
        cut(&self.log, Span { first, last: Seq(u64::MAX) }, &mut std::fs::File::create(&path).unwrap())
            .unwrap();
        path
    }
}

/// Returns the report of `pgfo replay` on a log that must be sound.
fn audited(log: &Path) -> Value {
    let (exit, mut report) = replay_json(&args(&[log.to_owned()]));
    assert_eq!(exit, Exit::Ok, "{}: {}", log.display(), report["logs"][0]["divergences"]);
    report["logs"][0].take()
}

fn underived_revisions(report: &Value) -> Vec<u64> {
    let parts = report["not_derived"].as_array().unwrap();
    parts.iter().map(|part| part["core_revision"].as_u64().unwrap()).collect()
}

#[test]
fn each_directory_recovers_the_state_that_its_release_had() {
    for name in samples().map(|(name, _)| name).chain([UPGRADED, WITH_BOUNDARY].map(str::to_owned)) {
        let sample = Sample::unpack(&name);
        let (opened, recovered) = open_log(&sample.log, LogOptions::default(), &sample.settings).unwrap();
        assert_eq!((opened.condition, recovered.unused), (Condition::Intact, Vec::new()), "{name}");
        assert!(recovered.from.is_some(), "{name}: its checkpoint was not used");
        assert!(name.ends_with("crashed") == (recovered.folded > 400), "{name}: {}", recovered.folded);
        let (path, facts) = (golden(&format!("{name}.durable.txt")), durable::facts(&recovered.states));
        if std::env::var_os("UPDATE_GOLDEN").is_some() && !path.exists() && !recovered.states.is_inherited {
            std::fs::write(
                &path,
                facts.iter().map(|(fact, value)| format!("{fact} {value}\n")).collect::<String>(),
            )
            .unwrap();
        }
        let text = std::fs::read_to_string(path).unwrap();
        let lines = text.lines().map(|line| line.split_once(' ').unwrap());
        let had: Facts = lines.map(|(fact, value)| (fact.to_owned(), value.to_owned())).collect();
        assert!(had.contains_key("voted"), "{name}");
        assert_eq!(durable::unsafe_differences(&had, &facts), [""; 0], "{name}");
    }
}

#[test]
fn each_directory_is_listed_explained_and_exported() {
    for (name, revision) in samples() {
        let sample = Sample::unpack(&name);
        let report = audited(&sample.log);
        if revision < BASELINE_REVISION {
            assert_eq!(report["verdict"], "not-derived", "{name}");
            assert_eq!(underived_revisions(&report), [u64::from(revision)], "{name}");
            let (_, text, _) = replay(&args(std::slice::from_ref(&sample.log)));
            let advice = format!("let pgfo {} replay a log", report["versions"][0].as_str().unwrap());
            assert!(text.contains(&advice) && !text.contains("identical"), "{text}");
        } else {
            assert_eq!(
                (&report["verdict"], underived_revisions(&report)),
                (&"identical".into(), vec![]),
                "{name}"
            );
        }
        assert_eq!(audited(&sample.export(Seq(1)))["story"], report["story"], "{name}");

        let all = ExplainArgs { all: true, ..page_args(std::slice::from_ref(&sample.log)) };
        let (exit, explained) = explain_json(&all);
        let headline = explained["incidents"][0]["headline"].as_str().unwrap();
        assert!(exit == Exit::Ok && headline.contains("node2 took over from node1"), "{name}: {headline}");
    }
}

#[test]
fn the_last_release_is_audited_completely_in_a_log_that_it_has_continued() {
    let sample = Sample::unpack(UPGRADED);
    let report = audited(&sample.log);
    assert_eq!((&report["verdict"], underived_revisions(&report)), (&"identical".into(), vec![18]));
    assert!(report["decisions_checked"].as_u64() > Some(400), "{}", report["decisions_checked"]);
    // An export of the last records begins with that release's own state.
    let end = audited(&sample.export(Seq(report["last"].as_u64().unwrap() - 200)));
    assert_eq!((&end["verdict"], underived_revisions(&end)), (&"identical".into(), vec![]));
    // These stops replace that release's checkpoints.
    for _ in 0..2 {
        sample.run(3);
        keep(&sample.log);
    }
    assert_eq!(underived_revisions(&audited(&sample.log)), [18]);
    let inherited = sample.export(Seq(report["last"].as_u64().unwrap() - 2_000));
    assert!(
        open_state(LogReader::<Event>::open(&inherited).unwrap().checkpoint().unwrap()).unwrap().is_inherited
    );
    assert_eq!(underived_revisions(&audited(&inherited)), [0; 0]);
}

#[test]
fn a_recorded_boundary_is_read_from_a_directory_and_from_an_exported_file_of_version_3() {
    let sample = Sample::unpack(WITH_BOUNDARY);
    let boundaries = sample.open().boundaries().unwrap();
    let [boundary] = &boundaries[..] else { panic!("{} boundaries", boundaries.len()) };
    assert_eq!(open_state(boundary).unwrap().start.unwrap().core_revision, 19);

    let path = golden(&format!("{WITH_BOUNDARY}.pgfo"));
    let exported = sample.export(Seq(boundary.seq.0 - 100));
    if std::env::var_os("UPDATE_GOLDEN").is_some() && !path.exists() {
        std::fs::copy(&exported, &path).unwrap();
    }
    assert_eq!(std::fs::read(&path).unwrap()[8..10], 3_u16.to_le_bytes());
    let mut stored = LogReader::<Event>::open(&path).unwrap();
    assert!(stored.any(|record| record.unwrap().seq == boundary.seq));
    assert_eq!(stored.checkpoint_here(), Some(boundary));
    let rest = LogReader::<Event>::open(&exported).unwrap().map(Result::unwrap);
    assert!(stored.map(Result::unwrap).eq(rest.skip_while(|record| record.seq <= boundary.seq)));
}

#[test]
fn an_upgrade_keeps_the_state_with_which_it_began() {
    for (name, revision) in samples().filter(|(_, revision)| *revision < CORE_REVISION) {
        let sample = Sample::unpack(&name);
        let before = LogReader::<Event>::open(&sample.log).unwrap().last().unwrap().unwrap().seq;
        // The first process is killed before its keeper has done anything. The later stops replace both ordinary checkpoints.
        sample.run(3);
        for _ in 0..3 {
            let had = sample.run(3);
            keep(&sample.log);
            let recovered = recover(&sample.open(), &sample.settings).unwrap();
            assert!(recovered.folded == 0 && recovered.states == had, "{name}");
        }
        let boundaries = sample.open().boundaries().unwrap();
        assert_eq!(boundaries.iter().map(|stored| stored.seq).collect::<Vec<_>>(), [before], "{name}");

        let underived = if revision < BASELINE_REVISION { vec![u64::from(revision)] } else { vec![] };
        let served = sample.parent.path().join("served.pgfo");
        sample.open().export_to(Seq(1), None, None, &mut std::fs::File::create(&served).unwrap()).unwrap();
        for log in [sample.log.clone(), served, sample.export(Seq(before.0 - 100))] {
            let report = audited(&log);
            assert_eq!(
                (&report["verdict"], underived_revisions(&report)),
                (&"identical".into(), underived.clone()),
                "{name}"
            );
        }
        assert_eq!(underived_revisions(&audited(&sample.export(before.next()))), [0; 0], "{name}");
    }
}

#[test]
fn the_index_continues_from_the_boundary_and_retention_removes_it_with_its_records() {
    let sample = Sample::unpack("c5fab5c1.crashed");
    sample.run(4_000);
    keep(&sample.log);
    let log = sample.open();
    let mut indexer = Indexer::default();
    while indexer.step(&log, &sample.settings).unwrap() {}
    let boundary = log.boundaries().unwrap()[0].seq;

    let cut_at = |first: Seq| {
        let before = states_at(&log, &sample.settings, Seq(first.0 - 1)).unwrap();
        log.cut_before(&seal_state(&before.states, before.place.unwrap(), log.origin()).unwrap()).unwrap();
        log.boundaries().unwrap().len()
    };
    let blocks: Vec<Seq> = log.blocks().map(|block| block.unwrap().first).collect();
    assert_eq!(cut_at(*blocks.iter().rfind(|first| **first <= boundary).unwrap()), 1);
    assert_eq!(cut_at(*blocks.iter().find(|first| **first > boundary.next()).unwrap()), 0);
    log.close().unwrap();
    assert_eq!(underived_revisions(&audited(&sample.log)), [0; 0]);

    let reader = pgfo_log::retention::open_after(&sample.log, |_| true).unwrap();
    let indexed = reader.checkpoint().unwrap();
    assert!(
        indexed.seq.0 > boundary.0 + 2_000 && !open_state(indexed).unwrap().is_inherited,
        "{}",
        indexed.seq
    );
}
