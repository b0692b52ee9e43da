//! A former primary returns. Regardless of when and how it is started, the cluster has exactly one primary.

use crate::support;

use pgfo_lab::testbed::{Client, Cluster, Deadline, Node, StopMode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use support::log_messages::{Reason, has_said, wait_said};
use support::watch::never_two_primaries;
use support::{
    await_end, await_said, finish, healthy, leave_target, member_status, postmaster_pid, wait_followed,
    wait_member, within, writing,
};

/// The delays before the dead primary is restarted: before its failure is detected, during the fence, during the election, and
/// during the promotion.
const RETURNS_AFTER_MS: [u64; 4] = [0, 30, 80, 160];
/// The interval at which a service manager restarts a stopped service.
const SERVICE_INTERVAL: Duration = Duration::from_millis(50);

/// Starts PostgreSQL whenever it does not run, as a service manager does.
fn start_again_and_again(node: &Node, over: &AtomicBool) {
    while !over.load(Ordering::Relaxed) {
        if !node.is_postgres_running() {
            // A failed start is retried in the next round.
            let _again = node.start_postgres();
        }
        std::thread::sleep(SERVICE_INTERVAL);
    }
}

/// Waits until all members agree on one primary that accepts writes, and the other instances are in recovery.
fn settled<'a>(cluster: &'a Cluster, client: &Client) -> &'a Node {
    let primary = cluster.wait_primary(None, within(30)).unwrap();
    client.wait_acks(50, within(20)).unwrap();
    let status = primary.status().unwrap();
    assert_eq!(status.primary.as_deref(), Some(primary.name()), "{:#}", status.raw);
    assert_eq!(cluster.writable_nodes().len(), 1);
    primary
}

fn the_primary_returns_after(delay: Duration) {
    let cluster = healthy(support::quick_cluster().data(3));
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let primary = never_two_primaries(&cluster, || {
        old.kill_postmaster().unwrap();
        std::thread::sleep(delay);
        // A start that coincides with the fence fails, and is retried.
        cluster
            .wait_until("the old primary to start", within(30), || {
                old.start_postgres().map_err(|error| error.to_string())
            })
            .unwrap();
        settled(&cluster, &client)
    });
    println!("after {delay:?}: {} is primary", primary.name());
    if primary.name() != "node1" {
        assert!(old.is_in_recovery().unwrap(), "it was sealed");
        assert_eq!(client.split_brain(primary).unwrap(), []);
    }
    assert!(client.lost(primary).unwrap().len() < 20);
    finish(&cluster);
}

/// A primary that restarts during the election either remains the primary or is sealed and read-only. Two instances are never
/// writable at the same time.
#[test]
fn a_primary_may_return_while_the_vote_is_under_way() {
    for delay in RETURNS_AFTER_MS {
        the_primary_returns_after(Duration::from_millis(delay));
    }
}

/// A service manager that keeps restarting a fenced instance only gets a read-only instance, and the log reports the fence.
#[test]
fn a_service_manager_cannot_bring_a_fenced_primary_back() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let mark = old.log_mark();
    let over = AtomicBool::new(false);
    let primary = std::thread::scope(|scope| {
        old.kill_postmaster().unwrap();
        // Wait for the failover first, so that the service manager cannot win a race against the fence.
        let promoted = cluster.wait_primary(Some("node1"), within(20));
        scope.spawn(|| start_again_and_again(old, &over));
        let came_back = promoted.and_then(|new| {
            cluster.wait_until("the old primary to be read-only", within(20), || match old.is_in_recovery() {
                Ok(true) => Ok(new),
                other => Err(format!("{other:?}")),
            })
        });
        over.store(true, Ordering::Relaxed);
        came_back.unwrap()
    });
    wait_said(&cluster, old, mark, Reason::Fenced, 5);
    for node in [old, primary, cluster.node("witness1")] {
        wait_member(&cluster, (node, "node1"), "a sealed standby", within(10), |member| {
            member["role"] == "standby" && member["sealed"] == true
        });
    }
    // A manual restart is read-only too.
    old.restart_postgres().unwrap();
    assert!(old.is_in_recovery().unwrap());
    assert_eq!(client.split_brain(primary).unwrap(), []);
    assert_eq!(cluster.writable_nodes().len(), 1);

    // Either the former primary follows, or the log and the status report why it cannot.
    let reported = cluster.wait_until("it to follow, or to say why not", within(20), || {
        let status = old.status().map_err(|error| error.to_string())?;
        let member = member_status(old, "node1")?;
        let says_why = status.raw["complaints"].to_string().contains("it needs a rewind");
        match (member["state"] == "streaming", has_said(old, Reason::PastTheFork) && says_why) {
            (false, false) => Err(format!("{:#}", status.raw)),
            (follows, _) => Ok(follows),
        }
    });
    println!("it follows: {}; lost: {:?}", reported.unwrap(), client.lost(primary).unwrap());
    finish(&cluster);
}

/// The same situation, but the service manager is faster than the election.
#[test]
fn a_quick_service_manager_makes_no_second_primary() {
    let cluster = healthy(support::quick_cluster().data(3));
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let over = AtomicBool::new(false);
    never_two_primaries(&cluster, || {
        std::thread::scope(|scope| {
            scope.spawn(|| start_again_and_again(old, &over));
            old.kill_postmaster().unwrap();
            let primary =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| settled(&cluster, &client)));
            over.store(true, Ordering::Relaxed);
            primary.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        });
    });
    finish(&cluster);
}

/// A former primary with WAL past the fork point, which no standby received, stays read-only and unchanged. `pgfo status` on
/// that member gives the remedy.
#[test]
fn a_diverged_primary_says_what_it_needs() {
    let cluster = healthy(support::quick_cluster().data(3));
    let old = cluster.node("node1");
    old.query("CREATE TABLE only_here (id int)").unwrap();
    // No standby receives the last writes.
    support::without_salvage(old);
    for standby in ["node2", "node3"] {
        cluster.node(standby).query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
        cluster.node(standby).query("SELECT pg_reload_conf()").unwrap();
    }
    cluster.wait_streaming(old, 0, within(10)).unwrap();
    old.query("INSERT INTO only_here VALUES (1)").unwrap();

    old.kill_postmaster().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    old.start_postgres().unwrap();
    assert!(old.is_in_recovery().unwrap());
    let said = cluster.wait_until("its status to say what it needs", within(20), || {
        let status = old.status().map_err(|error| error.to_string())?;
        let complaints = status.raw["complaints"].to_string();
        if complaints.contains("past the timeline fork; it needs a rewind") {
            Ok(())
        } else {
            Err(complaints)
        }
    });
    said.unwrap();
    // The status reflects the last probe. The refusal is logged later, after a freeze has examined the instance.
    let refused = cluster.wait_until("it to be refused", within(20), || {
        if has_said(old, Reason::PastTheFork) { Ok(()) } else { Err("not yet".to_owned()) }
    });
    refused.unwrap();
    assert_eq!(primary.query_one("SELECT count(*) FROM only_here").unwrap(), "0");
    finish(&cluster);
}

/// A primary whose settings still contain the target of an earlier point-in-time recovery returns like any other. It remains a
/// standby and replays all WAL of the new primary.
#[test]
fn the_target_of_an_old_restore_does_not_end_a_former_primarys_recovery() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let old = cluster.node("node1");
    old.query("CREATE TABLE kept (id int)").unwrap();
    leave_target(old, "recovery_target_action = 'promote'");
    never_two_primaries(&cluster, || {
        old.stop_postgres(StopMode::Fast).unwrap();
        let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
        old.start_postgres().unwrap();
        wait_followed(&cluster, primary, &["node1"], within(30));
        primary.query("INSERT INTO kept VALUES (1)").unwrap();
        let replayed = cluster.wait_until("the new primary's commit to arrive", within(10), || {
            match old.query_one("SELECT count(*) FROM kept") {
                Ok(rows) if rows == "1" => Ok(()),
                other => Err(format!("{other:?} rows")),
            }
        });
        replayed.unwrap();
        assert!(old.is_in_recovery().unwrap());
    });
    finish(&cluster);
}

/// After a power failure, PostgreSQL's unit runs the guard first (`ExecStartPre=pgfo guard`), so a former primary starts
/// read-only. This needs neither the local daemon nor a response from the other members.
#[test]
fn after_a_power_cut_the_guard_seals_a_former_primary() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let old = cluster.node("node1");
    old.kill_node().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    never_two_primaries(&cluster, || {
        let config = old.config_file();
        let (code, said) = support::pgfo(old, &["guard", "--config", &config.to_string_lossy()]);
        assert_eq!(code, 0, "{said}");
        assert!(said.contains("sealed"), "{said}");
        old.start_postgres().unwrap();
        assert!(old.is_in_recovery().unwrap());
        old.start_daemon().unwrap();
        // A daemon that has not probed PostgreSQL yet may fence even a sealed instance. The unit then restarts it, again
        // read-only.
        let settled = cluster.wait_until("all to be healthy", within(30), || {
            if !old.is_postgres_running() {
                old.start_postgres().map_err(|error| error.to_string())?;
            }
            let codes = cluster.nodes().iter().map(|node| node.status().map(|status| status.exit_code));
            let codes: Vec<i32> = codes.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
            if codes.iter().all(|code| *code == 0) { Ok(()) } else { Err(format!("exit codes {codes:?}")) }
        });
        settled.unwrap();
    });
    assert_eq!(cluster.writable_nodes()[0].name(), primary.name());
    finish(&cluster);
}

/// The same situation, but the daemon starts first and PostgreSQL is started manually, bypassing its unit. The daemon has
/// already sealed the data directory.
#[test]
fn after_a_power_cut_the_daemon_seals_a_former_primary() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let old = cluster.node("node1");
    old.kill_node().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    never_two_primaries(&cluster, || {
        old.start_daemon().unwrap();
        wait_member(&cluster, (old, "node1"), "sealed", within(15), |m| m["sealed"] == true);
        old.start_postgres().unwrap();
        assert!(old.is_in_recovery().unwrap());
        cluster.wait_healthy(within(30)).unwrap();
    });
    assert_eq!(cluster.writable_nodes()[0].name(), primary.name());
    finish(&cluster);
}

/// After a power failure, PostgreSQL is started manually, bypassing its unit and before the daemon. No daemon is running to
/// prevent this split brain, but the daemon ends it as soon as it starts.
#[test]
fn a_former_primary_started_by_hand_is_fenced_by_its_daemon() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let old = cluster.node("node1");
    old.kill_node().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    old.start_postgres().unwrap();
    assert!(!old.is_in_recovery().unwrap(), "nobody was there to prevent it");
    let (mark, postmaster) = (old.log_mark(), postmaster_pid(old));
    old.start_daemon().unwrap();
    await_end(&cluster, old, postmaster);
    wait_said(&cluster, old, mark, Reason::Fenced, 5);
    old.start_postgres().unwrap();
    assert!(old.is_in_recovery().unwrap());
    assert_eq!(cluster.writable_nodes()[0].name(), primary.name());
    assert_eq!(cluster.writable_nodes().len(), 1);
    finish(&cluster);
}

/// If the operator deletes a member's data in order to rebuild it, the daemon stops the PostgreSQL instance that still runs
/// there and holds the port.
#[test]
fn a_standby_whose_data_is_deleted_makes_room_for_the_next() {
    let cluster = healthy(support::quick_cluster().data(3));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let (old, mark) = (postmaster_pid(standby), standby.log_mark());
    support::delete_data(&cluster, standby);
    // PostgreSQL itself checks its lock file only once a minute.
    let gone = || match std::fs::read_to_string(format!("/proc/{old}/comm")) {
        Ok(name) => Err(format!("process {old} lives: {name}")),
        Err(_) => Ok(()),
    };
    cluster.wait_until("its PostgreSQL to end", Deadline::secs(15), gone).unwrap();
    await_said(&cluster, standby, mark, "stopping PostgreSQL because its data directory was deleted");
    standby.base_backup_from(primary).unwrap();
    wait_followed(&cluster, primary, &["node2", "node3"], within(30));
    // Another member may have a readiness finding about this one, which it checks again after a minute.
    cluster.wait_healthy(within(80)).unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}
