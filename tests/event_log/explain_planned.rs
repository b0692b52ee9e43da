//! What `pgfo explain` and `pgfo replay --what-if` make of an operator's work: a switchover, a pause, a restart, a rejoin.

use crate::replay_support;

use pgfo_cli::replay::WhatIfArgs;
use replay_support::*;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Returns the logs of a simulated cluster with these faults.
fn played(faults: &Value, dir: &Path) -> Vec<PathBuf> {
    let logs = simulated(&json!({ "faults": faults, "heal_at_ms": 60_000, "end_at_ms": 120_000 }), dir);
    ["node1", "node2", "node3"].map(|node| logs.join(node)).into()
}

fn page(logs: &[PathBuf]) -> Value {
    explain_json(&page_args(logs)).1["incidents"][0].take()
}

/// Returns what the simulator makes of the incident with a shorter lease.
fn modelled(logs: &[PathBuf]) -> Value {
    let mut args = args(logs);
    args.what_if =
        WhatIfArgs { changes: vec!["lease.duration=4s".to_owned()], runs: Some(4), ..args.what_if };
    replay_json(&args).1["cases"][0].take()
}

fn pause(at_ms: u64) -> Value {
    json!({ "at_ms": at_ms, "fault": { "Pause": { "at": 1, "for_ms": 20_000 } } })
}

#[test]
fn a_switchover_is_modelled_as_one() {
    let dir = tempfile::tempdir().unwrap();
    let asked = json!({ "at_ms": 20_000, "fault": { "SwitchOver": { "at": 1, "to": 2, "drain_ms": 100 } } });
    let logs = played(&json!([asked]), dir.path());
    assert_eq!(page(&logs)["cause"]["words"], "node1 switched over to node3 at the operator's request");
    let case = modelled(&logs);
    assert_eq!(case["fault"], "a switchover from node1 to node3 was requested", "{case:#}");
    assert_eq!(case["modelled_what_if"]["promoted"], 4, "{case:#}");
    assert_eq!(case["happened"]["fenced"], false, "{case:#}");
}

#[test]
fn a_pause_is_reported_as_the_reason_why_no_member_took_over_sooner() {
    let dir = tempfile::tempdir().unwrap();
    let stopped = json!({ "at_ms": 20_000, "fault": { "StopPostgres": { "member": 0, "for_ms": 35_000 } } });
    let logs = played(&json!([pause(15_000), stopped]), dir.path());
    let reported = page(&logs);
    let ended_s = reported["pause"]["ended_ns"].as_i64().unwrap() / 1_000_000_000;
    assert!(reported["pause"]["by"] == "dba" && (15..20).contains(&ended_s), "{:#}", reported["pause"]);
    assert!(explain(&page_args(&logs)).1.contains("\nPause: the cluster was paused by dba until "));
    assert_eq!(modelled(&logs)["fault"], "the postmaster of node1 exited, during an operator's pause");
}

#[test]
fn a_pause_that_was_over_is_not_reported() {
    let dir = tempfile::tempdir().unwrap();
    let killed = json!({ "at_ms": 45_000, "fault": "KillPrimary" });
    let reported = page(&played(&json!([pause(15_000), killed]), dir.path()));
    assert!(reported["cause"].is_object() && reported["pause"].is_null(), "{reported:#}");
}

#[test]
fn a_restart_is_reported_as_pgfos_own() {
    let dir = tempfile::tempdir().unwrap();
    let restarted = json!({ "at_ms": 20_000, "fault": { "Restart": { "at": 1, "member": 0 } } });
    let reported = page(&played(&json!([pause(15_000), restarted]), dir.path()));
    assert_eq!(reported["cause"]["words"], "PostgreSQL on node1 was shut down cleanly by `pgfo restart`");
}
