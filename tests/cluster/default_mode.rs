//! A cluster whose files name no replication mode: its change to quorum commit, and the second primaries that it silences.

use crate::support::{self, within};
use pgfo_lab::testbed::{Cluster, Node, Session, Signal, StopMode};
use pgfo_postgres::SyncMarker;
use std::time::Duration;

const ANSWER_WITHIN: Duration = Duration::from_secs(20);

fn await_fault(cluster: &Cluster, node: &Node, words: &[&str]) {
    let config = node.config_file().display().to_string();
    let is_shown = || match support::pgfo(node, &["status", "--json", "--config", &config]) {
        (1, text) if words.iter().all(|word| text.contains(word)) => Ok(()),
        (code, text) => Err(format!("{code}: {text}")),
    };
    cluster.wait_until(&format!("the fault {words:?}"), within(30), is_shown).unwrap();
}

fn alter_all(cluster: &Cluster, how: &str) {
    for node in cluster.data_nodes() {
        node.query(&format!("ALTER SYSTEM {how}")).unwrap();
        node.query("SELECT pg_reload_conf()").unwrap();
    }
}

#[test]
fn an_obstacle_changes_nothing_until_it_is_removed_or_the_operator_chooses() {
    let builder = support::quick_cluster().data(2).witness(1).default_mode();
    let cluster = builder.setting("synchronous_commit = local").build().unwrap();
    let [node1, node2, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_fault(&cluster, witness, &["synchronous_commit is local", "pgfo replication asynchronous"]);

    let own = "ANY 1 (node2, barman)";
    alter_all(&cluster, &format!("SET synchronous_standby_names = '{own}'"));
    let preview = support::expect(cluster.node("node1"), "replication quorum --dry-run", 0);
    assert!(preview.contains("node1: synchronous_commit is local"), "{preview}");
    alter_all(&cluster, "SET synchronous_commit = on");
    await_fault(&cluster, witness, &["which quorum commit would supersede", "pgfo replication quorum"]);
    for node in [node1, node2] {
        assert_eq!(node.query_one("SHOW synchronous_standby_names").unwrap(), own);
        assert!(!SyncMarker::exists(node.data_directory().unwrap()));
    }

    // The choice outlasts the obstacle and a restart.
    support::expect(node2, "replication asynchronous", 0);
    alter_all(&cluster, "RESET synchronous_standby_names");
    node1.stop_daemon().unwrap();
    node1.start_daemon().unwrap();
    let status = cluster.wait_healthy(within(30)).unwrap();
    assert_eq!(status.raw["replication"]["mode"], "asynchronous");

    support::expect(node2, "replication reset", 0);
    cluster.wait_quorum(1, within(30)).unwrap();
    support::finish(cluster);
}

/// Asserts that a commit in this session is not acknowledged. The session ends if its server is fenced, and waits otherwise.
fn assert_no_commit(session: &mut Session) {
    let outcome = session.query("INSERT INTO notes VALUES (1)", Duration::from_secs(2));
    assert!(outcome.is_err(), "a second primary has acknowledged a commit");
}

#[test]
fn neither_a_standby_that_is_promoted_by_hand_nor_a_resumed_host_acknowledges_a_commit() {
    let cluster = support::quick_cluster().data(3).witness(2).wal_store("").default_mode().build().unwrap();
    let [node1, node2, node3] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    cluster.wait_quorum(4, within(60)).unwrap();
    node1.query("CREATE TABLE notes (n int)").unwrap();
    let client = support::writing(&cluster);

    // No daemon fences this standby, so its commit must wait.
    node3.freeze_daemon().unwrap();
    let mut session = node3.session().unwrap();
    session.query("SELECT pg_promote()", ANSWER_WITHIN).unwrap();
    assert_no_commit(&mut session);
    let waiting =
        "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query ~ 'notes'";
    assert_eq!(node3.query_one(waiting).unwrap(), "t");
    node3.kill_node().unwrap();

    // Only PostgreSQL resumes, as in the instant before the guard runs again.
    let mut session = node1.session().unwrap();
    let own = [node1.guard_pids(), Vec::from_iter(node1.daemon_pid())].concat();
    node1.freeze_node().unwrap();
    assert_eq!(cluster.wait_primary(Some("node1"), within(60)).unwrap().name(), "node2");
    client.wait_acks(20, within(20)).unwrap();
    for pid in node1.processes().into_iter().filter(|pid| !own.contains(pid)) {
        support::signal(pid, Signal::CONT);
    }
    assert_no_commit(&mut session);
    assert_eq!(node1.query_one(waiting).unwrap(), "t");
    node1.thaw_node().unwrap();
    assert_eq!(client.lost(node2).unwrap(), []);
}

/// The files of such a primary demand no standby, so only its seal keeps it from acknowledging commits.
#[test]
fn a_primary_that_was_replaced_while_it_committed_alone_starts_read_only_without_pgfo() {
    let builder = support::quick_cluster().data(2).witness(1).toml("[node.tags]\nnosync = true");
    let cluster = builder.default_mode().build().unwrap();
    let [node1, node2] = ["node1", "node2"].map(|name| cluster.node(name));
    let is_alone = || match node1.status().map_err(|why| why.to_string())?.raw["replication"].take() {
        seen if seen["copies"] == 1 && seen["settled"] == true => Ok(()),
        seen => Err(seen.to_string()),
    };
    cluster.wait_until("commits with one copy", within(30), is_alone).unwrap();
    node1.stop_postgres(StopMode::Fast).unwrap();
    assert_eq!(cluster.wait_primary(Some("node1"), within(60)).unwrap().name(), node2.name());
    node1.kill_node().unwrap();
    node1.start_postgres().unwrap();
    assert_eq!(node1.query_one("SHOW synchronous_standby_names").unwrap(), "");
    assert!(node1.is_in_recovery().unwrap());
}
