//! Quorum commit on three data members under load: the setting follows the standbys, and no failover loses an acknowledged row.

use crate::support;

use pgfo_lab::testbed::{Client, Cluster, Node, PostgresBin, Signal};
use pgfo_postgres::{BLOCKED, SyncMarker};
use std::process::{Command, Stdio};
use support::{await_primary_above, finish, healthy, least_privilege, pgfo, signal, within, writing};

const SETTINGS: &str =
    "SELECT current_setting('synchronous_standby_names') || '|' || current_setting('restart_after_crash')";
const SENDERS: &str =
    "SELECT string_agg(application_name, ' ' ORDER BY application_name) FROM pg_stat_replication";
const ASYNCHRONOUS: &str = "mode = \"asynchronous\"";
const QUORUM: &str = "mode = \"quorum\"";

fn await_value(cluster: &Cluster, node: &Node, query: &str, expected: &str) {
    let found = || match node.query_one(query) {
        Ok(value) if value == expected => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until(&format!("{expected:?} on {}", node.name()), within(10), found).unwrap();
}

/// Waits until the primary's setting names these standbys, and it has recorded the state that says so.
fn await_standbys(cluster: &Cluster, primary: &Node, standbys: &[&str]) {
    let value = if standbys.is_empty() { String::new() } else { format!("ANY 1 ({})", standbys.join(", ")) };
    await_value(cluster, primary, SETTINGS, &format!("{value}|off"));
    await_state(cluster, primary, standbys);
}

fn await_state(cluster: &Cluster, primary: &Node, standbys: &[&str]) {
    let name = primary.name();
    let expected = match standbys {
        [] => format!("only {name} is certain"),
        [one] => format!("is on {name} and on {one}"),
        _ => format!("is on {name} and on at least 1 of {}", standbys.join(" and ")),
    };
    await_recorded(cluster, primary, &expected);
}

/// Waits until the description of the last state that the primary recorded contains `expected`.
fn await_recorded(cluster: &Cluster, primary: &Node, expected: &str) {
    let recorded = || {
        let log = std::fs::read_to_string(primary.daemon_log()).unwrap();
        match log.lines().rfind(|line| line.contains("records synchronous state")) {
            Some(line) if line.contains(expected) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    cluster.wait_until(&format!("the state {expected:?}"), within(10), recorded).unwrap();
}

fn process(node: &Node, backend_type: &str) -> u32 {
    let query = format!("SELECT pid FROM pg_stat_activity WHERE backend_type = '{backend_type}'");
    node.query_one(&query).unwrap().parse().unwrap()
}

fn set(node: &Node, name: &str, value: &str) {
    node.query(&format!("ALTER SYSTEM SET {name} = '{}'", value.replace('\'', "''"))).unwrap();
    node.query("SELECT pg_reload_conf()").unwrap();
}

fn edit_files(cluster: &Cluster, edit: impl Fn(String) -> String) {
    for node in cluster.nodes() {
        let text = std::fs::read_to_string(node.config_file()).unwrap();
        std::fs::write(node.config_file(), edit(text)).unwrap();
        signal(node.daemon_pid().unwrap(), Signal::HUP);
    }
}

fn command(node: &Node, arguments: &[&str]) -> (i32, String) {
    pgfo(node, &[arguments, &["--config", node.config_file().to_str().unwrap()]].concat())
}

fn await_in_status(cluster: &Cluster, node: &Node, words: &[&str]) {
    let shown = || match command(node, &["status"]).1 {
        page if words.iter().all(|word| page.contains(word)) => Ok(()),
        page => Err(page),
    };
    cluster.wait_until(&format!("{words:?} in the status"), within(15), shown).unwrap();
}

#[test]
fn no_acknowledged_commit_is_lost() {
    let cluster = healthy(support::quick_cluster().data(3));
    let [node1, node2, node3] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    least_privilege(node1);
    let conninfo = node3.query_one("SHOW primary_conninfo").unwrap();
    set(node3, "primary_conninfo", &format!("{conninfo} application_name=legacy"));
    await_value(&cluster, node1, SENDERS, "legacy node2");
    node1.query("CREATE ROLE loader; ALTER ROLE loader SET synchronous_commit = remote_write").unwrap();
    let client = writing(&cluster);

    // While the checkpointer is stopped, commits do not wait whatever the setting says.
    let checkpointer = process(node1, "checkpointer");
    signal(checkpointer, Signal::STOP);
    edit_files(&cluster, |text| text.replace(ASYNCHRONOUS, QUORUM));
    await_value(&cluster, node1, SETTINGS, "ANY 1 (node2, node3)|off");
    await_value(&cluster, node2, SETTINGS, &format!("{BLOCKED}|on"));

    let (exit, said) = command(node1, &["config", "diff"]);
    assert!(exit == 0 && !said.contains("restart_after_crash") && !said.contains("synchronous_"), "{said}");
    await_in_status(&cluster, node1, &["lowered for 1 of the roles"]);
    await_state(&cluster, node1, &[]);
    signal(checkpointer, Signal::CONT);
    await_standbys(&cluster, node1, &["node2", "node3"]);

    set(node1, "synchronous_standby_names", "");
    await_standbys(&cluster, node1, &["node2", "node3"]);
    standbys_that_cannot_confirm_leave(&cluster, &client);

    // A process that outlives a standby's postmaster delays the next start, but does not prevent it.
    let orphan = process(node3, "checkpointer");
    signal(orphan, Signal::STOP);
    let mark = node3.log_mark();
    node3.kill_postmaster().unwrap();
    support::await_said(
        &cluster,
        node3,
        mark,
        &format!("process {orphan} of the last postmaster is still running"),
    );
    signal(orphan, Signal::KILL);
    await_value(&cluster, node1, SENDERS, "node2 node3");
    await_standbys(&cluster, node1, &["node2", "node3"]);

    let second = fail_over(&cluster, &client, || signal(process(node1, "background writer"), Signal::KILL));
    await_recorded(&cluster, second, &format!("is on {} and on", second.name()));
    let third = fail_over(&cluster, &client, || second.kill_postmaster().unwrap());

    edit_files(&cluster, |text| text.replace(QUORUM, ASYNCHRONOUS));
    for node in cluster
        .nodes()
        .iter()
        .filter(|node| ![node1.name(), second.name()].contains(&node.name()))
        .chain([third])
    {
        await_value(&cluster, node, SETTINGS, "|on");
        let is_gone =
            || if SyncMarker::exists(node.data_directory().unwrap()) { Err(String::new()) } else { Ok(()) };
        cluster.wait_until("the marker to be removed", within(5), is_gone).unwrap();
    }
    client.wait_acks(20, within(10)).unwrap();
    assert_eq!(client.lost(third).unwrap(), []);
    finish(&cluster);
}

/// One standby shares its name with another receiver, whose confirmations PostgreSQL would count. The other standby is lost.
fn standbys_that_cannot_confirm_leave(cluster: &Cluster, client: &Client) {
    let (primary, lost) = (cluster.node("node1"), cluster.node("node3"));
    let dir = tempfile::tempdir().unwrap();
    let conninfo = format!("{} application_name=NODE2", primary.conninfo().unwrap());
    let mut receiver = Command::new(PostgresBin::find(None).unwrap().program("pg_receivewal"));
    receiver.args(["--no-loop", "-d", &conninfo, "-D"]).arg(dir.path()).stderr(Stdio::null());
    let mut receiver = receiver.spawn().unwrap();
    await_standbys(cluster, primary, &["node3"]);
    lost.freeze_node().unwrap();
    await_standbys(cluster, primary, &[]);
    client.wait_acks(20, within(10)).unwrap();
    receiver.kill().unwrap();
    receiver.wait().unwrap();
    lost.thaw_node().unwrap();
    await_standbys(cluster, primary, &["node2", "node3"]);
}

/// Causes a fault on the primary, and returns the winner of the election, which has every acknowledged row.
fn fail_over<'a>(cluster: &'a Cluster, client: &Client, fault: impl FnOnce()) -> &'a Node {
    let term = cluster.nodes()[0].status().unwrap().term.0;
    client.wait_acks(20, within(10)).unwrap();
    fault();
    let status = await_primary_above(cluster, term, false, within(15));
    let primary = cluster.node(&status.primary.unwrap());
    client.wait_acks(20, within(10)).unwrap();
    assert_eq!(client.lost(primary).unwrap(), []);
    primary
}
