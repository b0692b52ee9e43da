//! The status names every logical slot and subscription that a failover would harm, and each remedy ends the fault.

use crate::support::{self, finish, healthy, pgfo, within};
use pgfo_lab::testbed::{Cluster, LogMark, Node, SandboxOptions};

const LOGICAL: &str = "wal_level = logical\nhot_standby_feedback = on";

/// Waits until the output of `pgfo status` contains `words`, or no longer does, and returns the exit code.
pub(crate) fn await_status(cluster: &Cluster, node: &Node, words: &str, is_expected: bool) -> i32 {
    let config = node.config_file().display().to_string();
    let found = cluster.wait_until(words, within(90), || {
        let (code, text) = pgfo(node, &["status", "--json", "--config", &config]);
        if text.contains(words) == is_expected { Ok(code) } else { Err(text) }
    });
    found.unwrap()
}

pub(crate) fn await_logged(cluster: &Cluster, node: &Node, words: &str) {
    cluster
        .wait_log(node, LogMark::default(), words, within(120), |line| line.to_string().contains(words))
        .unwrap();
}

fn set(node: &Node, name: &str, value: &str) {
    node.query(&format!("ALTER SYSTEM SET {name} = $${value}$$")).unwrap();
    node.query("SELECT pg_reload_conf()").unwrap();
}

fn consume(node: &Node, slot: &str) {
    node.query("CREATE TABLE IF NOT EXISTS orders (id int); INSERT INTO orders VALUES (1)").unwrap();
    node.query(&format!("SELECT count(*) FROM pg_logical_slot_get_changes('{slot}', NULL, NULL)")).unwrap();
}

#[test]
fn a_slot_that_a_failover_loses_is_named_before_and_afterwards() {
    let builder = support::quick_cluster().data(2).witness(1).toml("[replication]\nmode = 'quorum'");
    let cluster = healthy(builder.setting(LOGICAL));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    old.query("CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false)")
        .unwrap();
    old.query("ALTER SUBSCRIPTION feed ENABLE").unwrap();
    await_status(&cluster, new, "the subscription feed", true);
    old.query("ALTER SUBSCRIPTION feed SET (synchronous_commit = on)").unwrap();
    await_status(&cluster, old, "the subscription feed", false);
    old.query("ALTER SUBSCRIPTION feed DISABLE").unwrap();

    old.query("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')").unwrap();
    let lost = "would lose the logical replication slot cdc";
    await_status(&cluster, old, lost, true);
    consume(old, "cdc");
    assert_eq!(await_status(&cluster, new, "logical-slot-at-risk", true), 1);

    support::signal(support::postmaster_pid(old), rustix::process::Signal::KILL);
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
    let config = new.config_file().display().to_string();
    let explained = cluster.wait_until("the report to name the slot", within(20), || {
        let (_, text) = pgfo(new, &["explain", "--json", "--config", &config]);
        if text.contains(lost) { Ok(()) } else { Err(text) }
    });
    explained.unwrap();
    await_status(&cluster, new, "slot cdc on this standby is inactive", true);
    old.query("SELECT pg_drop_replication_slot('cdc')").unwrap();
    await_status(&cluster, old, "slot cdc", false);
    finish(&cluster);
}

#[test]
fn a_failover_slot_needs_a_copy_and_synchronized_standby_slots_unless_it_is_expendable() {
    let sandbox = SandboxOptions {
        postgres_bin: Some(support::postgres(17).dir().into()),
        ..SandboxOptions::default()
    };
    let builder = support::quick_cluster().sandbox(sandbox).data(2).witness(1);
    let cluster = healthy(builder.setting(LOGICAL).toml("[failover]\nexpendable_slots = ['spare_*']"));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    primary.query("SELECT pg_create_physical_replication_slot('node2', true)").unwrap();
    for (slot, is_failover) in [("reader", true), ("spare_1", false), ("spare_2", true)] {
        let create = format!(
            "SELECT pg_create_logical_replication_slot('{slot}', 'test_decoding', failover => {is_failover})"
        );
        primary.query(&create).unwrap();
    }
    let conninfo = standby.query_one("SHOW primary_conninfo").unwrap();
    set(standby, "primary_conninfo", &format!("{conninfo} dbname=postgres"));
    set(standby, "primary_slot_name", "node2");
    set(primary, "work_mem", "5MB");
    await_status(&cluster, primary, "failover slot reader can receive commits that no standby has", true);
    assert_eq!(await_status(&cluster, primary, "no usable copy of the failover slot reader", true), 1);
    let status = primary.status().unwrap().raw;
    assert!(!status["faults"].to_string().contains("slot spare_"), "{status}");
    assert!(
        status["hints"].to_string().contains("would lose the logical replication slot spare_1"),
        "{status}"
    );

    await_status(&cluster, primary, "because it lacks primary_slot_name, sync_replication_slots", true);
    set(primary, "primary_slot_name", "pgfo_node1");
    set(primary, "synchronized_standby_slots", "node2");
    set(standby, "synchronized_standby_slots", "pgfo_node1");
    for node in [primary, standby] {
        set(node, "sync_replication_slots", "on");
    }
    // A copy becomes usable only after the original has advanced past what the standby has vacuumed.
    let copied = cluster.wait_until("the faults to end", within(90), || {
        primary.query("SELECT pg_log_standby_snapshot()").unwrap();
        consume(primary, "reader");
        let status = primary.status().map_err(|why| why.to_string())?.raw.to_string();
        if status.contains("logical-slot-at-risk") { Err(status) } else { Ok(()) }
    });
    copied.unwrap();
    standby.kill_node().unwrap();
    await_status(&cluster, primary, "lists slots that no standby uses: node2", true);
    finish(&cluster);
}

#[test]
fn a_lost_slot_and_a_changed_collation_are_faults_until_they_are_repaired() {
    let sandbox = SandboxOptions {
        postgres_bin: Some(support::postgres(17).dir().into()),
        ..SandboxOptions::default()
    };
    let cluster = healthy(support::quick_cluster().sandbox(sandbox).data(2).witness(1).setting(LOGICAL));
    let [old, new, witness] = [0, 1, 2].map(|at| &cluster.nodes()[at]);
    let create = "SELECT pg_create_logical_replication_slot('feed', 'test_decoding', failover => true)";
    old.query(create).unwrap();
    // The catalog is the one that a host with another ICU would have written.
    old.query("CREATE DATABASE shop TEMPLATE template0 ENCODING UTF8 LOCALE_PROVIDER icu ICU_LOCALE 'en' COLLATION_VERSION '1'").unwrap();
    old.query("CREATE COLLATION german (provider = icu, locale = 'de', version = '1'); CREATE TABLE names (name text COLLATE german UNIQUE)").unwrap();
    support::wait_received(&cluster, old, new);
    await_logged(&cluster, new, "no usable copy of 1 of the failover slots");

    old.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(60)).unwrap();
    let faults = ["slot feed was lost", "indexed with version 1: shop", "german REFRESH VERSION"];
    for words in faults {
        await_status(&cluster, witness, words, true);
    }
    new.query(create).unwrap();
    new.query("REINDEX DATABASE postgres").unwrap();
    new.query("ALTER COLLATION german REFRESH VERSION; ALTER DATABASE shop REFRESH COLLATION VERSION")
        .unwrap();
    for words in faults {
        await_status(&cluster, witness, words, false);
    }
    finish(&cluster);
}

#[test]
fn a_permanent_physical_slot_keeps_its_position_through_a_failover() {
    let cluster =
        healthy(support::quick_cluster().data(2).witness(1).toml("[failover]\npermanent_slots = ['backup']"));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    let position = |node: &Node| {
        node.query_one("SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'backup'")
            .map_err(|why| why.to_string())
            .and_then(|at| if at.is_empty() { Err("the slot does not exist".to_owned()) } else { Ok(at) })
    };
    cluster.wait_until("the slot", within(30), || position(old)).unwrap();
    old.query(
        "CREATE TABLE read (); SELECT pg_replication_slot_advance('backup', pg_current_wal_flush_lsn())",
    )
    .unwrap();
    old.query("CREATE TABLE unread ()").unwrap();
    let consumed = position(old).unwrap();
    cluster
        .wait_until("its copy", within(30), || {
            position(new).and_then(|at| if at == consumed { Ok(()) } else { Err(at) })
        })
        .unwrap();
    support::signal(support::postmaster_pid(old), rustix::process::Signal::KILL);
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(position(new), Ok(consumed));
}
