//! `pgfo incident export` cuts out the incident that `pgfo explain` tells of, and of a damaged log what lies wholly before
//! the damage.

use crate::log_support;
use crate::replay_support;

use log_support::edit;
use pgfo_cli::explain::ExplainArgs;
use pgfo_host::exit::Exit;
use replay_support::*;
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn export(log: &Path, more: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    command.args(["incident", "export"]).arg(log).args(more).output().unwrap()
}

fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The log of node2 with a failover, and with a record that was altered in the peace after it.
fn damaged(dir: &Path) -> PathBuf {
    let mut cluster = failover();
    for _ in 0..60 {
        cluster.heartbeat(NODE3);
    }
    let log = write(&mut cluster, NODE2, dir);
    edit(&log, |tree| {
        let (key, value) = tree.last().unwrap().unwrap();
        let mut altered = value.to_vec();
        altered[0] ^= 1;
        tree.insert(key, altered).unwrap();
    });
    log
}

#[test]
fn what_lies_before_the_damage_is_cut_out() {
    let dir = tempfile::tempdir().unwrap();
    let log = damaged(dir.path());
    for (name, more) in
        [("incident", &[][..]), ("part", &["--from", "1", "--to", "40"]), ("rest", &["--from", "1"])]
    {
        let file = dir.path().join(name);
        let output = export(&log, &[&["--out", file.to_str().unwrap()], more].concat());
        assert_eq!(output.status.code(), Some(i32::from(Exit::Unreadable.code())), "{}", err(&output));
        let warned = err(&output);
        let says = format!("warning: {}: damaged from record #", log.display());
        assert!(warned.starts_with(&says), "{warned}");
        assert!(warned.ends_with("; only the records before the damage can be exported\n"), "{warned}");
        let (exit, out, _) = replay(&args(&[file]));
        assert_eq!(exit, Exit::Ok, "{name}: {out}");
    }
}

#[test]
fn an_error_is_said_once() {
    let dir = tempfile::tempdir().unwrap();
    let output = export(&dir.path().join("nowhere"), &[]);
    assert_eq!(output.status.code(), Some(i32::from(Exit::Usage.code())));
    assert_eq!(err(&output).matches("No such file or directory").count(), 1, "{}", err(&output));
}

#[test]
fn what_is_cut_out_is_its_owners_alone() {
    let dir = tempfile::tempdir().unwrap();
    let log = write(&mut failover(), NODE2, dir.path());
    let file = dir.path().join("cut");
    let output = export(&log, &["--out", file.to_str().unwrap()]);
    assert!(output.status.success(), "{}", err(&output));
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_log_without_incidents_is_reported_to_have_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.begin();
    let log = write(&mut cluster, NODE2, dir.path());
    let output = export(&log, &[]);
    let says = format!("no incident in {}; export a range of records with --from and --to", log.display());
    assert!(err(&output).contains(&says), "{}", err(&output));
}

#[test]
fn the_incident_of_a_term_is_the_one_that_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    // node2 takes over in term 2; later node3 alone can't reach it: an attempt of term 2, too.
    let logs = simulated(
        &json!({ "faults": [
            { "at_ms": 15_000, "fault": { "KillPostgres": { "member": 0 } } },
            { "at_ms": 80_000, "fault": { "Split": { "one": [1], "other": [2], "for_ms": 10_000 } } },
        ], "heal_at_ms": 100_000, "end_at_ms": 130_000 }),
        dir.path(),
    );
    let out = dir.path().join("cut");
    std::fs::create_dir(&out).unwrap();
    let out = out.to_str().unwrap();
    for member in ["node1", "node2", "node3"] {
        let output = export(&logs.join(member), &["--term", "2", "--out", out]);
        assert!(output.status.success(), "{}", err(&output));
        let reported = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(reported.contains("-t2-failover.pgfo: records "), "{reported}");
    }
    let page = |logs: &Path| {
        let (exit, json) = explain_json(&ExplainArgs { term: Some(2), ..page_args(&[logs.to_owned()]) });
        assert_eq!(exit, Exit::Ok, "{json:#}");
        let page = &json["incidents"][0];
        [&page["headline"], &page["seen"], &page["taken_over"]].map(Clone::clone)
    };
    assert_eq!(page(Path::new(out)), page(&logs));

    // At the time of the page of all logs, which begins before some members knew of anything.
    let (_, json) = explain_json(&ExplainArgs { term: Some(2), ..page_args(std::slice::from_ref(&logs)) });
    let began = json["incidents"][0]["began_ns"].as_u64().unwrap();
    let began = std::time::UNIX_EPOCH + std::time::Duration::from_nanos(began);
    let began = humantime::format_rfc3339_millis(began).to_string();
    let by_time = tempfile::tempdir().unwrap();
    for member in ["node1", "node2", "node3"] {
        let output = export(&logs.join(member), &["--at", &began, "--out", by_time.path().to_str().unwrap()]);
        let reported = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            reported.contains("-t2-failover.pgfo: records "),
            "{member} at {began}: {reported}{}",
            err(&output)
        );
    }

    // The other one is found by its time.
    let output = export(&logs.join("node3"), &["--at", "2023-11-14T22:15:00Z", "--out", out]);
    let reported = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(reported.contains("-t2-refused.pgfo: records "), "{reported}{}", err(&output));
    let output = export(&logs.join("node3"), &["--term", "77"]);
    let says = err(&output);
    assert!(
        says.contains("no such incident in ") && says.contains("; available incidents:\n  2023-11-14T22:13:"),
        "{says}"
    );
    assert_eq!(says.lines().count(), 3, "{says}");
}

#[test]
fn a_cluster_without_any_primary_is_cut_out_as_it_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    // Every host and every log is lost at once: nobody remembers who was the primary.
    let logs = simulated(
        &json!({ "faults": [{ "at_ms": 15_000, "fault": { "PowerCutLogsLost": { "for_ms": 5_000 } } }],
            "live": false, "heal_at_ms": 60_000, "end_at_ms": 120_000 }),
        dir.path(),
    );
    let log = logs.join("node1");
    let headline = |log: &Path| {
        let (exit, json) = explain_json(&page_args(&[log.to_owned()]));
        assert_eq!(exit, Exit::Ok, "{json:#}");
        json["incidents"][0]["headline"].as_str().unwrap_or_else(|| panic!("{json:#}")).to_owned()
    };
    let file = dir.path().join("cut");
    for choice in [&[][..], &["--at", "2023-11-14T22:16:00Z"]] {
        let output = export(&log, &[&["--out", file.to_str().unwrap()], choice].concat());
        assert!(output.status.success(), "{}", err(&output));
        assert!(headline(&log).starts_with("no primary: "), "{}", headline(&log));
        assert_eq!(headline(&file), headline(&log));
        std::fs::remove_file(&file).unwrap();
    }
    // Where another one is asked for, it is among those that there are.
    let says = err(&export(&log, &["--term", "7"]));
    assert!(says.contains("no such incident in ") && says.contains("  no primary: "), "{says}");
}
