//! `pgfo follow` and `pgfo release`, with the ways in which a standby cluster of Patroni has failed (B4, B5).

use crate::histories::{eventually, status_has};
use crate::restore::{Backups, NOTES, await_notes, fail_over, note, pair, run};
use crate::support::{self, expect, finish, healthy, within};
use pgfo_lab::testbed::{Builder, Cluster, Node, StopMode};
use std::fs;

const SLOTS: &str = "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name ~ '^pgfo_follow_'";
const RECEIVERS: &str =
    "SELECT count(*)::text FROM pg_stat_replication WHERE application_name ~ '^pgfo_follow_'";

/// Returns a primary and its standby without daemons. Their names are those of the members.
pub(crate) fn source(builder: Builder) -> Cluster {
    let builder = builder.data(2).small_wal_segments().slots(u16::MAX);
    let source = builder.setting("max_connections = 123").setting("wal_keep_size = 64MB").build().unwrap();
    source.node("node1").query("CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'TOPSECRET'").unwrap();
    source
}

pub(crate) fn conninfo(servers: &[&Node]) -> String {
    let ports: Vec<_> = servers.iter().map(|node| node.postgres_port().unwrap().to_string()).collect();
    format!(
        "host={} port={} user=replicator password=TOPSECRET",
        vec!["127.0.0.1"; ports.len()].join(","),
        ports.join(",")
    )
}

fn await_count(cluster: &Cluster, node: &Node, sql: &str, expected: &str) {
    let counted = || {
        node.query_one(sql)
            .map_err(|why| why.to_string())
            .and_then(|it| if it == expected { Ok(()) } else { Err(it) })
    };
    cluster.wait_until(&format!("{sql} to give {expected}"), within(60), counted).unwrap();
}

fn await_status(cluster: &Cluster, node: &Node, words: &str) {
    let says =
        || if status_has(node, words) { Ok(()) } else { Err(crate::histories::on(node, &["status"]).1) };
    cluster.wait_until(words, within(60), says).unwrap();
}

#[test]
fn a_cluster_follows_through_a_failover_on_each_side_and_is_released_without_a_loss() {
    let cluster = healthy(pair().wal_store("").toml("[replication]\nmode = 'quorum'"));
    let source = source(support::cluster().own_system_id());
    let ([one, two], [old, new]) =
        (["node1", "node2"].map(|it| cluster.node(it)), ["node1", "node2"].map(|it| source.node(it)));
    old.query("CREATE TABLE notes AS SELECT 'a' AS note").unwrap();
    assert!(run(one, &["follow", &conninfo(&[two]), "--yes"], 5).contains("is a member of this cluster"));
    let printed = run(one, &["follow", &conninfo(&[new, old]), "--yes"], 0);
    assert!(printed.contains("node2 streams from node1") && !printed.contains("TOPSECRET"), "{printed}");
    assert!(printed.contains("max_connections was raised to the source's 123"), "{printed}");
    note(old, "b");
    await_notes(&cluster, "a b");
    await_count(&cluster, old, SLOTS, "1");
    let names = "SELECT count(*)::text FROM pg_stat_replication WHERE application_name = 'node1'";
    assert_eq!(old.query_one(names).unwrap(), "0");
    assert!(expect(one, "release --yes", 5).contains("still runs"));

    support::wait_received(&source, old, new);
    old.stop_postgres(StopMode::Fast).unwrap();
    // The WAL is complete, but the source's manager could promote the standby.
    assert!(expect(one, "release --yes", 5).contains("could promote it"));
    new.query("SELECT pg_promote()").unwrap();
    note(new, "c");
    await_notes(&cluster, "a b c");

    one.kill_node().unwrap();
    note(new, "d");
    await_count(&cluster, two, NOTES, "a b c d");
    one.start_services().unwrap();
    await_notes(&cluster, "a b c d");
    await_count(&cluster, new, SLOTS, "1");
    await_count(&cluster, new, RECEIVERS, "1");

    // A crash may have left commits that were not sent.
    new.stop_postgres(StopMode::Immediate).unwrap();
    await_status(&cluster, two, "no server of the source can be followed");
    assert!(expect(two, "release --yes", 5).contains("not with a clean shutdown"));
    assert!(cluster.writable_nodes().is_empty() && !status_has(two, "TOPSECRET"));
    new.start_postgres().unwrap();
    note(new, "e");
    await_notes(&cluster, "a b c d e");
    await_count(&cluster, new, RECEIVERS, "1");
    await_status(&cluster, two, "0 bytes behind");
    new.stop_postgres(StopMode::Fast).unwrap();
    assert!(expect(two, "release --wait 30s --yes", 0).contains("cannot fence the source"));

    note(two, "f");
    await_notes(&cluster, "a b c d e f");
    for node in [one, two] {
        let data = node.data_directory().unwrap();
        let files = ["postgresql.auto.conf", "pg_hba.conf"]
            .map(|name| fs::read_to_string(data.join(name)).unwrap())
            .concat();
        assert!(!files.contains("replicator") && !files.contains("pgfo_follow"), "{files}");
        assert!(!fs::read_to_string(node.dir().join("postgres.log")).unwrap().contains("TOPSECRET"));
        assert_eq!(node.query_one(SLOTS).unwrap(), "0");
    }
    assert_eq!(fail_over(&cluster, two).query_one(NOTES).unwrap(), "a b c d e f");
    finish(&cluster);
}

#[test]
fn a_standby_is_followed_and_what_stops_that_is_reported_with_a_remedy() {
    let cluster = healthy(pair());
    // The source has the same system identifier, as on the way back from a move.
    let source = source(support::cluster());
    let ([one, two], [primary, standby]) =
        (["node1", "node2"].map(|it| cluster.node(it)), ["node1", "node2"].map(|it| source.node(it)));
    one.query("CREATE TABLE notes AS SELECT 'former' AS note").unwrap();
    primary.query("CREATE TABLE notes AS SELECT 'a' AS note").unwrap();
    support::wait_received(&source, primary, standby);
    await_count(&source, standby, NOTES, "a");
    run(one, &["follow", &conninfo(&[standby]), "--yes"], 0);

    for node in [standby, primary] {
        node.query("ALTER SYSTEM SET max_connections = 150").unwrap();
        node.restart_postgres().unwrap();
    }
    note(primary, "b");
    await_status(&cluster, one, "lower here than the source's 150");
    expect(one, "follow", 0);
    await_notes(&cluster, "a b");

    // The source drops the slot, and removes the WAL.
    [one, two].iter().for_each(|node| node.kill_node().unwrap());
    await_count(&source, standby, RECEIVERS, "0");
    standby.query("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots").unwrap();
    standby.query("ALTER SYSTEM SET wal_keep_size = 0").unwrap();
    standby.query("SELECT pg_reload_conf()").unwrap();
    for _ in 0..3 {
        crate::histories::switch_wal(primary);
        support::checkpoint(primary, standby);
    }
    note(primary, "c");
    [one, two].iter().for_each(|node| node.start_services().unwrap());
    await_status(&cluster, one, "has removed WAL that this member needs");
    await_status(&cluster, one, "has lost the slot");
    expect(one, "follow --rebuild --yes", 0);
    await_notes(&cluster, "a b c");

    // The source's directory exists on this host too.
    let space = crate::histories::archive();
    let place = space.path().join("space");
    crate::histories::shell(&source, &format!("mkdir {}", place.display()));
    standby.stop_postgres(StopMode::Fast).unwrap();
    run(one, &["follow", &conninfo(&[primary]), "--rebuild", "--yes"], 0);
    primary.query(&format!("CREATE TABLESPACE space LOCATION '{}'", place.display())).unwrap();
    primary.query("ALTER TABLE notes SET TABLESPACE space").unwrap();
    await_status(&cluster, one, "cannot link a tablespace");
    assert_eq!(fs::read_dir(one.data_directory().unwrap().join("pg_tblspc")).unwrap().count(), 0);
    expect(one, "follow --rebuild --yes", 0);
    await_notes(&cluster, "a b c");
    let location = "SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'space'";
    let locations =
        std::collections::BTreeSet::from([one, two, primary].map(|node| node.query_one(location).unwrap()));
    assert_eq!(locations.len(), 3);

    expect(two, "follow --abort --yes", 0);
    await_notes(&cluster, "former");
    assert_eq!(primary.query_one(SLOTS).unwrap(), "0");
    cluster.wait_healthy(within(40)).unwrap();
    finish(&cluster);
}

#[test]
fn an_archive_is_followed_and_no_member_is_promoted_without_its_event_log() {
    let backups = Backups::new();
    let cluster = healthy(pair().toml("[config]\naccept_changes = true"));
    let source = source(backups.archiving(support::cluster().own_system_id()));
    let (one, primary) = (cluster.node("node1"), source.node("node1"));
    backups.take(&source, primary, "");
    backups.await_archived(&source, primary);
    run(
        one,
        &[
            "follow",
            "--command",
            &backups.command(),
            "--restore-command",
            &backups.restore_command(),
            "--yes",
        ],
        0,
    );

    for node in cluster.nodes() {
        node.kill_node().unwrap();
        fs::remove_dir_all(node.event_log()).unwrap();
    }
    cluster.nodes().iter().for_each(|node| node.start_services().unwrap());
    note(primary, "b");
    backups.await_archived(&source, primary);
    await_notes(&cluster, "a b");
    eventually(&cluster, "the members to meet", || {
        status_has(one, "holds the cluster") && !status_has(one, "unreachable for")
    });
    assert!(cluster.writable_nodes().is_empty());

    assert!(expect(one, "release --yes", 5).contains("an archive does not show"));
    expect(one, "release --accept-data-loss --yes", 0);
    note(one, "c");
    await_notes(&cluster, "a b c");
}
