//! Which logs are read together: all of a folder or none, and never those of two clusters.

use crate::replay_support;

use pgfo_cli::explain::ExplainArgs;
use pgfo_host::exit::Exit;
use replay_support::*;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

/// Logs of a cluster whose primary's host is lost.
fn cluster(seed: u64, members: &[Value], dir: &tempfile::TempDir) -> PathBuf {
    let fault = json!({ "at_ms": 15_000, "fault": { "KillHost": { "member": 0, "for_ms": 20_000 } } });
    simulated(&json!({ "seed": seed, "members": members, "faults": [fault] }), dir.path())
}

#[test]
fn two_clusters_of_one_name_make_no_timeline() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let three = [json!({}), json!({}), json!({})];
    let [one, other] = [(1, &dirs[0]), (5, &dirs[1])].map(|(seed, dir)| cluster(seed, &three, dir));
    let refused = |logs: &[PathBuf], says: &str| {
        let (exit, out, err) = explain(&page_args(logs));
        assert_eq!((exit, out.as_str()), (Exit::Usage, ""), "{err}");
        assert!(err.contains(says), "{err}");
    };
    let both = [one.clone(), other.clone()];
    refused(&both, "are both event logs of node1 and cover the same period; specify only one of them");
    refused(&[one.join("node1"), other.join("node1")], "are both event logs of node1");
    assert_eq!(explain(&page_args(&[one])).0, Exit::Ok);

    // No member of one has a log of the other's at its side.
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let four = [json!({}), json!({}), json!({}), json!({ "votes": false })];
    let [one, other] = [(1, &dirs[0]), (5, &dirs[1])].map(|(seed, dir)| cluster(seed, &four, dir));
    let halves = [one.join("node1"), one.join("node2"), other.join("node3"), other.join("node4")];
    refused(&halves, "belong to two clusters with the same name, or to different periods: ");
    for part in [&halves[..2], &halves[2..]] {
        assert_eq!(explain(&page_args(part)).0, Exit::Ok);
    }
}

#[test]
fn a_log_that_can_not_be_read_is_not_left_out() {
    let dir = tempfile::tempdir().unwrap();
    write_all(&mut failover(), dir.path());
    let closed = dir.path().join("node2");
    set_permissions(&closed, Permissions::from_mode(0o000)).unwrap();
    // Root reads everything, unless this thread gives that up.
    let mut rights = capabilities(None).unwrap();
    rights.effective -= CapabilitySet::DAC_OVERRIDE | CapabilitySet::DAC_READ_SEARCH;
    set_capabilities(None, rights).unwrap();
    for named in [dir.path(), &closed] {
        let (exit, out, err) = explain(&page_args(&[named.to_owned()]));
        assert_eq!((exit, out.as_str()), (Exit::Usage, ""), "{err}");
        let says = format!(
            "error: {}: Permission denied; run the command as the owner of the log",
            closed.display()
        );
        assert!(err.starts_with(&says), "{err}");
    }
    set_permissions(&closed, Permissions::from_mode(0o755)).unwrap();
    assert_eq!(explain(&page_args(&[dir.path().to_owned()])).0, Exit::Ok);
}

/// The second failure follows so soon that both incidents begin with the log, or with the same lead.
#[test]
fn incidents_that_begin_at_the_same_record_make_one_timeline() {
    let dir = tempfile::tempdir().unwrap();
    let logs = simulated(
        &json!({ "faults": [
            { "at_ms": 15_000, "fault": { "KillPostgres": { "member": 0 } } },
            { "at_ms": 30_000, "fault": "KillPrimary" },
        ], "heal_at_ms": 60_000, "end_at_ms": 120_000 }),
        dir.path(),
    );
    let files = dir.path().join("files");
    std::fs::create_dir(&files).unwrap();
    let cut = |member: &str, choice: [&str; 2], name: &str| {
        let file = files.join(name);
        let mut export = Command::new(env!("CARGO_BIN_EXE_pgfo"));
        export.args(["incident", "export"]).arg(logs.join(member)).args(choice).arg("--out").arg(&file);
        let done = export.output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        file
    };
    let at = [["--at", "2023-11-14T22:13:37Z"], ["--at", "2023-11-14T22:14:10Z"]];
    // Whichever is named first.
    let [short, _] = [cut("node1", at[0], "a1"), cut("node1", at[1], "b1")];
    cut("node3", at[1], "a3");
    cut("node3", at[0], "b3");
    let named = std::slice::from_ref(&files);
    let (exit, json) = replay_json(&args(named));
    let firsts: Vec<&Value> = json["logs"].as_array().unwrap().iter().map(|log| &log["first"]).collect();
    assert!(exit == Exit::Ok && firsts.len() == 4 && firsts.iter().all(|first| **first == 1), "{firsts:?}");
    let lines = json["timeline"].as_array().unwrap();
    let reported: BTreeSet<String> =
        lines.iter().map(|line| format!("{}#{}", line["member"], line["seq"])).collect();
    assert_eq!(reported.len(), lines.len(), "told twice");
    let (exit, json) = explain_json(&ExplainArgs { all: true, ..page_args(named) });
    assert_eq!((exit, json["incidents"].as_array().unwrap().len()), (Exit::Ok, 2), "{json:#}");

    // One that is damaged may have held more, though what is left of it lies within the other.
    let bytes = std::fs::read(&short).unwrap();
    std::fs::write(&short, &bytes[..bytes.len() - 40]).unwrap();
    let (exit, out, _) = explain(&page_args(named));
    assert_eq!(exit, Exit::Unreadable, "{out}");
    assert!(out.starts_with(&format!("Do not rely on {}: ", short.display())), "{out}");

    // Copies are a mistake all the same.
    std::fs::copy(files.join("a3"), files.join("c3")).unwrap();
    let (exit, _, err) = explain(&page_args(named));
    assert!(exit == Exit::Usage && err.contains("; specify only one of them"), "{err}");
}
