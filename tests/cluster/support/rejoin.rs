//! Makes a primary diverge, runs `pgfo rejoin`, and reads its result.

use super::within;
use pgfo_lab::testbed::{Cluster, Node};
use serde_json::Value;
use std::time::Duration;

/// Makes node1 write WAL that no standby receives, and then kills it. Returns the new primary.
pub(crate) fn past_the_fork<'a>(cluster: &'a Cluster, lost: &str) -> &'a Node {
    let standbys: Vec<&Node> = cluster.data_nodes().filter(|node| node.name() != "node1").collect();
    leave_behind(cluster, &standbys, cluster.node("node1"), lost)
}

/// Does the same for any primary `old` and its standbys.
pub(crate) fn leave_behind<'a>(cluster: &'a Cluster, standbys: &[&Node], old: &Node, lost: &str) -> &'a Node {
    for standby in standbys {
        standby.query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
        standby.query("SELECT pg_reload_conf()").unwrap();
    }
    cluster.wait_streaming(old, 0, within(10)).unwrap();
    old.query(lost).unwrap();
    old.kill_postmaster().unwrap();
    cluster.wait_primary(Some(old.name()), within(20)).unwrap()
}

/// Runs `pgfo rejoin --json` on a member; returns its exit code and what it printed.
pub(crate) fn rejoin(node: &Node, more: &[&str]) -> (i32, Vec<Value>) {
    let config = node.config_file();
    let arguments = ["rejoin", "--json", "--config", &config.to_string_lossy()];
    let arguments: Vec<&str> = arguments.iter().chain(more).copied().collect();
    let output = node.pgfo(&arguments, Duration::from_secs(90)).unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    println!("{text}");
    let lines = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    (output.status.code().unwrap_or(-1), lines)
}

pub(crate) fn said<'l>(lines: &'l [Value], key: &str) -> &'l Value {
    lines.iter().rev().find_map(|line| line.get(key)).unwrap_or_else(|| panic!("no {key} in {lines:?}"))
}

/// Opens the data that a rejoin saved, using the commands from its result, and runs a query there.
pub(crate) fn ask_kept(cluster: &Cluster, result: &Value, sql: &str) -> String {
    let (open, kept) = (result["open_by"].as_str().unwrap(), result["kept"].as_str().unwrap());
    let bin = cluster.sandbox().postgres().dir().display().to_string();
    let script = format!("{open} -Atc '{sql}'; exec {bin}/pg_ctl stop -s -D {kept}/data");
    let mut shell = std::process::Command::new("/bin/sh");
    // The superuser of a temporary cluster is not named after the user who runs the tests.
    shell.env("PGUSER", "postgres");
    let asked = cluster.sandbox().user().apply(shell.arg("-c").arg(script)).output().unwrap();
    let text = String::from_utf8_lossy(&asked.stdout).into_owned();
    println!("{text}{}", String::from_utf8_lossy(&asked.stderr));
    text.lines().last().unwrap_or_default().to_owned()
}
