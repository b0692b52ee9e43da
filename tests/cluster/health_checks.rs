//! The health checks of real members, while their daemons, their PostgreSQL instances and their network fail.

use crate::support::{self, healthy, http, postmaster_pid, signal, within};
use pgfo_lab::testbed::{Cluster, Node};
use rustix::process::Signal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// One request, and whether its answer was 200. The server decided at some moment between `start` and `end`.
struct Sample {
    start: Instant,
    end: Instant,
    passes: bool,
    body: String,
}

/// Ends the polling also if the test panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Polls each of `checks` on a thread of its own while `faults` runs. Every request must get an answer.
fn polled(checks: &[(&Node, &str)], faults: impl FnOnce()) -> Vec<Vec<Sample>> {
    let is_over = AtomicBool::new(false);
    let poll = |node: &Node, path: &str| {
        let mut samples = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            let start = Instant::now();
            let http::Response { status, body, .. } = http::get(node, path).unwrap();
            samples.push(Sample { start, end: Instant::now(), passes: status == 200, body });
            std::thread::sleep(Duration::from_millis(10));
        }
        samples
    };
    std::thread::scope(|scope| {
        let stop = Stop(&is_over);
        let threads: Vec<_> = checks.iter().map(|(node, path)| scope.spawn(|| poll(node, path))).collect();
        faults();
        drop(stop);
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Waits until a member other than `old` answers `/primary` with 200.
fn successor<'a>(cluster: &'a Cluster, old: &Node) -> &'a Node {
    let found = cluster.wait_until("another member to pass /primary", within(30), || {
        let mut others = cluster.data_nodes().filter(|node| node.name() != old.name());
        others.find(|node| http::get(node, "/primary").unwrap().status == 200).ok_or_else(String::new)
    });
    found.unwrap()
}

#[test]
fn a_restart_of_the_daemon_keeps_a_standby_in_service() {
    // A stall of the test host must neither fail several probes in a row nor start an election, which ends the streaming.
    let timing = "[heartbeat]\ninterval = \"2s\"\ntimeout = \"2s\"\n[lease]\nduration = \"10s\"\n";
    let cluster = &healthy(support::cluster_with_daemons().data(2).witness(1).http().toml(timing));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let path = "/async?lag=100MB&replication_state=streaming";
    http::wait_status(cluster, standby, path, 200);
    // A member that gets no checks while another one does is a fault.
    http::wait_status(cluster, primary, "/health", 200);
    let samples = polled(&[(standby, path), (primary, "/health")], || {
        standby.stop_daemon().unwrap();
        assert_eq!(http::get(standby, "/patroni").unwrap().json()["state"], "running");
        standby.start_daemon().unwrap();
        cluster.wait_healthy(within(30)).unwrap();
    });
    let failed: Vec<_> = samples[0].iter().filter(|sample| !sample.passes).collect();
    if let Some((first, last)) = failed.first().zip(failed.last()) {
        let (from, to) = (first.start - samples[0][0].start, last.end - samples[0][0].start);
        panic!("the check failed from {from:?} to {to:?} after the daemon's stop: {}", first.body);
    }
}

fn a_frozen_standby_is_no_replica(cluster: &Cluster, standby: &Node) {
    http::wait_status(cluster, standby, "/replica", 200);
    let postmaster = postmaster_pid(standby);
    signal(postmaster, Signal::STOP);
    let children = std::fs::read_to_string(format!("/proc/{postmaster}/task/{postmaster}/children")).unwrap();
    let all: Vec<u32> =
        children.split_whitespace().map(|pid| pid.parse().unwrap()).chain([postmaster]).collect();
    all.iter().for_each(|pid| signal(*pid, Signal::STOP));
    assert_eq!(http::wait_status(cluster, standby, "/replica", 503).json()["state"], "unknown");
    for (path, status) in
        [("/health", 503), ("/liveness", 200), ("/patroni", 200), ("//cluster", 200), ("/metrics/", 200)]
    {
        assert_eq!(http::get(standby, path).unwrap().status, status, "{path}");
    }
    all.iter().for_each(|pid| signal(*pid, Signal::CONT));
    http::wait_status(cluster, standby, "/replica", 200);
}

/// L13: the second primary keeps accepting writes, because neither its daemon nor its guard can stop it.
fn two_primaries_are_replaced(cluster: &Cluster) {
    let first = cluster.node("node1");
    cluster.isolate(first.name()).unwrap();
    let second = successor(cluster, first);
    let restarted = cluster.wait_until("the first primary to run as a standby", within(30), || {
        let status = http::get(first, "/patroni").unwrap().json();
        (status["state"] == "running" && status["role"] == "replica").then_some(()).ok_or(status.to_string())
    });
    restarted.unwrap();
    for (path, status) in [("/health", 200), ("/replica", 503), ("/read-only", 503), ("/cluster", 503)] {
        assert_eq!(http::get(first, path).unwrap().status, status, "{path}");
    }
    cluster.reconnect(first.name()).unwrap();
    support::wait_member(cluster, (second, first.name()), "able to vote", within(30), |it| {
        it["able"] == true
    });

    second.freeze_daemon().unwrap();
    second.guard_pids().into_iter().for_each(|guard| signal(guard, Signal::STOP));
    cluster.isolate(second.name()).unwrap();
    let third = successor(cluster, second);
    assert!(!second.is_in_recovery().unwrap() && !third.is_in_recovery().unwrap());
    for path in ["/", "/leader", "/read-only", "/readiness"] {
        assert_eq!(http::get(second, path).unwrap().status, 503, "{path}");
    }
    http::wait_status(cluster, third, "/history", 200);
}

#[test]
fn no_two_members_pass_the_check_for_the_primary_at_once() {
    let cluster = &healthy(support::quick_cluster().data(3).networks().http());
    cluster.data_nodes().for_each(|node| drop(http::wait_status(cluster, node, "/health", 200)));
    a_frozen_standby_is_no_replica(cluster, cluster.node("node3"));
    cluster.wait_healthy(within(30)).unwrap();

    let checks: Vec<_> = cluster.data_nodes().map(|node| (node, "/primary")).collect();
    let samples = polled(&checks, || two_primaries_are_replaced(cluster));
    // A member certainly passed from the end of the first request of a series to the start of the last one.
    let mut tenures = Vec::new();
    for ((node, _), samples) in checks.iter().zip(&samples) {
        let series = samples.split(|sample| !sample.passes).filter(|series| !series.is_empty());
        tenures.extend(series.map(|series| (series[0].end, series[series.len() - 1].start, node.name())));
    }
    tenures.sort_unstable();
    assert!(tenures.len() >= 3, "{tenures:?}");
    assert!(tenures.windows(2).all(|pair| pair[0].1 < pair[1].0), "{tenures:?}");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_member_that_the_load_balancer_does_not_check_is_a_fault() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1).http());
    let (known, unknown) = (cluster.node("node1"), cluster.node("node2"));
    let await_fault = |checked: &[&Node], is_expected: bool| {
        let seen = cluster.wait_until("the checks to be compared", within(60), || {
            checked.iter().for_each(|node| drop(http::request(node, "OPTIONS", "/primary", &[]).unwrap()));
            let faults = known.status().map_err(|why| why.to_string())?.raw["faults"].to_string();
            let is_reported = faults.contains("node2: this member gets no health checks while node1 does");
            if is_reported == is_expected { Ok(()) } else { Err(faults) }
        });
        seen.unwrap();
    };
    [known, unknown].iter().for_each(|node| drop(http::wait_status(&cluster, node, "/health", 200)));
    await_fault(&[known], true);
    await_fault(&[known, unknown], false);
    support::finish(&cluster);
}
