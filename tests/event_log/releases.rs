//! The releases in `tests/releases.txt` keep their core revisions, and this build derives the decisions in their logs again.

use pgfo_core::CORE_REVISION;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The number of seeds that each release simulates. Quorum commit appears from seed 100 on.
const SEEDS: usize = 300;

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

/// Lets the release's executable write the logs of a seed, and returns this build's audit of each log.
fn audits(executable: &Path, seed: usize) -> Vec<Value> {
    let dir = tempfile::tempdir().unwrap();
    output(Command::new(executable).args(["simulate", "--seed", &seed.to_string(), "--out"]).arg(dir.path()));
    let logs = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let replay =
        Command::new(env!("CARGO_BIN_EXE_pgfo")).args(["replay", "--json"]).args(logs).output().unwrap();
    let mut report: Value =
        serde_json::from_slice(&replay.stdout).unwrap_or_else(|_| panic!("seed {seed}: {replay:?}"));
    serde_json::from_value(report["logs"].take()).unwrap()
}

#[test]
#[ignore = "needs the earlier releases: run `make upgrade-test`"]
fn the_logs_of_each_release_replay_as_identical() {
    let mut differences = Vec::new();
    for Release { commit, version, revision } in releases() {
        let built =
            output(Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/build-commit")).arg(commit));
        let executable = PathBuf::from(built.trim()).join("pgfo");
        let mut logs = 0;
        for seed in 0..SEEDS {
            for audit in audits(&executable, seed) {
                logs += 1;
                assert_eq!(audit["core_revisions"], json!([revision]), "{commit}, seed {seed}");
                if audit["verdict"] != "identical" {
                    differences.push(format!(
                        "{commit}, seed {seed}, {}: {}",
                        audit["member"], audit["divergences"][0]
                    ));
                }
            }
        }
        println!("{version} ({commit}): replayed {logs} logs of {SEEDS} seeds");
        assert!(logs >= 2 * SEEDS);
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
