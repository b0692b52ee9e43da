//! The status names every logical slot and subscription that a failover would harm, and each remedy ends the fault.

use crate::support::{self, finish, healthy, pgfo, within};
use pgfo_lab::testbed::{Cluster, LogMark, Node, SandboxOptions};
use std::time::Duration;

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

/// The subscription reads another database of the same cluster.
#[test]
fn a_subscription_waits_for_the_standby_or_is_a_fault() {
    let builder = support::quick_cluster().data(2).witness(1).toml("[replication]\nmode = 'quorum'");
    let cluster = healthy(builder.as_installed().setting(LOGICAL));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let await_true = |node: &Node, sql: &str| {
        let is_true = || match node.query_one(sql) {
            Ok(answer) if answer == "t" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        cluster.wait_until(sql, within(20), is_true).unwrap();
    };
    let in_shop =
        |sql: &str| primary.session_in("shop").unwrap().query(sql, Duration::from_secs(20)).unwrap();
    primary.query("CREATE DATABASE shop").unwrap();
    in_shop("CREATE TABLE orders AS SELECT 1 id; CREATE PUBLICATION feed FOR TABLE orders");
    in_shop("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')");
    let idle = "CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, slot_name = idle";
    in_shop(&format!(
        "CREATE SUBSCRIPTION \"it's; off\" {idle}); CREATE SUBSCRIPTION strong {idle}, synchronous_commit = remote_apply); \
         ALTER DATABASE shop SET default_transaction_read_only = on"
    ));
    let shop = "format('host=%s port=%s user=postgres dbname=shop', current_setting('unix_socket_directories'), current_setting('port'))";
    let shop = primary.query_one(&format!("SELECT {shop}")).unwrap();
    primary.query("CREATE TABLE orders (id int)").unwrap();
    primary
        .query(&format!(
            "CREATE SUBSCRIPTION feed CONNECTION '{shop}' PUBLICATION feed WITH (create_slot = false)"
        ))
        .unwrap();
    await_true(
        standby,
        "SELECT string_agg(subsynccommit, ' ' ORDER BY subname) = 'on on remote_apply' FROM pg_subscription",
    );
    await_true(primary, "SELECT srsubstate = 'r' FROM pg_subscription_rel");
    in_shop("BEGIN READ WRITE; INSERT INTO orders VALUES (2); COMMIT");
    await_true(standby, "SELECT count(*) = 2 FROM orders");

    let mut open = primary.session_in("shop").unwrap();
    primary.query("ALTER DATABASE shop ALLOW_CONNECTIONS false").unwrap();
    let mut alter =
        |sql: &str| open.query(&format!("BEGIN READ WRITE; {sql}; COMMIT"), Duration::from_secs(20)).unwrap();
    alter("ALTER SUBSCRIPTION strong SET (synchronous_commit = off); ALTER SUBSCRIPTION strong ENABLE");
    let advice = "ALTER SUBSCRIPTION strong SET (synchronous_commit = on)";
    assert_eq!(await_status(&cluster, standby, advice, true), 1);
    let checked: serde_json::Value =
        serde_json::from_str(&support::expect(standby, "check --json", 1)).unwrap();
    assert!(
        checked["failover"]["keeps_confirmed"] == true && checked["failover"]["lossless"] == false,
        "{checked:#}"
    );
    alter(advice);
    await_status(&cluster, standby, "the subscription strong", false);
    // This session may have begun before the commit guard was in force.
    drop(open);
    await_status(&cluster, standby, "commit guard", false);

    // The report of a failover does not vouch for commits that did not wait.
    primary.query("CREATE ROLE loader; ALTER ROLE loader SET synchronous_commit = off").unwrap();
    await_status(&cluster, standby, "node1, node2: synchronous_commit is lowered", true);
    primary.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
    let explained = support::expect(standby, "explain", 0);
    assert!(
        explained.contains("Loss: No confirmed commit (") && !explained.contains("every acknowledged"),
        "{explained}"
    );
    let json: serde_json::Value =
        serde_json::from_str(&support::expect(standby, "explain --json", 0)).unwrap();
    let (guarantee, loss) = (&json["incidents"][0]["quorum_commit"], &json["incidents"][0]["loss"]);
    assert!(
        guarantee["proven"] == true && guarantee["lossless"] == false && loss["bytes_max"].is_null(),
        "{json:#}"
    );
    assert_eq!(guarantee["escapes"], serde_json::json!(["lowered"]), "{json:#}");
}

#[test]
fn a_slot_that_a_failover_loses_is_named_before_and_afterwards() {
    let builder = support::quick_cluster().data(2).witness(1).toml("[replication]\nmode = 'quorum'");
    let cluster = healthy(builder.setting(LOGICAL));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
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
    let cluster = healthy(
        builder
            .setting(LOGICAL)
            .toml("[failover]\nsynchronize_slots = false\nexpendable_slots = ['spare_*']"),
    );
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
    let cluster = healthy(
        support::quick_cluster()
            .sandbox(sandbox)
            .data(2)
            .witness(1)
            .setting(LOGICAL)
            .toml("[failover]\nsynchronize_slots = false"),
    );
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
