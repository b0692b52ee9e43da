//! A promotion that may lose commits first uses the WAL of stopped members and of the archive (E20).

use crate::histories::{archive, archiving, eventually, switch_wal};
use crate::support::{self, expect, finish, healthy, within};
use pgfo_lab::testbed::{Cluster, Node, StopMode};
use std::path::Path;

const ROWS: &str = "SELECT count(*) FROM late";

/// Keeps PostgreSQL on a standby from getting any WAL by itself.
fn detach(cluster: &Cluster, standby: &Node) {
    for sql in [
        "ALTER SYSTEM SET primary_conninfo = ''",
        "ALTER SYSTEM SET wal_retrieve_retry_interval = '1h'",
        "SELECT pg_reload_conf()",
    ] {
        standby.query(sql).unwrap();
    }
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'RecoveryRetrieveRetryInterval'";
    eventually(cluster, "the standby to wait for WAL", || standby.query_one(waits).unwrap() == "1");
}

fn write_late(primary: &Node) {
    primary
        .query("CREATE TABLE IF NOT EXISTS late (n int); INSERT INTO late SELECT generate_series(1, 50000)")
        .unwrap();
}

fn archive_all(cluster: &Cluster, primary: &Node, archive: &Path) {
    let last = switch_wal(primary);
    let archived =
        || primary.query_one("SELECT coalesce(last_archived_wal, '') FROM pg_stat_archiver").unwrap();
    eventually(cluster, "the segment to be archived", || archived() == last && archive.join(&last).exists());
}

#[test]
fn a_failover_keeps_the_commits_of_a_killed_primary() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let [old, new] = ["node1", "node2"].map(|name| cluster.node(name));
    detach(&cluster, new);
    write_late(old);
    old.kill_postmaster().unwrap();
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(new.query_one(ROWS).unwrap(), "50000");
    cluster.wait_streaming(new, 1, within(20)).unwrap();
    finish(&cluster);
}

#[test]
fn a_failover_keeps_the_commits_in_the_archive() {
    let archive = archive();
    let cluster =
        healthy(archiving(support::quick_cluster().data(2).witness(1).small_wal_segments(), archive.path()));
    let [old, new] = ["node1", "node2"].map(|name| cluster.node(name));
    detach(&cluster, new);
    write_late(old);
    archive_all(&cluster, old, archive.path());
    old.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(new.query_one(ROWS).unwrap(), "50000");
    finish(&cluster);
}

#[test]
fn a_takeover_keeps_the_commits_of_a_stopped_standby() {
    let cluster = healthy(support::quick_cluster().data(3).locations(&["a", "b", "b"]));
    let [old, new, stopped] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    expect(old, "location passive b --yes", 0);
    detach(&cluster, new);
    write_late(old);
    support::wait_received(&cluster, old, stopped);
    stopped.stop_postgres(StopMode::Fast).unwrap();
    old.kill_node().unwrap();
    eventually(&cluster, "an unknown lag", || {
        support::member_status(new, "node2").is_ok_and(|it| it["lag_bytes"].is_null())
    });
    let text = expect(new, "location takeover b --yes", 1);
    for part in ["first copies the WAL of node3", "node1 could not be asked", "asks no WAL archive"] {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(new.query_one(ROWS).unwrap(), "50000");
    finish(&cluster);
}

#[test]
fn a_takeover_follows_a_failover_of_which_only_the_archive_knows() {
    let archive = archive();
    let builder =
        support::quick_cluster().data(3).witness(1).locations(&["a", "a", "b", "a"]).small_wal_segments();
    let cluster = healthy(archiving(builder, archive.path()));
    let [first, second, new, witness] =
        ["node1", "node2", "node3", "witness1"].map(|name| cluster.node(name));
    expect(first, "location passive b --yes", 0);
    eventually(&cluster, "the new list", || {
        support::member_status(new, "node3").is_ok_and(|it| it["passive"] == true)
    });
    new.stop_daemon().unwrap();
    detach(&cluster, new);
    write_late(first);
    archive_all(&cluster, first, archive.path());
    support::wait_received(&cluster, first, second);
    first.kill_node().unwrap();
    write_late(cluster.wait_primary(Some("node1"), within(20)).unwrap());
    archive_all(&cluster, second, archive.path());
    [second, witness].iter().for_each(|node| node.kill_node().unwrap());
    new.start_daemon().unwrap();
    crate::wal_store::await_status(&cluster, new, "if their location is lost", true);
    println!("{}", expect(new, "location takeover b --yes", 0));
    assert_eq!(new.query_one(ROWS).unwrap(), "100000");
    finish(&cluster);
}

#[test]
fn a_takeover_ignores_a_timeline_that_pgfo_has_not_opened() {
    let archive = archive();
    let builder =
        support::quick_cluster().data(3).witness(1).locations(&["a", "a", "b", "a"]).small_wal_segments();
    let cluster = healthy(archiving(builder, archive.path()));
    let [first, trial, new, witness] = ["node1", "node2", "node3", "witness1"].map(|name| cluster.node(name));
    expect(first, "location passive b --yes", 0);
    detach(&cluster, new);
    write_late(first);
    archive_all(&cluster, first, archive.path());
    support::wait_received(&cluster, first, trial);
    trial.stop_daemon().unwrap();
    [witness, first].iter().for_each(|node| node.kill_node().unwrap());
    trial.query("SELECT pg_promote()").unwrap();
    trial.query("DELETE FROM late").unwrap();
    archive_all(&cluster, trial, archive.path());
    trial.kill_node().unwrap();
    crate::wal_store::await_status(&cluster, new, "if their location is lost", true);
    assert!(expect(new, "location takeover b --yes", 0).contains("may come from a restore"));
    assert_eq!(new.query_one(ROWS).unwrap(), "50000");
}

#[test]
fn a_takeover_promotes_the_standby_that_can_read_the_archive() {
    let archive = archive();
    let builder = support::quick_cluster().data(3).locations(&["a", "b", "b"]).small_wal_segments();
    let cluster = healthy(archiving(builder, archive.path()));
    let [old, blind, reader] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    expect(old, "location passive b --yes", 0);
    blind.query("ALTER SYSTEM SET archive_command = '/bin/true'").unwrap();
    [reader, blind].iter().for_each(|node| detach(&cluster, node));
    write_late(old);
    archive_all(&cluster, old, archive.path());
    old.kill_node().unwrap();
    crate::wal_store::await_status(&cluster, blind, "if their location is lost", true);
    assert!(expect(blind, "location takeover b --yes", 0).contains("node3 will archive its new timeline"));
    assert!(!reader.is_in_recovery().unwrap());
    assert_eq!(reader.query_one(ROWS).unwrap(), "50000");
}
