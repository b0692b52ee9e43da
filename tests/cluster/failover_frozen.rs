//! A PostgreSQL instance that accepts connections but never responds counts as down, and so does a suspended host. The former
//! primary is fenced, and a standby is promoted.

use crate::support;

use pgfo_lab::testbed::{Cluster, Deadline, Signal};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use support::{await_end, finish, healthy, postmaster_pid, wait_followed, wait_member, within, writing};

/// The number of clients with a commit in progress when the host is suspended.
const WRITERS: usize = 8;
/// The statement timeout of those clients. It is long enough to simulate clients without a timeout.
const PATIENCE: Duration = Duration::from_secs(60);
/// The maximum time from the resume to the former primary's last write: the guard's reaction time on a loaded machine.
const GUARD_INSTANT: Duration = Duration::from_secs(1);

/// A hung postmaster is detected although existing sessions still work. Its node is fenced, and a standby is promoted.
#[test]
fn a_frozen_postmaster_is_fenced_and_replaced() {
    // An existing connection keeps working, so only a reconnect detects a hung postmaster.
    let renewal = "[heartbeat]\nreconnect_interval = \"3s\"\n";
    let cluster = healthy(support::cluster_with_daemons().data(3).toml(renewal));
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let postmaster = postmaster_pid(old);

    let fault = Instant::now();
    old.freeze_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    client.wait_acks(50, within(10)).unwrap();
    println!("replaced after {:?}, outage {:?}", fault.elapsed(), client.outage(fault));
    assert_eq!(client.split_brain(new).unwrap(), [], "fenced before another was promoted");
    await_end(&cluster, old, postmaster);
    wait_member(&cluster, (new, "node1"), "sealed", within(10), |m| m["sealed"] == true);
    let third = cluster.data_nodes().find(|n| ![new.name(), "node1"].contains(&n.name())).unwrap();
    wait_followed(&cluster, new, &[third.name()], within(20));
    finish(&cluster);
}

/// The time from the resume of the suspended host to a commit that it acknowledged.
type Late = Duration;

/// Writes only to the former primary, through `WRITERS` sessions, while `story` runs. Returns the commits that were
/// acknowledged after the instant that `story` returns.
fn patient_writers(cluster: &Cluster, story: impl FnOnce(&dyn Fn(Deadline)) -> Instant) -> Vec<Late> {
    let old = cluster.node("node1");
    old.query("CREATE TABLE patient (writer int, id int)").unwrap();
    let over = AtomicBool::new(false);
    let acked = std::sync::Mutex::new(Vec::<Instant>::new());
    // Open all sessions before the host is suspended: some sessions could otherwise write enough before the others connect.
    let sessions: Vec<_> = (0..WRITERS).map(|_| old.session().unwrap()).collect();
    std::thread::scope(|scope| {
        for (writer, mut session) in sessions.into_iter().enumerate() {
            let (over, acked) = (&over, &acked);
            scope.spawn(move || {
                for id in 0.. {
                    let sql = format!("INSERT INTO patient VALUES ({writer}, {id})");
                    if over.load(Ordering::Relaxed) || session.query(&sql, PATIENCE).is_err() {
                        return;
                    }
                    acked.lock().unwrap().push(Instant::now());
                }
            });
        }
        let under_way = |deadline: Deadline| {
            let what = "the patient writers to write";
            let wait = cluster.wait_until(what, deadline, || match acked.lock().unwrap().len() {
                many if many > 20 * WRITERS => Ok(()),
                few => Err(format!("{few} commits")),
            });
            wait.unwrap();
        };
        let thawed = story(&under_way);
        over.store(true, Ordering::Relaxed);
        let acked = acked.lock().unwrap();
        acked.iter().filter(|at| **at > thawed).map(|at| at.duration_since(thawed)).collect()
    })
}

/// A suspended host, such as a paused virtual machine, is fenced immediately after it resumes. Commits within that instant are
/// the one documented exception. Their number depends on when the scheduler runs the guard.
#[test]
fn a_thawed_node_is_fenced_at_once() {
    let cluster = healthy(support::cluster_with_daemons().data(3));
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let postmaster = postmaster_pid(old);
    let mut promoted = None;

    let late = patient_writers(&cluster, |under_way| {
        under_way(within(20));
        old.freeze_node().unwrap();
        let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
        client.wait_acks(50, within(15)).unwrap();
        promoted = Some(new);

        let frozen = old.processes();
        let thawed = Instant::now();
        support::signal_all(&frozen, Signal::CONT);
        await_end(&cluster, old, postmaster);
        println!("stopped {:?} after the thaw", thawed.elapsed());
        thawed
    });

    let new = promoted.unwrap();
    println!("acknowledged after the thaw: {late:?}; of the client: {:?}", client.split_brain(new).unwrap());
    assert!(late.iter().all(|after| *after < GUARD_INSTANT), "nothing after the guard's instant: {late:?}");
    assert!(client.split_brain(new).unwrap().len() <= 4);
    for node in ["node2", "node3"] {
        let printer = cluster.node(node);
        wait_member(&cluster, (printer, "node1"), "sealed", within(15), |m| m["sealed"] == true);
    }
    old.start_postgres().unwrap();
    assert!(old.is_in_recovery().unwrap());
    assert_eq!(cluster.writable_nodes().len(), 1);
    finish(&cluster);
}
