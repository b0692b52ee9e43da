//! If no standby may be promoted, none is, and the log gives the reason.

use crate::support;

use pgfo_lab::testbed::{Builder, Cluster, Deadline};
use support::log_messages::{Reason, wait_said};
use support::{LONG_ENOUGH, finish, healthy, within};

fn with_failover(builder: Builder, node: &str, failover: &str) -> Builder {
    builder.node_toml(node, &format!("[failover]\n{failover}"))
}

/// Asserts that no PostgreSQL instance of `cluster` leaves recovery, and that no daemon reports a primary.
fn assert_no_promotion(cluster: &Cluster) {
    let waited = cluster.wait_until::<()>("nobody to be promoted", Deadline::after(LONG_ENOUGH), || {
        assert_eq!(cluster.writable_nodes().len(), 0, "{}", cluster.evidence());
        Err("nobody was".to_owned())
    });
    assert!(waited.is_err());
    for node in cluster.nodes().iter().filter(|node| node.is_daemon_running()) {
        let status = node.status().unwrap();
        assert_eq!((status.primary, status.exit_code), (None, 2), "{:#}", status.raw);
        assert_eq!(status.term.0, 1);
    }
}

/// A standby with priority 0 is never promoted, even if it is the only one left. Its daemon logs the reason.
#[test]
fn priority_zero_is_never_promoted() {
    let builder = support::quick_cluster().data(2).witness(1);
    let cluster = healthy(with_failover(builder, "node2", "priority = 0"));
    let standby = cluster.node("node2");
    let mark = standby.log_mark();
    // Kill the whole node, because the daemon would restart a PostgreSQL instance that died alone.
    cluster.node("node1").kill_node().unwrap();
    wait_said(&cluster, standby, mark, Reason::PriorityZero, 15);
    assert_no_promotion(&cluster);
    finish(&cluster);
}

/// With `mode = "manual"`, pgfo monitors the cluster and logs what it would have done, but promotes a standby only on `pgfo
/// adopt`.
#[test]
fn manual_mode_never_promotes() {
    let mut builder = support::quick_cluster().data(3);
    for node in ["node1", "node2", "node3"] {
        builder = with_failover(builder, node, "mode = \"manual\"");
    }
    let cluster = healthy(builder);
    let marks = ["node2", "node3"].map(|node| (cluster.node(node), cluster.node(node).log_mark()));
    cluster.node("node1").kill_node().unwrap();
    for (node, mark) in marks {
        wait_said(&cluster, node, mark, Reason::Manual, 20);
    }
    assert_no_promotion(&cluster);
    // The status gives the remedy, and the remedy works.
    let chosen = cluster.node("node3");
    let said = chosen.status().unwrap().raw["complaints"].to_string();
    assert!(said.contains("node2: mode is manual") && said.contains("`pgfo adopt NAME`"), "{said}");
    let config = chosen.config_file().to_string_lossy().into_owned();
    let (code, text) = support::pgfo(chosen, &["adopt", "node3", "--config", &config]);
    assert_eq!(code, 0, "{text}");
    assert!(!chosen.is_in_recovery().unwrap());
    finish(&cluster);
}

/// One of two voters cannot distinguish a dead host from a network partition, so it never promotes. The status recommends a
/// witness.
#[test]
fn one_of_two_voters_never_promotes() {
    // This cluster is never healthy, because the status reports that two voters are too few.
    let cluster = support::quick_cluster().data(2).build().unwrap();
    let primary = cluster.wait_primary(None, within(40)).unwrap();
    assert_eq!(primary.name(), "node1");
    let standby = cluster.node("node2");
    let mark = standby.log_mark();
    assert!(standby.status().unwrap().raw["complaints"].to_string().contains("add a witness"));
    cluster.node("node1").kill_node().unwrap();
    wait_said(&cluster, standby, mark, Reason::TooFewHoldItDown, 20);
    assert_no_promotion(&cluster);
    let said = standby.status().unwrap().raw["complaints"].to_string();
    assert!(said.contains("node2 cannot reach a quorum and does not know the current primary"), "{said}");
    finish(&cluster);
}

/// Two voters can fail over if the primary's host keeps running, because its daemon confirms that PostgreSQL is down.
#[test]
fn two_voters_fail_over_when_the_host_lives() {
    let cluster = support::quick_cluster().data(2).build().unwrap();
    cluster.wait_primary(None, within(40)).unwrap();
    cluster.node("node1").kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(new.name(), "node2");
    finish(&cluster);
}
