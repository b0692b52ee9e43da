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
    let errors = String::from_utf8_lossy(&output.stderr);
    let found = serde_json::from_slice::<Value>(&output.stdout).expect(&errors)["durability"].take();
    // The reasons come first, because the summary of a test run shortens each message.
    assert!(output.status.success(), "{}\n{found:#}\n{errors}", found["failures"]);
    assert!(found["acknowledged"].as_u64() > Some(0) && found["reads"].as_u64() > Some(0), "{found}");
    assert!(found["mixed_scripts"].as_u64() > Some(0), "{found}");
    found
}

/// Runs rounds of two faults, which begin with a failover.
fn run_rounds(options: &str) -> Value {
    let found = run(options);
    assert_eq!(found["rounds"][0]["faults"][0]["what"], "isolated");
    assert!(found["rounds"][0]["term"].as_u64() > Some(1), "another member took over: {found}");
    found
}

/// Returns the number of commits that the clients have cancelled, timed out or terminated.
fn interruptions(found: &Value) -> u64 {
    ["cancelled", "timed_out", "terminated"].iter().map(|how| found[how].as_u64().unwrap()).sum()
}

#[test]
fn quorum_commit_loses_nothing_in_two_faults_at_a_time() {
    let found = run_rounds("--layout witness --faults 2 --only isolated,power-cut");
    assert!(found["faults"] == 2 && found["lost"] == 0 && found["disappeared"] == 0, "{found}");
    assert!(found["unknown"].as_u64() > Some(0), "clients kept writing to the isolated primary: {found}");
    assert!(found["commit_guard"] == true && interruptions(&found) > 0, "{found}");
    let isolated = &found["rounds"][0];
    assert!(isolated["faults"][0]["bounded"] == true && found["bound_ms"] == 45_000, "{found}");
    assert!(found["longest_outage_ms"].as_u64() > Some(1_000), "the lease had to expire: {found}");
    assert_eq!(isolated["faults"][1]["what"], "power cut");
    assert_eq!(found["disks_lose_writes"], true, "{found}");
}

#[test]
fn the_check_finds_what_asynchronous_replication_loses() {
    let found = run_rounds("--layout witness --faults 1 --replication asynchronous");
    assert!(found["lost"].as_u64() > Some(0) && found["disappeared"].as_u64() > Some(0), "{found}");
}

#[test]
fn the_check_finds_what_interrupted_waits_lose_without_the_commit_guard() {
    let found = run_rounds("--faults 1 --no-commit-guard");
    assert!(found["lost"].as_u64() > Some(0) && interruptions(&found) > 0, "{found}");
}

/// The benchmark fails unless the cluster recovers from every storm without an operator, and quorum commit loses nothing.
fn run_storms(options: &str) {
    let found = run(options);
    let mut faults =
        found["rounds"].as_array().unwrap().iter().flat_map(|it| it["faults"].as_array().unwrap());
    assert!(faults.any(|fault| fault["during"] == "promotion"), "no fault hit a promotion: {found}");
}

/// `PGFO_TEST_SEED` selects the layout and the storm, so that continuous integration plays another one in each run.
#[test]
fn the_cluster_recovers_from_one_storm() {
    let seed: usize = std::env::var("PGFO_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let layouts =
        ["wal-witness", "three --with replication.policy=strict", "witness --replication asynchronous"];
    let found = run(&format!("--layout {} --storms 1 --seed {seed}", layouts[seed % layouts.len()]));
    assert!(found["faults"].as_u64() > Some(0), "{found}");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn two_databases_recover_from_storms_with_the_defaults() {
    run_storms("--storms 7 --seed 1");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn two_databases_recover_from_storms_under_the_strict_policy() {
    run_storms("--layout wal-witness --storms 7 --seed 2 --with replication.policy=strict");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn two_databases_recover_from_storms_with_asynchronous_replication() {
    run_storms("--layout witness --storms 6 --seed 3 --replication asynchronous");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn three_databases_recover_from_storms_under_the_available_policy() {
    run_storms("--layout three --storms 7 --seed 4 --with replication.policy=available");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn three_databases_recover_from_storms_under_the_strict_policy() {
    run_storms("--layout three --storms 7 --seed 5 --with replication.policy=strict");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn three_databases_recover_from_storms_with_asynchronous_replication() {
    run_storms("--layout three --storms 6 --seed 6 --replication asynchronous");
}
