//! Partitions of real networks. The clients run next to the nodes and can always reach an isolated primary, so only that
//! primary's own daemon can stop their writes.

use crate::support;
use crate::wal_store::await_status;

use pgfo_lab::testbed::{Cluster, Deadline, Node};
use std::time::{Duration, Instant};
use support::log_messages::{Reason, wait_said};
use support::watch::never_two_primaries;
use support::{
    LONG_ENOUGH, await_primary_above, finish, healthy, member_status, postmaster_pid, wait_followed,
    wait_member, within, writing,
};

fn networked(data: u8, witness: u8) -> Cluster {
    healthy(support::quick_cluster().data(data).witness(witness).networks())
}

/// Waits until all `judges` report the same primary, which is not `old`, and that primary accepts writes.
fn replaced<'a>(cluster: &'a Cluster, judges: &[&str], old: &str, deadline: Deadline) -> &'a Node {
    let what = format!("{} to be replaced", old);
    let found = cluster.wait_until(&what, deadline, || {
        let mut named = Vec::new();
        for judge in judges {
            let status = cluster.node(judge).status().map_err(|error| error.to_string())?;
            named.push(status.primary.ok_or_else(|| format!("{judge} knows no primary"))?);
        }
        named.dedup();
        let [one] = named.as_slice() else { return Err(format!("they name {named:?}")) };
        let node = cluster.node(one);
        match node.is_in_recovery() {
            Ok(false) if one != old => Ok(node),
            seen => Err(format!("{one}: in recovery: {seen:?}")),
        }
    });
    found.unwrap()
}

/// Waits until a fenced former primary has restarted automatically as a standby.
fn read_only_again(cluster: &Cluster, old: &Node) {
    let back = cluster.wait_until("the lonely primary to be back, read-only", within(30), || {
        match old.is_in_recovery() {
            Ok(true) => Ok(()),
            other => Err(format!("in recovery: {other:?}")),
        }
    });
    back.unwrap();
}

/// An isolated primary stops accepting writes before a standby is promoted, even from clients that can still reach it. After
/// the network recovers, it is a standby.
fn an_isolated_primary_is_fenced(cluster: &Cluster, others: [&str; 2]) {
    let old = cluster.node("node1");
    let client = writing(cluster);
    let mark = old.log_mark();
    never_two_primaries(cluster, || {
        let fault = Instant::now();
        cluster.isolate("node1").unwrap();
        let new = replaced(cluster, &others, "node1", within(30));
        client.wait_acks(50, within(15)).unwrap();
        println!("outage {:?}", client.outage(fault));
        assert_eq!(client.split_brain(new).unwrap(), [], "fenced before another was promoted");
        wait_said(cluster, old, mark, Reason::LeaseExpired, 5);
        // Its daemon restarts it read-only, although the node is still isolated.
        read_only_again(cluster, old);

        cluster.reconnect("node1").unwrap();
        wait_member(cluster, (new, "node1"), "sealed", within(20), |m| m["sealed"] == true);
        old.start_postgres().unwrap();
        assert!(old.is_in_recovery().unwrap());
        for node in cluster.nodes() {
            let agreed = cluster.wait_until("all to agree", within(20), || match node.status() {
                Ok(status) if status.primary.as_deref() == Some(new.name()) => Ok(()),
                other => Err(format!("{other:?}")),
            });
            agreed.unwrap();
        }
        assert_eq!(cluster.writable_nodes().len(), 1);
    });
    finish(cluster);
}

#[test]
fn an_isolated_primary_of_three_is_fenced_and_replaced() {
    an_isolated_primary_is_fenced(&networked(3, 0), ["node2", "node3"]);
}

#[test]
fn an_isolated_primary_of_two_with_a_witness_is_fenced_and_replaced() {
    an_isolated_primary_is_fenced(&networked(2, 1), ["node2", "witness1"]);
}

/// L14. The primary is resumed if no member could be elected, and killed as soon as it learns of a successor.
#[test]
fn a_suspended_primary_keeps_its_sessions_unless_it_was_replaced() {
    let builder = support::cluster_with_daemons().toml("[fencing]\nsuspend_max = \"10m\"");
    let cluster = healthy(builder.data(2).witness(1).networks());
    let old = cluster.node("node1");
    let said = |command| support::pgfo(old, &[command, "--config", old.config_file().to_str().unwrap()]).1;
    let mut session = old.session().unwrap();
    session.query("CREATE UNLOGGED TABLE cache AS SELECT 1", LONG_ENOUGH).unwrap();
    never_two_primaries(&cluster, || {
        cluster.cut("node2", "witness1").unwrap();
        cluster.isolate("node1").unwrap();
        await_status(&cluster, old, "primary-suspended", true);
        assert!(said("pause").contains("cannot pause"));
        cluster.reconnect("node1").unwrap();
        cluster.restore_link("node2", "witness1").unwrap();
        assert_eq!(session.query("TABLE cache", Duration::from_secs(30)).unwrap().len(), 1);
        cluster.wait_healthy(within(30)).unwrap();
        for (command, words) in [
            ("explain", "was cut off"),
            ("explain", "then resumed with its sessions"),
            ("events", "has resumed"),
        ] {
            // The reports need records that follow the resumption.
            let reported =
                || Some(said(command)).filter(|it| it.contains(words)).ok_or_else(|| said(command));
            cluster.wait_until(words, within(30), reported).unwrap();
        }

        cluster.isolate("node1").unwrap();
        replaced(&cluster, &["node2", "witness1"], "node1", within(30));
        await_status(&cluster, old, "primary-suspended", true);
        cluster.reconnect("node1").unwrap();
        read_only_again(&cluster, old);
    });
    finish(&cluster);
}

/// Asserts for `LONG_ENOUGH` that `node1` remains the primary, holds a lease, and accepts the client's writes.
fn stays_primary(cluster: &Cluster) {
    let client = writing(cluster);
    let postmaster = postmaster_pid(cluster.node("node1"));
    let begun = Instant::now();
    while begun.elapsed() < LONG_ENOUGH {
        let own = member_status(cluster.node("node1"), "node1").unwrap();
        assert!(own["role"] == "primary" && own["lease_left_ms"].as_u64() > Some(0), "{own}");
        client.wait_acks(20, within(3)).unwrap();
        assert_eq!(cluster.writable_nodes().len(), 1);
    }
    assert!(client.outage(begun).client < Duration::from_secs(2), "nothing was stopped");
    assert_eq!(postmaster_pid(cluster.node("node1")), postmaster);
}

/// A standby that cannot reach the primary starts no failover as long as the witness can reach it. The primary keeps its lease
/// with the witness's grant.
#[test]
fn a_cut_that_the_witness_does_not_see_is_no_failover() {
    let cluster = networked(2, 1);
    let before = cluster.node("node1").status().unwrap();
    cluster.cut("node1", "node2").unwrap();
    stays_primary(&cluster);
    let seen = member_status(cluster.node("node2"), "node2").unwrap();
    assert_eq!(seen["verdict"], "unreachable", "it was cut indeed: {seen}");

    cluster.restore_link("node1", "node2").unwrap();
    let after = cluster.wait_healthy(within(40)).unwrap();
    assert_eq!((after.primary, after.term), (before.primary, before.term));
    finish(&cluster);
}

/// An isolated standby does not disturb the cluster, neither during the isolation nor when it returns.
#[test]
fn an_isolated_standby_disturbs_no_member() {
    let cluster = networked(3, 0);
    let before = cluster.node("node1").status().unwrap();
    cluster.isolate("node3").unwrap();
    stays_primary(&cluster);
    cluster.reconnect("node3").unwrap();
    let after = cluster.wait_healthy(within(40)).unwrap();
    assert_eq!((after.primary, after.term), (before.primary, before.term));
    finish(&cluster);
}

/// O6: the confirmation is true when the operator gives it. The successor is paused, so no lease ends its writes.
#[test]
fn a_waiting_adoption_does_not_replace_a_primary_that_was_elected_meanwhile() {
    let cluster = networked(3, 2);
    let (successor, named) = (cluster.node("node2"), cluster.node("node3"));
    let witness = cluster.node("witness1");
    let (named_mark, witness_mark) = (named.log_mark(), witness.log_mark());
    let await_text = |node: &Node, mark, text: &str| {
        let has_text = |line: &serde_json::Value| line["msg"].as_str().is_some_and(|it| it.contains(text));
        cluster.wait_log(node, mark, text, within(30), has_text).unwrap();
    };
    cluster.isolate("node3").unwrap();
    cluster.node("node1").kill_node().unwrap();
    replaced(&cluster, &["node2", "witness1"], "node1", within(30));
    await_text(named, named_mark, "node3 reports node1 as unreachable");
    let refusal = std::thread::scope(|scope| {
        let command = scope.spawn(|| support::expect(named, "adopt node3 --paused-primary-is-gone", 5));
        await_text(named, named_mark, "the operator asked node3 to make node3 the primary");
        successor.stop_daemon().unwrap();
        cluster.isolate("node2").unwrap();
        await_text(witness, witness_mark, "witness1 reports node2 as unreachable");
        ["witness1", "witness2"].iter().for_each(|other| cluster.restore_link("node3", other).unwrap());
        command.join().unwrap()
    });
    assert!(
        refusal.contains("node2 is the primary of term") && refusal.contains("did not know"),
        "{refusal}"
    );
    assert!(named.is_in_recovery().unwrap() && !successor.is_in_recovery().unwrap());
    finish(&cluster);
}

/// If every node is isolated, none accepts writes, because none knows the state of the others. After the network recovers, a
/// member that has all commits is promoted automatically. That member may be the former primary.
#[test]
fn a_network_that_falls_apart_and_heals_leaves_one_primary() {
    let cluster = networked(3, 0);
    let client = writing(&cluster);
    never_two_primaries(&cluster, || {
        for node in ["node1", "node2", "node3"] {
            cluster.isolate(node).unwrap();
        }
        read_only_again(&cluster, cluster.node("node1"));
        assert_eq!(cluster.writable_nodes().len(), 0);
        for node in ["node1", "node2", "node3"] {
            cluster.reconnect(node).unwrap();
        }
        let status = await_primary_above(&cluster, 1, false, within(30));
        let new = cluster.node(status.primary.as_deref().unwrap());
        client.wait_acks(50, within(10)).unwrap();
        let others = ["node1", "node2", "node3"].into_iter().filter(|node| *node != new.name());
        wait_followed(&cluster, new, &others.collect::<Vec<&str>>(), within(20));
        assert_eq!(client.lost(new).unwrap(), []);
    });
    finish(&cluster);
}

/// Commits that the primary acknowledged during a total network outage survive, although no standby received them. The cluster
/// recovers without an operator.
#[test]
fn what_only_the_lonely_primary_has_survives_an_outage_of_the_whole_network() {
    let cluster = networked(3, 0);
    let nodes = ["node1", "node2", "node3"];
    let client = writing(&cluster);
    never_two_primaries(&cluster, || {
        // Isolate the standbys first, so that only the primary has the following writes.
        for node in ["node2", "node3"] {
            cluster.isolate(node).unwrap();
        }
        client.wait_acks(50, within(2)).unwrap();
        read_only_again(&cluster, cluster.node("node1"));
        std::thread::sleep(LONG_ENOUGH);
        for node in nodes {
            cluster.reconnect(node).unwrap();
        }
        let status = await_primary_above(&cluster, 1, false, within(40));
        let new = cluster.node(status.primary.as_deref().unwrap());
        client.wait_acks(50, within(20)).unwrap();
        assert_eq!(client.lost(new).unwrap(), [], "{} leads", new.name());
        let standbys: Vec<&str> = nodes.into_iter().filter(|node| *node != new.name()).collect();
        wait_followed(&cluster, new, &standbys, within(40));
    });
    finish(&cluster);
}

/// No acknowledged commit is lost if all hosts lose power at the same time and only their daemons are restarted.
#[test]
fn nothing_acknowledged_is_lost_when_every_host_is_killed_at_once() {
    let cluster = healthy(support::quick_cluster().data(3));
    let client = writing(&cluster);
    std::thread::scope(|scope| {
        let kills: Vec<_> = cluster.nodes().iter().map(|node| scope.spawn(|| node.kill_node())).collect();
        for kill in kills {
            kill.join().unwrap().unwrap();
        }
    });
    cluster.start_daemons().unwrap();
    let status = await_primary_above(&cluster, 1, false, within(60));
    let new = cluster.node(status.primary.as_deref().unwrap());
    client.wait_acks(50, within(20)).unwrap();
    assert_eq!(client.lost(new).unwrap(), [], "{} leads", new.name());
    finish(&cluster);
}
