//! The choice of the standby to promote: replication lag decides, and priority breaks ties.

use crate::support;

use pgfo_lab::testbed::{Builder, StopMode};
use support::log_messages::{Reason, wait_said};
use support::{
    await_said, finish, healthy, member_status, receive_lsn, restart_with_target, wait_followed, wait_member,
    wait_received, within,
};

/// Three data members; `node3` is preferred to `node2`, against the order of their names.
fn node3_preferred() -> Builder {
    let builder = support::quick_cluster().data(3);
    let builder = builder.node_toml("node2", "[failover]\npriority = 50");
    builder.node_toml("node3", "[failover]\npriority = 100")
}

/// The standby with the most WAL is promoted regardless of priority, and the other standby catches up from it.
#[test]
fn the_most_advanced_standby_is_promoted_despite_its_priority() {
    let cluster = healthy(node3_preferred());
    let (primary, ahead, behind) = (cluster.node("node1"), cluster.node("node2"), cluster.node("node3"));
    primary.query("CREATE TABLE kept (id int)").unwrap();
    wait_received(&cluster, primary, behind);
    // The preferred standby stops receiving WAL.
    behind.query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    behind.query("SELECT pg_reload_conf()").unwrap();
    cluster.wait_streaming(primary, 1, within(10)).unwrap();
    primary.query("INSERT INTO kept SELECT generate_series(1, 1000)").unwrap();
    wait_received(&cluster, primary, ahead);
    assert!(receive_lsn(ahead) > receive_lsn(behind));

    primary.kill_node().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(new.name(), "node2");
    wait_followed(&cluster, new, &["node3"], within(20));
    cluster
        .wait_until("the other one to catch up", within(10), || {
            match behind.query_one("SELECT count(*) FROM kept").unwrap().as_str() {
                "1000" => Ok(()),
                other => Err(format!("{other} rows")),
            }
        })
        .unwrap();
    finish(&cluster);
}

/// Among standbys with the same WAL, the one with the higher priority is promoted.
#[test]
fn of_equals_the_higher_priority_is_promoted() {
    let cluster = healthy(node3_preferred());
    let primary = cluster.node("node1");
    for standby in ["node2", "node3"] {
        wait_received(&cluster, primary, cluster.node(standby));
    }
    primary.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(new.name(), "node3");
    wait_followed(&cluster, new, &["node2"], within(20));
    finish(&cluster);
}

/// A standby with priority 0 is not promoted even if it has the most WAL. Its additional WAL is not lost, because the promoted
/// standby streams that WAL first.
#[test]
fn what_a_priority_zero_standby_has_more_is_fetched_first() {
    let builder = support::quick_cluster().data(3).setting("log_statement = 'all'");
    let cluster = healthy(builder.node_toml("node3", "[failover]\npriority = 0"));
    let (primary, behind, ahead) = (cluster.node("node1"), cluster.node("node2"), cluster.node("node3"));
    primary.query("CREATE TABLE kept (id int)").unwrap();
    wait_received(&cluster, primary, behind);
    // The slot on the member from which node2 only catches up must not retain WAL indefinitely.
    behind.query("ALTER SYSTEM SET primary_slot_name = 'node2'").unwrap();
    behind.query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    behind.query("SELECT pg_reload_conf()").unwrap();
    cluster.wait_streaming(primary, 1, within(10)).unwrap();
    // Less WAL would come from the daemon, and need no slot.
    primary.query("SELECT pg_logical_emit_message(true, 'filler', repeat('x', 17 << 20))").unwrap();
    primary.query("INSERT INTO kept SELECT generate_series(1, 1000)").unwrap();
    wait_received(&cluster, primary, ahead);

    primary.kill_node().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    assert_eq!(new.name(), "node2");
    assert_eq!(new.query_one("SELECT count(*) FROM kept").unwrap(), "1000");
    wait_followed(&cluster, new, &["node3"], within(20));
    let said = std::fs::read_to_string(ahead.dir().join("postgres.log")).unwrap();
    assert!(said.contains("pg_create_physical_replication_slot"), "{said}");
    let dropped = cluster.wait_until("the slot to be dropped", within(10), || {
        // Afterwards, node3 keeps a slot of that name for the primary, and advances it.
        let said = std::fs::read_to_string(ahead.dir().join("postgres.log")).unwrap();
        if said.contains("pg_drop_replication_slot($1)") { Ok(()) } else { Err(said) }
    });
    dropped.unwrap();
    finish(&cluster);
}

/// A standby with a recovery target has not replayed the WAL after that target, and a promotion would lose that WAL. The
/// preferred standby runs for election but is not promoted. Its daemon names the setting, and another standby takes over.
#[test]
fn a_standby_that_stops_at_a_recovery_target_is_not_promoted() {
    let cluster = healthy(node3_preferred());
    let (primary, stuck) = (cluster.node("node1"), cluster.node("node3"));
    let mark = stuck.log_mark();
    restart_with_target(&cluster, primary, stuck);
    primary.query("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id").unwrap();
    for standby in ["node2", "node3"] {
        wait_received(&cluster, primary, cluster.node(standby));
    }
    await_said(&cluster, stuck, mark, "stops replaying at recovery_target_time");
    // Every daemon reports the problem before a failover.
    for node in cluster.data_nodes() {
        wait_member(&cluster, (node, "node3"), "one that can't be promoted", within(10), |member| {
            member["electable"] == false
                && member["unelectable_because"].to_string().contains("recovery_target_time")
        });
        let status = node.status().unwrap();
        let said = status.raw["complaints"].to_string();
        assert!(status.exit_code == 1 && said.contains("restart its PostgreSQL"), "{:#}", status.raw);
    }

    // Its promotion is vetoed, or it is passed over for its replay backlog once that is 3 s old.
    primary.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    assert_eq!(new.name(), "node2");
    assert_eq!(new.query_one("SELECT count(*) FROM kept").unwrap(), "1000");
    assert!(stuck.is_in_recovery().unwrap());
    finish(&cluster);
}

/// A standby whose `max_connections` is lower than its primary's is not promoted, because PostgreSQL would exit and fail to
/// restart. Another standby takes over, although it is not the preferred one.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_standby_with_too_low_settings_is_not_promoted() {
    let cluster = healthy(node3_preferred());
    let (primary, stuck) = (cluster.node("node1"), cluster.node("node3"));
    for raised in [cluster.node("node2"), primary] {
        // Stopping the primary's daemon pauses the cluster during the restart.
        assert!(raised.stop_daemon().unwrap().success());
        raised.query("ALTER SYSTEM SET max_connections = 90").unwrap();
        raised.restart_postgres().unwrap();
        raised.start_daemon().unwrap();
        if raised.name() != primary.name() {
            let back = "a standby that streams again";
            wait_member(&cluster, (primary, "node2"), back, within(30), |member| {
                member["state"] == "streaming"
            });
        }
    }
    let paused = cluster.wait_until("replay to be paused", within(10), || {
        match stuck.query_one("SELECT pg_get_wal_replay_pause_state()").unwrap().as_str() {
            "paused" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
    paused.unwrap();
    for standby in ["node2", "node3"] {
        wait_received(&cluster, primary, cluster.node(standby));
    }
    // Every daemon reports the problem before a failover, and reports no other fault.
    for node in cluster.data_nodes() {
        let reported = cluster.wait_until("the setting that is too low to be told", within(20), || {
            let status = node.status().map_err(|e| e.to_string())?;
            let said = status.raw["complaints"].to_string();
            let why = "node3 cannot be promoted: it has paused replay because max_connections = 60";
            let about_it = |complaint: &serde_json::Value| complaint.to_string().contains("max_connections");
            let alone = status.raw["complaints"].as_array().is_some_and(|all| all.iter().all(about_it));
            if alone && said.contains(why) && status.exit_code == 1 { Ok(()) } else { Err(said) }
        });
        reported.unwrap();
    }

    let mark = stuck.log_mark();
    primary.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    assert_eq!(new.name(), "node2");
    await_said(&cluster, stuck, mark, "max_connections = 60 is lower than its primary's value of 90");
    assert!(stuck.is_in_recovery().unwrap());
    finish(&cluster);
}

/// A PostgreSQL instance from another `initdb` is never promoted. Its daemon reports the reason, and it does not block the
/// promotion of another standby.
#[test]
fn a_standby_of_another_cluster_is_never_promoted() {
    let builder = support::quick_cluster().data(3);
    let cluster = healthy(builder.node_toml("node3", "[failover]\npriority = 1000"));
    let outsider = cluster.node("node3");
    outsider.stop_postgres(StopMode::Fast).unwrap();
    support::replace_with_other_system(&cluster, outsider);
    outsider.start_postgres().unwrap();
    assert!(outsider.is_in_recovery().unwrap());
    let primary = cluster.node("node1");
    let mark = outsider.log_mark();
    wait_member(&cluster, (primary, "node3"), "another cluster's", within(15), |member| {
        member["unelectable_because"].to_string().contains("belongs to another cluster")
    });

    primary.kill_node().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(new.name(), "node2");
    wait_said(&cluster, outsider, mark, Reason::OtherSystem, 10);
    assert!(outsider.is_in_recovery().unwrap());
    assert_eq!(member_status(new, "node3").unwrap()["electable"], false);
    finish(&cluster);
}
