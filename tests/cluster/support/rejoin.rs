//! Makes a primary diverge, runs `pgfo rejoin`, and reads its result.

use super::within;
use pgfo_lab::testbed::contents::compare_contents;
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
    super::without_salvage(old);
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

/// A table whose rows are updated in place, so that each range of IDs has its own blocks.
pub(crate) const ACCOUNTS: &str = "CREATE TABLE accounts (id int PRIMARY KEY, owner text) WITH (fillfactor = 20, autovacuum_enabled = off); \
    INSERT INTO accounts SELECT generate_series(0, 4999), 'common'";
pub(crate) const ACCOUNTS_DIGEST: &str =
    "SELECT count(*) || md5(string_agg(ctid || owner, '' ORDER BY id)) FROM accounts";

/// Returns a statement that changes one of the five ranges of accounts.
pub(crate) fn assign(range: u32, owner: &str) -> String {
    format!("UPDATE accounts SET owner = '{owner}' WHERE id / 1000 = {range}")
}

/// Checks that a standby replays the primary's WAL, and then has the same rows in the same places.
pub(crate) fn assert_same_accounts(cluster: &Cluster, primary: &Node, standby: &Node) {
    primary.query("INSERT INTO accounts SELECT max(id) + 1, 'last' FROM accounts").unwrap();
    compare_contents(primary, &[standby], within(60))
        .unwrap_or_else(|why| panic!("{why}\n{}", cluster.evidence()));
    assert_eq!(standby.query_one("SELECT count(*) FROM pg_ls_waldir() WHERE name LIKE '7F%'").unwrap(), "0");
}

/// Runs `pgfo rejoin`, which must rewind the member to the primary's data. Returns the result.
pub(crate) fn assert_rewound(cluster: &Cluster, primary: &Node, node: &Node) -> Value {
    let (code, lines) = rejoin(node, &[]);
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"rewind".into()), "{lines:?}");
    assert_same_accounts(cluster, primary, node);
    said(&lines, "result").clone()
}

/// Runs `pgfo rejoin`, which must refuse a rewind for this reason, and advise a rebuild.
pub(crate) fn assert_needs_rebuild(node: &Node, reason: &str) {
    let (code, lines) = rejoin(node, &[]);
    let why = said(&lines, "result")["why"].to_string();
    assert!(code == 5 && why.contains(reason) && why.contains("--rebuild"), "{lines:?}");
}
