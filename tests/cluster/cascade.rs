//! Cascading replication: a standby streams from the member that `upstream` names, as long as that member follows the primary.

use crate::support::{self, await_primary_above, within};
use pgfo_lab::testbed::{Cluster, Node};

/// Waits until a standby streams from another member.
fn streams_from(cluster: &Cluster, standby: &Node, upstream: &Node) {
    let port = upstream.postgres_port().unwrap().to_string();
    let sql = "select coalesce((select sender_port::text from pg_stat_wal_receiver where status = 'streaming'), 'nobody')";
    let what = format!("{} to stream from {}", standby.name(), upstream.name());
    let seen = cluster.wait_until(&what, within(40), || match standby.query_one(sql) {
        Ok(seen) if seen == port => Ok(()),
        other => Err(format!("{other:?}, not port {port}")),
    });
    seen.unwrap();
}

#[test]
fn a_standby_streams_from_another_while_that_one_follows_the_primary() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let client = support::writing(&cluster);
    let [one, two, three] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let set = |upstream: &str| {
        let config = one.config_file().to_string_lossy().into_owned();
        support::pgfo(one, &["member", "set", "node3", upstream, "--config", &config])
    };
    let (code, text) = set("upstream=node3");
    assert!(code == 5 && text.contains("which is not another member with PostgreSQL"), "{code}: {text}");
    assert_eq!(set("upstream=node2").0, 0);
    streams_from(&cluster, three, two);

    assert_eq!(set("upstream=").0, 0);
    streams_from(&cluster, three, one);
    assert_eq!(set("upstream=node2").0, 0);
    streams_from(&cluster, three, two);

    two.kill_node().unwrap();
    streams_from(&cluster, three, one);
    two.start_postgres().unwrap();
    two.start_daemon().unwrap();
    streams_from(&cluster, three, two);

    // After the failover, the cascade is restored unless node3 itself was promoted.
    let before = one.status().unwrap().term;
    one.kill_node().unwrap();
    let status = await_primary_above(&cluster, before.0, false, within(60));
    client.wait_acks(20, within(20)).unwrap();
    if status.primary.as_deref() == Some("node2") {
        streams_from(&cluster, three, two);
    }
}
