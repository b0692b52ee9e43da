//! The releases in `tests/releases.txt` keep their core revisions. This build recovers their state from their logs, and derives the
//! decisions of the last one again.

use crate::durable;
use pgfo_core::{BASELINE_REVISION, CORE_REVISION, States};
use pgfo_events::{Decision, Event, Observation, Record};
use pgfo_log::LogReader;
use pgfo_log::analysis::{AuditOptions, Verdict, audit_reader};
use pgfo_log::retention::open_state;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The seeds that each release simulates. Quorum commit appears from seed 100 on.
const SEEDS: std::ops::Range<usize> = 100..300;

pub(crate) struct Release {
    pub(crate) commit: &'static str,
    version: &'static str,
    pub(crate) revision: u32,
}

pub(crate) fn releases() -> Vec<Release> {
    let lines = include_str!("../releases.txt").lines().filter(|line| !line.starts_with('#'));
    let parse = |line: &'static str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [commit, version, revision] => Release { commit, version, revision: revision.parse().unwrap() },
        _ => panic!("tests/releases.txt: {line:?} is not a commit, a version and a revision"),
    };
    lines.map(parse).collect()
}

#[test]
fn the_core_revision_rises_at_most_once_per_release() {
    let (version, last) = (env!("CARGO_PKG_VERSION"), releases().pop().unwrap());
    if version == last.version {
        assert_eq!(CORE_REVISION, last.revision, "a change of the rules needs a new version");
        return;
    }
    let mut headings = include_str!("../../CHANGELOG.md").lines().filter_map(|line| line.strip_prefix("## "));
    assert_eq!(headings.nth(1), Some(last.version), "add the last release to tests/releases.txt");
    assert!(
        [last.revision, last.revision + 1].contains(&CORE_REVISION),
        "all changes of the rules after {} share the revision {}",
        last.version,
        last.revision + 1
    );
}

/// Runs a command that must succeed, and returns its output.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn executable_of(release: &Release) -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/build-commit");
    Path::new(output(Command::new(script).arg(release.commit)).trim()).join("pgfo")
}

/// Returns the state that a release's own rules give before the batch that begins at `record`.
fn state_before(executable: &Path, log: &Path, record: &Record, dir: &Path) -> States {
    let (file, seq) = (dir.join("state.pgfo"), record.seq.0.to_string());
    output(
        Command::new(executable)
            .args(["incident", "export", "--from", &seq, "--to", &seq, "--out"])
            .arg(&file)
            .arg(log),
    );
    let states = open_state(LogReader::<Event>::open(&file).unwrap().checkpoint().unwrap()).unwrap();
    std::fs::remove_file(file).unwrap();
    states
}

/// Compares the recovered state with the release's own at the last batch, and after the last order to promote, to fence and to follow.
fn compare_states(executable: &Path, log: &Path, records: &[Record], dir: &Path) -> usize {
    let Event::Observed(Observation::ProcessStarted(start)) = &records[0].event else {
        panic!("{:?}", records[0])
    };
    let batches: Vec<&[Record]> = records.chunk_by(|_, next| next.cause.is_some()).collect();
    let after_last = |is_order: fn(&Decision) -> bool| {
        let has_order =
            |record: &Record| matches!(&record.event, Event::Decided(decision) if is_order(decision));
        batches.iter().rposition(|batch| batch.iter().any(has_order)).map(|at| at + 1)
    };
    let samples = [
        after_last(|decision| matches!(decision, Decision::PromotionOrderedOf { .. })),
        after_last(|decision| matches!(decision, Decision::FenceOrdered { .. })),
        after_last(|decision| matches!(decision, Decision::FollowOrdered { .. })),
        Some(batches.len() - 1),
    ];
    let (mut states, mut compared) = (States::new(&start.settings), 0);
    for (at, batch) in batches.iter().enumerate() {
        if at > 0 && samples.contains(&Some(at)) {
            let had = durable::facts(&state_before(executable, log, &batch[0], dir));
            let differences = durable::unsafe_differences(&had, &durable::facts(&states));
            assert_eq!(differences, [""; 0], "{executable:?}, {log:?}, before {}", batch[0].seq);
            compared += 1;
        }
        states.fold(batch);
    }
    compared
}

/// Lets a release write the logs of the seeds. Each is audited, and recovered from its first record.
fn check_logs(release: &Release, executable: &Path) {
    let Release { commit, version, revision } = release;
    let expected = if *revision < BASELINE_REVISION { Verdict::NotDerived } else { Verdict::Identical };
    let (mut logs, mut decisions, mut states) = (0, 0, 0);
    for seed in SEEDS {
        let dir = tempfile::tempdir().unwrap();
        let written = dir.path().join(format!("seed-{seed}"));
        output(
            Command::new(executable).args(["simulate", "--seed", &seed.to_string(), "--out"]).arg(&written),
        );
        for log in std::fs::read_dir(written).unwrap().map(|entry| entry.unwrap().path()) {
            let records: Vec<Record> = LogReader::<Event>::open(&log).unwrap().map(Result::unwrap).collect();
            let options = AuditOptions { all: false, story: true, receipts: false };
            let audit = audit_reader(records.iter().cloned().map(Ok), options);
            let place = format!("{commit}, {}: {:?}", log.display(), audit.divergences.first());
            assert_eq!((audit.verdict(), &audit.revisions[..]), (expected, &[*revision][..]), "{place}");
            assert_eq!(audit.underived.is_empty(), expected == Verdict::Identical, "{place}");
            (logs, decisions) = (logs + 1, decisions + audit.decisions_checked);
            states += compare_states(executable, &log, &records, dir.path());
        }
    }
    println!(
        "{version} ({commit}): compared {states} states and derived {decisions} decisions in {logs} logs"
    );
    assert!(logs >= 2 * SEEDS.len() && states >= logs);
}

#[test]
#[ignore = "needs the earlier releases: run `make upgrade-test`"]
fn the_logs_of_each_release_recover_its_state() {
    let releases = releases();
    let executables: Vec<PathBuf> = releases.iter().map(executable_of).collect();
    std::thread::scope(|scope| {
        for (release, executable) in releases.iter().zip(&executables) {
            scope.spawn(|| check_logs(release, executable));
        }
    });
}
