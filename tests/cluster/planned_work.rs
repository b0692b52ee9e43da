//! Planned work asks the running system: the switchover checks, new addresses of members, and the sender of a standby.

use crate::support::{self, within};
use pgfo_lab::testbed::{Cluster, Node};
use serde_json::Value;

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    let (code, text) = support::pgfo(node, &[arguments, &["--config", &config]].concat());
    (code, text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Repeats a command until it exits with `code` and prints `words`, and returns its output.
fn await_output(cluster: &Cluster, node: &Node, arguments: &[&str], code: i32, words: &str) -> String {
    let found = cluster.wait_until(words, within(20), || match run(node, arguments) {
        (exit, text) if exit == code && text.contains(words) => Ok(text),
        (exit, text) => Err(format!("{exit}: {text}")),
    });
    found.unwrap()
}

fn point(standby: &Node, host: &str, at: &Node) {
    let port = at.query_one("SHOW port").unwrap();
    standby
        .query(&format!("ALTER SYSTEM SET primary_conninfo = 'host={host} port={port} user=pgfo'"))
        .unwrap();
    standby.query("SELECT pg_reload_conf()").unwrap();
}

#[test]
fn no_command_empties_an_unlogged_table_without_consent() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("").as_installed();
    let cluster = support::healthy(builder.toml("[replication]\nmode = 'quorum'"));
    let [one, two] = ["node1", "node2"].map(|name| cluster.node(name));
    let (mut writer, limit) = (one.session().unwrap(), std::time::Duration::from_secs(20));
    let count = |node: &Node| node.query_one("SELECT count(*) FROM cache").unwrap();
    support::switchover::ready(one, "node2");
    one.query("CREATE UNLOGGED TABLE cache (id int)").unwrap();
    // The switchover would wait for this transaction to commit.
    writer.query("BEGIN; INSERT INTO cache VALUES (1)", limit).unwrap();
    await_output(&cluster, two, &["switchover", "--no-estimate"], 5, "--discard-unlogged accepts the loss");
    writer.query("COMMIT", limit).unwrap();
    await_output(&cluster, two, &["switchover"], 5, "public.cache");

    let started = || one.query_one("SELECT pg_postmaster_start_time()").unwrap();
    let (before, (code, text)) = (started(), run(two, &["restart", "--all"]));
    assert!(code == 0 && text.contains("node1 is restarted in place"), "{code}: {text}");
    assert!(started() != before && !one.is_in_recovery().unwrap());
    assert_eq!(count(one), "1");

    await_output(&cluster, two, &["switchover", "--discard-unlogged"], 0, "node2 is the primary");
    assert_eq!(count(two), "0");
    support::finish(cluster);
}

#[test]
fn a_switchover_asks_the_successor_and_warns_of_what_it_breaks() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let [one, two, three] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    // The former primary restarts with Debian's `cluster_name`.
    one.query("ALTER SYSTEM SET cluster_name = '15/main'").unwrap();
    let to_node2 = ["switchover", "--to", "node2", "--dry-run", "--verbose"];
    await_output(&cluster, one, &to_node2, 0, "there is no unlogged table");

    one.query("CREATE UNLOGGED TABLE staging (id serial); INSERT INTO staging DEFAULT VALUES").unwrap();
    let text = await_output(&cluster, three, &to_node2, 5, "--discard-unlogged accepts");
    assert!(text.contains("afterwards: public.staging in database postgres;"), "{text}");
    let (code, text) = run(three, &["restart", "--all", "--dry-run", "--discard-unlogged"]);
    assert!(code == 0 && text.contains("warning: switchover: unlogged tables"), "{code}: {text}");
    // The pages of deleted rows are no reason to refuse.
    one.query("DELETE FROM staging").unwrap();
    await_output(&cluster, one, &to_node2, 0, "there is no unlogged table with rows");

    // Neither standby has an `application_name`, and only one of them is behind in replay.
    for standby in [two, three] {
        point(standby, "127.0.0.1", one);
    }
    two.query("ALTER SYSTEM SET recovery_min_apply_delay = '1h'").unwrap();
    cluster.wait_streaming(one, 2, within(20)).unwrap();
    two.query("SELECT pg_reload_conf()").unwrap();
    one.query("CREATE TABLE later (id int)").unwrap();
    await_output(&cluster, one, &to_node2, 5, "delays replay by 3600.0 s");
    await_output(&cluster, one, &["switchover", "--dry-run"], 0, "(term 1) to node3");
    await_output(&cluster, one, &["switchover"], 0, "node3 is the primary of term 2");

    let streams =
        || match three.query_one("SELECT string_agg(application_name, ' ') FROM pg_stat_replication") {
            Ok(names) if names == "node1" => Ok(()),
            other => Err(format!("{other:?}")),
        };
    cluster.wait_until("node1 to stream under its name", within(20), streams).unwrap();
    await_output(&cluster, three, &["status"], 0, "delays replay by 1h");
    let restored = || match two.query_one("SHOW wal_retrieve_retry_interval") {
        Ok(interval) if interval != "100ms" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("node2 to have its own retry interval", within(10), restored).unwrap();
    support::finish(cluster);
}

#[test]
fn addresses_are_tried_and_a_wrong_sender_is_reported() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let [one, two, three] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let listed: Value = serde_json::from_str(&run(two, &["member", "list", "--json"]).1).unwrap();
    let entry = |at: usize, key: &str| listed["members"][at][key].as_str().unwrap().to_owned();
    let refused = |arguments: &[&str], words: &str| {
        let (code, text) = run(two, &[&["member"], arguments].concat());
        assert!(code == 5 && text.contains(words), "{code}: {text}");
    };
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mistyped = format!("conninfo={} port={}", entry(0, "conninfo"), closed.port());
    refused(&["set", "node1", &mistyped, "--allow-unreachable"], "before you move the primary");
    refused(&["set", "node3", &mistyped], "add --allow-unreachable");
    let of_node1 = format!("conninfo={}", entry(0, "conninfo"));
    refused(&["set", "node3", &of_node1, "--allow-unreachable"], "leads to the PostgreSQL of node1");
    let alias = entry(0, "address").replace("127.0.0.1", "localhost");
    refused(&["set", "node3", &format!("address={alias}")], "does not lead to the daemon of node3");
    let address = closed.to_string();
    refused(&["add", "w", "--address", &address, "--conninfo", &entry(0, "conninfo")], "PostgreSQL of node1");

    point(three, "localhost", three);
    await_output(&cluster, one, &["status"], 1, "node3: this member streams from itself");
    let shown = support::member_status(one, "node3").unwrap();
    assert!(shown["state"] == "not streaming" && shown["electable"] == false, "{shown}");
    await_output(
        &cluster,
        one,
        &["switchover", "--to", "node3"],
        5,
        "node3 does not stream from the primary",
    );
    // Another name of the primary is no fault.
    point(three, "localhost", one);
    let text = await_output(&cluster, one, &["status"], 0, "healthy");
    assert!(!text.contains("could not verify"), "{text}");

    // The daemon does not listen on its new port before the change.
    let (code, text) = run(two, &["member", "set", "node3", &format!("address={address}")]);
    assert_eq!(code, 0, "{text}");
    let add = ["member", "add", "w", "--witness", "--address", &entry(2, "address")];
    await_output(&cluster, two, &add, 0, "has not joined yet");
    cluster.wait_healthy(within(20)).unwrap();
}
