//! Situations that must not cause a failover: a primary that runs but cannot be queried, and the loss of a standby or a
//! witness.

use crate::support;

use pgfo_lab::testbed::{Auth, Client, ClientOptions, Cluster, Node, Session, Status};
use std::time::{Duration, Instant};
use support::{finish, healthy, member_status, postmaster_pid, wait_member, within, writing};

/// The duration of a login problem: three leases.
const LASTS: Duration = Duration::from_secs(15);
/// The time for which a member stays down: more than a lease, and more than its last heartbeat stays valid.
const MISSED: Duration = Duration::from_secs(5);
/// The interval between status queries.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A short reconnect interval, so that the daemon runs into the login problem.
const RENEWAL: &str = "[heartbeat]\nreconnect_interval = \"2s\"\n";

/// Asserts for the duration `lasts` that `node1` remains the primary in the same term, keeps its lease, and accepts the
/// client's writes.
fn stays_primary(cluster: &Cluster, client: &Client, before: &Status, lasts: Duration) {
    let primary = cluster.node("node1");
    let postmaster = postmaster_pid(primary);
    let begun = Instant::now();
    while begun.elapsed() < lasts {
        for node in cluster.nodes().iter().filter(|node| node.is_daemon_running()) {
            let status = node.status().unwrap();
            let seen = format!("{} after {:?}: {:#}", node.name(), begun.elapsed(), status.raw);
            assert_eq!(status.primary.as_deref(), Some("node1"), "{seen}");
            assert_eq!(status.term, before.term, "{seen}");
        }
        let own = member_status(primary, "node1").unwrap();
        assert!(own["lease_left_ms"].as_u64().is_some_and(|left| left > 0), "{own}");
        client.wait_acks(10, within(5)).unwrap();
        std::thread::sleep(POLL_INTERVAL);
    }
    assert!(client.outage(begun).client < Duration::from_secs(2), "nothing was stopped");
    assert_eq!(postmaster_pid(primary), postmaster);
}

/// Opens superuser sessions until PostgreSQL has no connection slot left, including the reserved ones.
fn fill_with_sessions(node: &Node) -> Vec<Session> {
    let mut sessions = Vec::new();
    loop {
        match node.session() {
            Ok(session) => sessions.push(session),
            Err(error) => {
                assert!(error.to_string().contains("too many clients"), "{error}");
                return sessions;
            }
        }
    }
}

/// A "too many clients" error is a sign of life. pgfo does not fail over a primary that is only busy, even if pgfo cannot log
/// in.
#[test]
fn too_many_clients_are_no_failover() {
    let cluster = support::cluster_with_daemons().data(3).toml(RENEWAL).setting("max_connections = 20");
    let cluster = healthy(cluster);
    let before = cluster.node("node1").status().unwrap();
    // A client that abandoned its session because of a slow disk could not open a new one.
    let patient = ClientOptions { statement_within: LASTS, ..ClientOptions::default() };
    let client = Client::start(&cluster, patient).unwrap();
    client.wait_acks(50, within(20)).unwrap();
    let mut sessions = fill_with_sessions(cluster.node("node1"));
    std::thread::scope(|scope| {
        // A reconnect frees a connection slot. Take it immediately, as applications would.
        let begun = Instant::now();
        let (sessions, cluster) = (&mut sessions, &cluster);
        scope.spawn(move || {
            while begun.elapsed() < LASTS {
                sessions.extend(cluster.node("node1").session());
            }
        });
        stays_primary(cluster, &client, &before, LASTS);
    });
    drop(sessions);
    cluster.wait_healthy(within(20)).unwrap();
    finish(&cluster);
}

/// A password that was changed without updating pgfo is not an outage, and does not cause one.
#[test]
fn a_wrong_password_is_no_failover() {
    let cluster = healthy(support::cluster_with_daemons().data(3).auth(Auth::Scram).toml(RENEWAL));
    let before = cluster.node("node1").status().unwrap();
    let client = writing(&cluster);
    let primary = cluster.node("node1");
    primary.query("ALTER ROLE pgfo PASSWORD 'changed-by-somebody'").unwrap();
    let conninfo = primary.conninfo().unwrap();
    assert!(Session::open("as the daemons do", &conninfo, Duration::from_secs(2)).is_err());
    stays_primary(&cluster, &client, &before, LASTS);

    let (_, password) = conninfo.split_once("password=").unwrap();
    primary.query(&format!("ALTER ROLE pgfo PASSWORD '{password}'")).unwrap();
    cluster.wait_healthy(within(20)).unwrap();
    finish(&cluster);
}

fn nothing_happens_when_a_member_dies(cluster: &Cluster, dies: &str) {
    let before = cluster.node("node1").status().unwrap();
    let client = writing(cluster);
    cluster.node(dies).kill_node().unwrap();
    stays_primary(cluster, &client, &before, MISSED);
    let status = cluster.node("node1").status().unwrap();
    assert_eq!(status.exit_code, 1, "degraded: {:#}", status.raw);
    assert!(status.raw["complaints"].to_string().contains(dies), "{:#}", status.raw);
    finish(cluster);
}

/// The loss of a standby does not affect the primary.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_dead_standby_is_no_failover() {
    nothing_happens_when_a_member_dies(&healthy(support::quick_cluster().data(3)), "node2");
}

/// The witness is a voter, but not a single point of failure.
#[test]
fn a_dead_witness_is_no_failover() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    nothing_happens_when_a_member_dies(&cluster, "witness1");
}

/// If only PostgreSQL dies on a standby, that member still votes, and `pgfo status` reports it as down.
#[test]
fn a_standby_whose_postgres_dies_is_reported() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let before = cluster.node("node1").status().unwrap();
    cluster.node("node2").kill_postmaster().unwrap();
    let primary = cluster.node("node1");
    wait_member(&cluster, (primary, "node2"), "down", within(10), |m| m["role"] == "down");
    assert_eq!(primary.status().unwrap().exit_code, 1);
    cluster.node("node2").start_postgres().unwrap();
    let after = cluster.wait_healthy(within(20)).unwrap();
    assert_eq!((after.primary, after.term), (before.primary, before.term));
    finish(&cluster);
}
