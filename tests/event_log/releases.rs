//! The releases in `tests/releases.txt` keep their core revisions, and this build derives the decisions in their logs again.

use pgfo_core::CORE_REVISION;
use pgfo_events::Event;
use pgfo_log::LogReader;
use pgfo_log::analysis::{AuditOptions, Verdict, audit_reader};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The seeds that each release simulates. Quorum commit appears from seed 100 on.
const SEEDS: std::ops::Range<usize> = 100..300;

struct Release {
    commit: &'static str,
    version: &'static str,
    revision: u32,
}

fn releases() -> Vec<Release> {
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

/// Returns how many decisions an executable does not derive again, and the numbers of the first such records.
fn differing_records(executable: &Path, log: &Path) -> (u64, Vec<u64>) {
    let replay = Command::new(executable).args(["replay", "--json"]).arg(log).output().unwrap();
    let report: Value = serde_json::from_slice(&replay.stdout).unwrap_or_else(|_| panic!("{replay:?}"));
    let divergences = report["logs"][0]["divergences"].as_array().unwrap().iter();
    (
        report["logs"][0]["divergence_count"].as_u64().unwrap(),
        divergences.map(|it| it["seq"].as_u64().unwrap()).collect(),
    )
}

/// Lets a release write the logs of the seeds, and replays each. Some early changes of the rules did not keep the previous behavior
/// for old logs, so a decision may differ, but only if the `last` release reports that too.
fn replay_logs(Release { commit, version, revision }: &Release, executable: &Path, last: &Path) {
    let (mut logs, mut decisions, mut differing) = (0, 0, 0);
    for seed in SEEDS {
        let dir = tempfile::tempdir().unwrap();
        output(
            Command::new(executable).args(["simulate", "--seed", &seed.to_string(), "--out"]).arg(dir.path()),
        );
        for log in std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()) {
            let reader = LogReader::<Event>::open(&log).unwrap();
            let audit = audit_reader(reader, AuditOptions { all: false, story: false, receipts: false });
            let place = format!("{commit}, seed {seed}, {}: {:?}", log.display(), audit.divergences.first());
            (logs, decisions) = (logs + 1, decisions + audit.decisions_checked);
            assert_eq!(audit.revisions, [*revision], "{place}");
            if audit.verdict() != Verdict::Identical {
                assert_eq!(audit.verdict(), Verdict::DivergedFromOtherRevision, "{place}");
                let found = differing_records(Path::new(env!("CARGO_BIN_EXE_pgfo")), &log);
                assert_eq!(found, differing_records(last, &log), "{place}");
                differing += 1;
            }
        }
    }
    println!(
        "{version} ({commit}): replayed {decisions} decisions in {logs} logs; {differing} logs differ as they do in the last release"
    );
    assert!(logs >= 2 * SEEDS.len() && decisions > 0);
}

#[test]
#[ignore = "needs the earlier releases: run `make upgrade-test`"]
fn the_logs_of_each_release_replay_as_before() {
    let releases = releases();
    let executables: Vec<PathBuf> = releases.iter().map(executable_of).collect();
    std::thread::scope(|scope| {
        for (release, executable) in releases.iter().zip(&executables) {
            scope.spawn(|| replay_logs(release, executable, executables.last().unwrap()));
        }
    });
}
