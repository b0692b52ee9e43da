//! A primary that comes back: whenever it does, and whoever starts it, there is exactly one primary.

use crate::support;

use pgfo::lab::testbed::{Client, Cluster, Deadline, Node, StopMode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use support::log_messages::{Reason, has_said, wait_said};
use support::watch::never_two_primaries;
use support::{
    await_end, await_said, finish, healthy, leave_target, member_status, postmaster_pid, wait_followed,
    wait_member, within, writing,
};

/// When the dead primary is started again: before anybody knows, while its node is being fenced,
/// during the election, during the promotion.
const RETURNS_AFTER_MS: [u64; 4] = [0, 30, 80, 160];
/// How often a service manager starts what has ended.
const SERVICE_INTERVAL: Duration = Duration::from_millis(50);

/// Starts PostgreSQL whenever it does not run, as a service manager does.
fn start_again_and_again(node: &Node, over: &AtomicBool) {
    while !over.load(Ordering::Relaxed) {
        if !node.is_postgres_running() {
            // What fails now is tried again.
            let _again = node.start_postgres();
        }
        std::thread::sleep(SERVICE_INTERVAL);
    }
}

/// Waits until all agree on one primary that takes writes, and the others are in recovery.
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
        // A start may meet the fence, and then fails: the next one counts.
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

/// A DBA may rely on this: a primary that is started again while the others vote is either the
/// primary still, or sealed and read-only; never are two writable.
#[test]
fn a_primary_may_return_while_the_vote_is_under_way() {
    for delay in RETURNS_AFTER_MS {
        the_primary_returns_after(Duration::from_millis(delay));
    }
}

/// A DBA may rely on this: a service manager that starts a fenced PostgreSQL again and again only
/// gets a read-only one, and the log says what happened to it.
#[test]
fn a_service_manager_cannot_bring_a_fenced_primary_back() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let mark = old.log_mark();
    let over = AtomicBool::new(false);
    let primary = std::thread::scope(|scope| {
        old.kill_postmaster().unwrap();
        // Out of the way at once, so that the service manager wins no race against the fence.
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
    // By hand, too.
    old.restart_postgres().unwrap();
    assert!(old.is_in_recovery().unwrap());
    assert_eq!(client.split_brain(primary).unwrap(), []);
    assert_eq!(cluster.writable_nodes().len(), 1);

    // Either it follows, or the log and the status say why it can't.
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

/// The same when the service manager is quicker than the others' vote.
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

/// A DBA may rely on this: a primary whose data went past the fork (it had accepted what nobody else
/// received) is left alone, read-only, and `pgfo status` beside it says what it needs.
#[test]
fn a_diverged_primary_says_what_it_needs() {
    let cluster = healthy(support::quick_cluster().data(3));
    let old = cluster.node("node1");
    old.query("CREATE TABLE only_here (id int)").unwrap();
    // Nobody receives the last writes.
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
    // It is refused once a freeze has looked at it: the status tells what the last probe saw.
    let refused = cluster.wait_until("it to be refused", within(20), || {
        if has_said(old, Reason::PastTheFork) { Ok(()) } else { Err("not yet".to_owned()) }
    });
    refused.unwrap();
    assert_eq!(primary.query_one("SELECT count(*) FROM only_here").unwrap(), "0");
    finish(&cluster);
}

/// A DBA may rely on this: a primary that was once restored to a point in time, and whose settings still say to which, comes
/// back as any other: as a standby that stays one, and gets all that the new primary writes.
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

/// A DBA may rely on this: after a power cut, the guard that PostgreSQL's unit runs first
/// (`ExecStartPre=pgfo guard`) lets a former primary start read-only only, even if no daemon runs
/// beside it, and the other members' answer is not needed.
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
        // A daemon that has not looked at PostgreSQL yet may fence even a sealed one: then the unit
        // starts it again, read-only as before.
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

/// The same with the daemon first, and PostgreSQL started by hand, past its unit: the daemon has
/// sealed it before.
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

/// What no daemon can prevent, since none runs: PostgreSQL started by hand after a power cut, past
/// its unit and before the daemon, is a second primary. The daemon ends that as soon as it runs.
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

/// A DBA may rely on this: whoever deletes the data of a member, to rebuild it, need not look for the PostgreSQL that still ran
/// there, and holds the port.
#[test]
fn a_standby_whose_data_is_deleted_makes_room_for_the_next() {
    let cluster = healthy(support::quick_cluster().data(3));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let (old, mark) = (postmaster_pid(standby), standby.log_mark());
    support::delete_data(&cluster, standby);
    // PostgreSQL itself looks once a minute.
    let gone = || match std::fs::read_to_string(format!("/proc/{old}/comm")) {
        Ok(name) => Err(format!("process {old} lives: {name}")),
        Err(_) => Ok(()),
    };
    cluster.wait_until("its PostgreSQL to end", Deadline::secs(15), gone).unwrap();
    await_said(&cluster, standby, mark, "stopping PostgreSQL because its data directory was deleted");
    standby.base_backup_from(primary).unwrap();
    wait_followed(&cluster, primary, &["node2", "node3"], within(30));
    // What another member found there meanwhile it looks at again after a minute.
    cluster.wait_healthy(within(80)).unwrap();
    finish(&cluster);
}
