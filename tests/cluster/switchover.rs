//! `pgfo switchover` keeps logical slots, and waits neither for the lease nor for a standby that hangs.

use crate::support::switchover::{ready, switch_over};
use crate::support::{self, within};
use pgfo_lab::testbed::SandboxOptions;
use pgfo_lab::testbed::takeover::{self, TakeoverFault};
use std::time::Duration;

/// A subscriber finds its slot on the new primary, with the changes that it has not read yet. The operator synchronizes the slot.
#[test]
fn a_logical_failover_slot_is_kept() {
    let postgres_bin = Some(support::postgres(17).dir().into());
    let sandbox = SandboxOptions { postgres_bin, ..SandboxOptions::default() };
    let builder = support::quick_cluster().sandbox(sandbox).data(2).witness(1);
    let builder = builder.toml("[failover]\nsynchronize_slots = false");
    let cluster =
        support::healthy(builder.setting("wal_level = logical").setting("hot_standby_feedback = on"));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    old.query("CREATE TABLE orders (id int)").unwrap();
    old.query("SELECT pg_create_physical_replication_slot('node2', true)").unwrap();
    ready(old, "node2");
    let conninfo = new.query_one("SHOW primary_conninfo").unwrap();
    new.query(&format!("ALTER SYSTEM SET primary_conninfo = $${conninfo} dbname=postgres$$")).unwrap();
    new.query("ALTER SYSTEM SET primary_slot_name = 'node2'").unwrap();
    new.query("SELECT pg_reload_conf()").unwrap();
    let failover_slot =
        "SELECT pg_create_logical_replication_slot('reader', 'test_decoding', failover => true)";
    old.query(failover_slot).unwrap();
    let refused = cluster.wait_until("the slot to be missed", within(20), || {
        let (code, text) = switch_over(old, &["--dry-run"]);
        if code == 5 && text.contains("no copy of the failover slots reader") { Ok(()) } else { Err(text) }
    });
    refused.unwrap();

    new.query("ALTER SYSTEM SET sync_replication_slots = on").unwrap();
    new.query("SELECT pg_reload_conf()").unwrap();
    // The synchronized slot becomes persistent only after the original has advanced past what the standby has vacuumed.
    let copied = cluster.wait_until("the slot to be copied", within(20), || {
        old.query("SELECT pg_log_standby_snapshot()").unwrap();
        old.query("SELECT count(*) FROM pg_logical_slot_get_changes('reader', NULL, NULL)").unwrap();
        let (code, text) = switch_over(old, &["--dry-run", "--verbose"]);
        if code == 0 && text.contains("node2 has the failover slots reader") { Ok(()) } else { Err(text) }
    });
    copied.unwrap();
    new.query("ALTER SYSTEM SET synchronized_standby_slots = 'node2'").unwrap();
    new.query("SELECT pg_reload_conf()").unwrap();
    let stalls = cluster.wait_until("the stalled decoding to be predicted", within(20), || {
        let text = ready(old, "node2") + &old.status().map_err(|why| why.to_string())?.raw.to_string();
        let said = ["synchronized_standby_slots on node2 names node2,", "names its own slot node2"];
        if said.iter().all(|words| text.contains(words)) { Ok(()) } else { Err(text) }
    });
    stalls.unwrap();
    new.query("ALTER SYSTEM RESET synchronized_standby_slots").unwrap();
    new.query("SELECT pg_reload_conf()").unwrap();
    old.query("INSERT INTO orders VALUES (7)").unwrap();
    let (code, text) = switch_over(old, &[]);
    assert_eq!(code, 0, "{text}");
    let unread = "SELECT string_agg(data, ' ') FROM pg_logical_slot_get_changes('reader', NULL, NULL)";
    assert!(new.query_one(unread).unwrap().contains("INSERT: id[integer]:7"));
    cluster.wait_streaming(new, 1, within(30)).unwrap();
    support::finish(cluster);
}

/// A switchover does not wait for the lease to expire. `pgfo bench switchover` measures the exact outage on an idle machine.
#[test]
fn writes_stop_for_less_than_a_lease() {
    let cluster = support::healthy(support::cluster_with_daemons().data(3));
    let old = cluster.node("node1");
    takeover::prepare(&cluster, old).unwrap();
    ready(old, "node2");
    let made =
        takeover::measure(&cluster, old, TakeoverFault::Switchover, 0, Duration::from_secs(30), || Ok(()))
            .unwrap();
    println!("{made:?}");
    assert_eq!(made.lost, 0);
    assert!(made.outage < Duration::from_secs(4), "{made:?}");
    support::finish(cluster);
}

/// G5: PostgreSQL does not shut down while a standby does not receive its last WAL. Clients cannot write in the meantime, so
/// the shutdown is forced.
#[test]
fn a_standby_that_hangs_does_not_hold_it_up() {
    let cluster = support::healthy(support::cluster_with_daemons().data(3));
    let (old, hangs) = (cluster.node("node1"), cluster.node("node3"));
    old.query("CREATE TABLE kept (id int)").unwrap();
    ready(old, "node2");
    hangs.freeze_node().unwrap();
    old.query("INSERT INTO kept SELECT generate_series(1, 100000)").unwrap();
    let (code, text) = switch_over(cluster.node("node2"), &["--to", "node2", "--drain", "0"]);
    hangs.thaw_node().unwrap();
    assert!(code == 0 && text.contains("the shutdown of node1 was forced, because"), "{code}: {text}");
    let new = cluster.node("node2");
    assert_eq!(new.query_one("SELECT count(*) FROM kept").unwrap(), "100000");
    cluster.wait_streaming(new, 2, within(60)).unwrap();
    support::finish(cluster);
}
