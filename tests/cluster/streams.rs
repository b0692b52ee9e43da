//! The status names the cause when a member receives no WAL, and the remedy ends the fault.

use crate::logical_slots::{await_logged, await_status};
use crate::support::{self, finish, healthy, pgfo, within};
use pgfo_lab::testbed::StopMode;
use rustix::process::Signal;

#[test]
fn a_stalled_stream_is_a_fault_on_every_member() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let primary = cluster.node("node1");
    let sender = primary
        .query_one("SELECT pid FROM pg_stat_replication WHERE state = 'streaming'")
        .unwrap()
        .parse()
        .unwrap();
    support::signal(sender, Signal::STOP);
    primary.query("CREATE TABLE unsent (id int)").unwrap();
    for node in cluster.nodes() {
        assert_ne!(await_status(&cluster, node, "the stream to node2 is stalled", true), 0);
    }
    support::signal(sender, Signal::CONT);
    cluster.wait_healthy(within(60)).unwrap();
    finish(&cluster);
}

#[test]
fn a_standby_that_lacks_removed_wal_has_not_diverged() {
    let builder = support::quick_cluster().data(2).witness(1).setting("wal_keep_size = 0");
    let cluster = healthy(builder.toml("[failover]\nfollow_timeout = '5s'"));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    standby.stop_postgres(StopMode::Fast).unwrap();
    for table in ["a", "b", "c"] {
        primary.query(&format!("CREATE TABLE {table} (); SELECT pg_switch_wal()")).unwrap();
        primary.query("CHECKPOINT").unwrap();
    }
    standby.start_postgres().unwrap();
    await_logged(&cluster, standby, "which the primary has removed");
    for node in cluster.nodes() {
        await_status(&cluster, node, "node1 has already removed the WAL", true);
        let status = node.status().unwrap().raw.to_string();
        assert!(!status.contains("diverged") && !status.contains("timeline history"), "{status}");
    }
    let config = standby.config_file().display().to_string();
    let (code, text) = pgfo(standby, &["rejoin", "node2", "--rebuild", "--config", &config]);
    assert_eq!(code, 0, "{text}");
    cluster.wait_healthy(within(60)).unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}
