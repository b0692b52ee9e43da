//! Every data member keeps the replication slots of the others, so that a failover leaves no member without its WAL.

use crate::support::{self, wait_followed, wait_received, within};
use pgfo_lab::testbed::{Cluster, Node, StopMode};

/// Waits until a query returns true.
fn await_true(cluster: &Cluster, node: &Node, what: &str, sql: &str) {
    let holds = cluster.wait_until(&format!("{what} on {}", node.name()), within(45), || {
        match node.query_one(&format!("SELECT CASE WHEN ({sql}) THEN 'yes' ELSE 'no' END")) {
            Ok(answer) if answer == "yes" => Ok(()),
            other => Err(format!("{other:?}: {:?}", node.query("SELECT * FROM pg_replication_slots"))),
        }
    });
    holds.unwrap();
}

/// Writes three WAL segments, and lets both servers remove those that no slot retains.
fn recycle_wal(cluster: &Cluster, primary: &Node, standby: &Node) {
    for _ in 0..3 {
        primary.query("INSERT INTO kept VALUES (1); SELECT pg_switch_wal()").unwrap();
        primary.query("CHECKPOINT").unwrap();
    }
    let end = primary.query_one("SELECT pg_current_wal_flush_lsn()").unwrap();
    await_true(
        cluster,
        standby,
        "the WAL to be replayed",
        &format!("SELECT pg_last_wal_replay_lsn() >= '{end}'"),
    );
    standby.query("CHECKPOINT").unwrap();
}

#[test]
fn a_standby_that_was_down_during_a_failover_streams_again() {
    let builder = support::quick_cluster().data(3).witness(2).setting("wal_keep_size = 0");
    let cluster = support::healthy(
        builder.setting("max_slot_wal_keep_size = 1GB").setting("hot_standby_feedback = on"),
    );
    let [old, new, absent] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    old.query("CREATE TABLE kept (id int)").unwrap();
    for (standby, slot) in [(new, "pgfo_node2"), (absent, "chosen_name")] {
        old.query(&format!("SELECT pg_create_physical_replication_slot('{slot}', true)")).unwrap();
        standby.query(&format!("ALTER SYSTEM SET primary_slot_name = '{slot}'")).unwrap();
        standby.query("SELECT pg_reload_conf()").unwrap();
    }
    old.query("SELECT pg_create_physical_replication_slot('backup_tool')").unwrap();
    new.query("SELECT pg_create_physical_replication_slot('own_tool')").unwrap();
    recycle_wal(&cluster, old, new);
    wait_received(&cluster, old, absent);
    let end = old.query_one("SELECT pg_current_wal_flush_lsn()").unwrap();
    let advanced = format!(
        "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = 'chosen_name' AND restart_lsn >= '{end}'"
    );
    await_true(&cluster, new, "the slot of node3 to be advanced", &advanced);
    let names = "SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots";
    await_true(
        &cluster,
        new,
        "only the members' slots to be copied",
        &format!("({names}) = 'chosen_name own_tool pgfo_node1'"),
    );

    absent.stop_daemon().unwrap();
    absent.stop_postgres(StopMode::Fast).unwrap();
    recycle_wal(&cluster, old, new);
    old.stop_postgres(StopMode::Fast).unwrap();
    assert_eq!(cluster.wait_primary(Some("node1"), within(30)).unwrap().name(), "node2");
    new.query("INSERT INTO kept VALUES (2); SELECT pg_switch_wal()").unwrap();
    new.query("CHECKPOINT").unwrap();
    absent.start_postgres().unwrap();
    absent.start_daemon().unwrap();
    old.start_postgres().unwrap();
    wait_followed(&cluster, new, &["node1", "node3"], within(45));
    await_true(&cluster, absent, "all rows to arrive", "SELECT count(*) = 7 FROM kept");

    // No slot stays behind: node1 streams without its slot, and has the slots from its time as the primary.
    let end = new.query_one("SELECT pg_current_wal_flush_lsn()").unwrap();
    let follows = |slot: &str| {
        format!(
            "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = '{slot}' AND restart_lsn >= '{end}'"
        )
    };
    await_true(&cluster, new, "the slot of node1 to be advanced", &follows("pgfo_node1"));
    await_true(&cluster, old, "the slot of node3 to be advanced", &follows("chosen_name"));
    await_true(
        &cluster,
        old,
        "no slot to hold back vacuum",
        "SELECT count(xmin) = 0 FROM pg_replication_slots",
    );
    assert_eq!(old.query_one(names).unwrap(), "backup_tool chosen_name pgfo_node2");
    support::finish(cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_slot_of_the_last_standby_that_used_one_is_dropped() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    let configure = |statement| {
        standby.query(statement).unwrap();
        standby.query("SELECT pg_reload_conf()").unwrap();
    };
    primary.query("SELECT pg_create_physical_replication_slot('pgfo_node2', true)").unwrap();
    configure("ALTER SYSTEM SET primary_slot_name = 'pgfo_node2'");
    let is_known = || match std::fs::read_to_string(primary.dir().join("log/member-slots.json")) {
        Ok(saved) if saved.contains("pgfo_node2") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("the primary to know the slot", within(45), is_known).unwrap();
    configure("ALTER SYSTEM RESET primary_slot_name");
    await_true(&cluster, primary, "the slot to be dropped", "SELECT count(*) = 0 FROM pg_replication_slots");
    support::finish(cluster);
}
