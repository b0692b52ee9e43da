//! Short runs of `pgfo bench durability`, which normally injects a hundred faults.

use serde_json::Value;
use std::process::{Command, Stdio};

/// Runs the benchmark, which must reach its target, and returns its report.
fn run(options: &str) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    command.args(["bench", "durability", "--json"]).args(options.split(' '));
    command
        .env("PGFO_CLUSTER_SLOTS", crate::slots::clusters_max().to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let bench = command.spawn().unwrap();
    let sandboxes = format!("/pgfo-{}-", bench.id());
    let output = bench.wait_with_output().unwrap();
    assert!(!std::fs::read_to_string("/proc/mounts").unwrap().contains(&sandboxes), "a mount is left");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let found = serde_json::from_str::<Value>(&text).unwrap()["durability"].take();
    assert!(found["acknowledged"].as_u64() > Some(0) && found["reads"].as_u64() > Some(0), "{found}");
    assert_eq!(found["rounds"][0]["faults"][0]["what"], "isolated");
    assert!(found["rounds"][0]["term"].as_u64() > Some(1), "another member took over: {found}");
    found
}

#[test]
fn quorum_commit_loses_nothing_in_two_faults_at_a_time() {
    let found = run("--layout witness --faults 2 --only isolated,power-cut");
    assert!(found["faults"] == 2 && found["lost"] == 0 && found["disappeared"] == 0, "{found}");
    assert!(found["unknown"].as_u64() > Some(0), "clients kept writing to the isolated primary: {found}");
    let isolated = &found["rounds"][0];
    assert!(isolated["faults"][0]["bounded"] == true && found["bound_ms"] == 45_000, "{found}");
    assert!(found["longest_outage_ms"].as_u64() > Some(1_000), "the lease had to expire: {found}");
    assert_eq!(isolated["faults"][1]["what"], "power cut");
    assert_eq!(found["disks_lose_writes"], true, "{found}");
}

#[test]
fn the_check_finds_what_asynchronous_replication_loses() {
    let found = run("--layout witness --faults 1 --replication asynchronous");
    assert!(found["lost"].as_u64() > Some(0) && found["disappeared"].as_u64() > Some(0), "{found}");
}
