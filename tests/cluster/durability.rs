//! Short runs of `pgfo bench durability`, which normally injects a hundred faults.

use crate::support;

use serde_json::Value;
use std::process::Command;

/// Runs the benchmark, which must reach its target, and returns its report.
fn run(options: &str) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    command.args(["bench", "durability", "--json"]).args(options.split(' '));
    let output = command.env("PGFO_CLUSTER_SLOTS", "3").output().unwrap();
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
    if support::networks_possible() {
        let found = run("--layout witness --faults 2");
        assert!(found["faults"] == 2 && found["lost"] == 0 && found["disappeared"] == 0, "{found}");
        assert!(found["unknown"].as_u64() > Some(0), "clients kept writing to the isolated primary: {found}");
    }
}

#[test]
fn the_check_finds_what_asynchronous_replication_loses() {
    if support::networks_possible() {
        let found = run("--layout witness --faults 1 --replication asynchronous");
        assert!(found["lost"].as_u64() > Some(0) && found["disappeared"].as_u64() > Some(0), "{found}");
    }
}
