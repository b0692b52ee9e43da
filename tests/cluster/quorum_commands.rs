//! The operator's commands under quorum commit, with two databases and a witness that keeps no WAL.

use crate::support::{self, within};
use pgfo_lab::testbed::{Cluster, Node};
use pgfo_postgres::SyncMarker;
use std::time::Duration;

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    support::pgfo(node, &[arguments, &["--config", &config]].concat())
}

/// Runs a command, checks its exit code and that it prints each of `words`, and returns its output.
fn expect(node: &Node, arguments: &[&str], exit: i32, words: &[&str]) -> String {
    let (code, text) = run(node, arguments);
    assert!(code == exit && words.iter().all(|word| text.contains(word)), "{arguments:?}: {code}: {text}");
    text
}

fn await_copies(cluster: &Cluster, nodes: &[&Node], copies: u8) {
    for node in nodes {
        let has_them = || match node.status().map_err(|e| e.to_string())?.raw["replication"].take() {
            seen if seen["copies"] == copies && seen["settled"] == true => Ok(()),
            seen => Err(seen.to_string()),
        };
        cluster
            .wait_until(&format!("{} to report {copies} copies", node.name()), within(20), has_them)
            .unwrap();
    }
}

#[test]
fn planned_work_stalls_no_commit_and_only_the_override_loses_one() {
    let builder = support::quick_cluster().data(2).witness(1);
    let cluster = support::healthy(builder.toml("[replication]\nmode = \"quorum\"\npolicy = \"strict\""));
    let [node1, node2, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_copies(&cluster, &[node1, node2, witness], 2);
    let client = support::writing(&cluster);

    // The strict policy needs its only standby.
    let way_out = "pgfo replication quorum --policy available";
    let before = support::postmaster_pid(node2);
    for (node, arguments) in [
        (witness, &["restart", "node2"][..]),
        (node1, &["restart", "--all"]),
        (node2, &["postgres", "stop"]),
        (node1, &["member", "remove", "node2"]),
        (node2, &["member", "set", "node2", "votes=false"]),
    ] {
        expect(node, arguments, 5, &["strict", way_out]);
    }
    assert_eq!(support::postmaster_pid(node2), before);
    expect(witness, &["switchover", "--dry-run"], 0, &["commits will wait until node1 is back"]);
    expect(node1, &way_out.split(' ').skip(1).collect::<Vec<_>>(), 0, &[]);
    let is_allowed = || match run(witness, &["restart", "node2", "--dry-run"]) {
        (0, _) => Ok(()),
        (code, text) => Err(format!("{code}: {text}")),
    };
    cluster.wait_until("the witness to know the new policy", within(10), is_allowed).unwrap();

    // A commit that waited for the restarting standby would be seen without any WAL sender. Unlike the length of a gap between
    // two commits, that does not depend on the speed of this machine.
    let stalls = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND NOT EXISTS (SELECT FROM pg_stat_replication)";
    std::thread::scope(|scope| {
        let restart = scope
            .spawn(|| expect(witness, &["restart", "node2"], 0, &["commits have only one copy, on node1"]));
        while !restart.is_finished() {
            assert_eq!(node1.query_one(stalls).unwrap(), "0", "a commit waits for the restart");
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    assert_ne!(support::postmaster_pid(node2), before);
    assert_eq!(node1.query_one("SHOW synchronous_standby_names").unwrap(), "ANY 1 (node2)");

    // The switchover waits for a successor whose daemon has just started.
    node2.kill_daemon().unwrap();
    node2.start_daemon().unwrap();
    support::wait_member(&cluster, (node1, "node2"), "unable to vote", within(10), |m| m["able"] == false);
    expect(
        node1,
        &["switchover", "--to", "node2"],
        0,
        &["one copy, on node2", "node2 is the primary of term 2"],
    );
    await_copies(&cluster, &[node1, node2, witness], 2);
    client.wait_acks(20, within(20)).unwrap();
    assert_eq!(client.lost(node2).unwrap(), []);
    let _acknowledged = client.stop();

    // The standby is lost first, and the primary after one more commit.
    node1.kill_node().unwrap();
    await_copies(&cluster, &[node2, witness], 1);
    node2.query("CREATE TABLE only_on_node2 ()").unwrap();
    node2.kill_node().unwrap();
    node1.start_postgres().unwrap();
    node1.start_daemon().unwrap();
    let is_needed = || match node1.status().map_err(|e| e.to_string())?.raw["replication"].take() {
        seen if seen["needed"] == serde_json::json!(["node2"]) => Ok(()),
        seen => Err(seen.to_string()),
    };
    cluster.wait_until("the failover to wait for node2", within(20), is_needed).unwrap();
    for node in [node1, witness] {
        expect(node, &["adopt", "node1"], 5, &["only node2", "pgfo adopt node1 --accept-data-loss"]);
    }
    let overrides = ["adopt", "node1", "--accept-data-loss"];
    expect(witness, &[&overrides[..], &["--dry-run", "--json"]].concat(), 0, &["\"may_lose_commits\":true"]);
    assert!(node1.is_in_recovery().unwrap());

    expect(witness, &overrides, 5, &["run the command on a data member"]);
    expect(node1, &overrides, 0, &["Acknowledged commits may be lost", "node1 is the primary"]);
    assert_eq!(node1.query_one("SELECT to_regclass('only_on_node2') IS NULL").unwrap(), "t");
    node1.query("CREATE TABLE after_the_override ()").unwrap();
    support::finish(cluster);
}

/// The data directories come from a backup of a cluster in quorum mode.
#[test]
fn the_settings_of_an_earlier_cluster_are_reported_and_removed() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let node1 = cluster.node("node1");
    let own = "ANY 1 (node1, node2)";
    for node in [node1, cluster.node("node2")] {
        let original = [("synchronous_standby_names".to_owned(), own.to_owned())].into();
        SyncMarker { original, ..SyncMarker::default() }.save(node.data_directory().unwrap()).unwrap();
        node.query("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (pgfo_awaits_promotion)'").unwrap();
        node.query("SELECT pg_reload_conf()").unwrap();
    }
    let is_critical = || match run(node1, &["check"]) {
        (2, text)
            if text.contains("every commit waits") && text.contains("an earlier cluster in quorum mode") =>
        {
            Ok(())
        }
        (code, text) => Err(format!("{code}: {text}")),
    };
    cluster.wait_until("the check to be critical", within(20), is_critical).unwrap();

    let (code, text) = run(node1, &["replication", "quorum"]);
    assert!(code <= 1, "{code}: {text}");
    node1.query("CREATE TABLE in_quorum_mode ()").unwrap();
    let restored = format!("node1: your synchronous_standby_names = '{own}' applies again");
    expect(node1, &["replication", "asynchronous"], 0, &[&restored]);
    assert_eq!(node1.query_one("SHOW synchronous_standby_names").unwrap(), own);
    cluster.wait_healthy(within(20)).unwrap();
    assert!(!SyncMarker::exists(node1.data_directory().unwrap()));
    support::finish(cluster);
}
