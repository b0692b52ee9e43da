//! A dead primary is replaced: within a second or two if its daemon confirms that no process is left, and within the lease if
//! the whole node is lost.

use crate::support;

use pgfo_lab::testbed::{Builder, Cluster, Node, Session, StopMode};
use std::time::{Duration, Instant};
use support::watch::never_two_primaries;
use support::{
    await_said, finish, healthy, member_status, pgfo, wait_followed, wait_member, within, writing,
};

/// The default `lease.duration`, which these tests use.
const LEASE: Duration = Duration::from_secs(5);
/// The allowance for escalation, election and promotion on a loaded machine.
const A_BIT: Duration = Duration::from_secs(10);

fn three_data() -> Builder {
    support::cluster_with_daemons().data(3)
}

fn two_data_and_a_witness() -> Builder {
    support::cluster_with_daemons().data(2).witness(1)
}

/// Returns the standbys that are left once `gone` have failed and `primary` was promoted.
fn rest<'a>(cluster: &'a Cluster, primary: &Node, gone: &[&str]) -> Vec<&'a str> {
    let names = cluster.data_nodes().map(Node::name);
    names.filter(|name| *name != primary.name() && !gone.contains(name)).collect()
}

/// If PostgreSQL dies while its host keeps running, a standby takes over immediately, the other standby follows it, and clients
/// can write again. The former primary can only restart read-only.
fn a_killed_postmaster_is_replaced(shape: Builder) {
    let cluster = healthy(shape);
    let old = cluster.node("node1");
    let client = writing(&cluster);

    let fault = Instant::now();
    old.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(15)).unwrap();
    println!("primary after {:?}", fault.elapsed());
    client.wait_acks(50, within(10)).unwrap();
    println!("outage {:?}", client.outage(fault));

    wait_followed(&cluster, new, &rest(&cluster, new, &["node1"]), within(20));
    for node in cluster.nodes() {
        wait_member(&cluster, (node, "node1"), "sealed", within(10), |m| m["sealed"] == true);
    }
    assert!(old.data_directory().unwrap().join("standby.signal").exists());
    assert!(client.lost(new).unwrap().len() < 20, "asynchronous replication loses what was in flight");
    assert_eq!(client.split_brain(new).unwrap(), []);
    an_incident_of_a_live_log_replays(new);
    the_members_own_log_is_the_default(new);
    finish(&cluster);
}

/// An incident can be exported from the log of a running daemon, and the exported file replays on its own.
fn an_incident_of_a_live_log_replays(new: &Node) {
    let file = new.dir().join("exported.incident");
    let (log, file) = (new.dir().join("log"), file.to_str().unwrap());
    let (exit, said) = pgfo(new, &["incident", "export", log.to_str().unwrap(), "--out", file]);
    assert_eq!(exit, 0, "{said}");
    assert!(new.is_daemon_running());
    let (exit, said) = pgfo(new, &["replay", file]);
    assert_eq!(exit, 0, "{said}");
    assert!(said.contains("identical") && said.contains(&format!("{} was promoted", new.name())), "{said}");
    let (exit, page) = pgfo(new, &["explain", file]);
    assert_eq!(exit, 0, "{page}");
    assert!(page.contains(new.name()), "{page}");
}

/// Without a path, `explain` and `replay` read the log of the member that `--config` selects, while its daemon runs.
fn the_members_own_log_is_the_default(new: &Node) {
    let config = new.config_file();
    let run = |args: &[&str]| pgfo(new, &[args, &["--config", config.to_str().unwrap()]].concat());
    let (exit, page) = run(&["explain"]);
    assert!(exit == 0 && page.contains("Duration of each phase"), "{exit}: {page}");
    let (exit, said) = run(&["replay"]);
    assert!(exit == 0 && said.contains(&format!("{} was promoted", new.name())), "{exit}: {said}");
    let changes = ["lease.duration=8s", "escalation.attempts=4"];
    let (_, said) = run(&["replay", "--json", "--runs", "2", "--what-if", changes[0], changes[1]]);
    let answer: serde_json::Value = serde_json::from_str(&said).expect(&said);
    assert_eq!(answer["what_if"].as_array().unwrap().len(), changes.len(), "{said}");
    assert_eq!(answer["logs"][0]["member"], new.name(), "{said}");
    assert!(new.is_daemon_running());
}

#[test]
fn a_killed_postmaster_of_three_is_replaced() {
    a_killed_postmaster_is_replaced(three_data());
}

#[test]
fn a_killed_postmaster_of_two_with_a_witness_is_replaced() {
    a_killed_postmaster_is_replaced(two_data_and_a_witness());
}

/// If a whole node is lost, a standby takes over as soon as the former primary's lease has expired, and not earlier.
fn a_killed_node_is_replaced(shape: Builder) {
    let cluster = healthy(shape);
    let client = writing(&cluster);

    let fault = Instant::now();
    cluster.node("node1").kill_node().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(LEASE.as_secs() + A_BIT.as_secs())).unwrap();
    client.wait_acks(50, within(10)).unwrap();
    let outage = client.outage(fault);
    println!("outage {outage:?}");
    assert!(outage.ended && outage.service < LEASE + A_BIT, "{outage:?}");
    assert!(outage.service > LEASE / 2, "nobody could know that its lease was over: {outage:?}");

    wait_followed(&cluster, new, &rest(&cluster, new, &["node1"]), within(20));
    let gone = member_status(new, "node1").unwrap();
    assert_eq!(gone["state"], "not heard", "{gone}");
    assert_eq!(client.split_brain(new).unwrap(), []);
    finish(&cluster);
}

#[test]
fn a_killed_node_of_three_is_replaced() {
    a_killed_node_is_replaced(three_data());
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_killed_node_of_two_with_a_witness_is_replaced() {
    a_killed_node_is_replaced(two_data_and_a_witness());
}

/// A primary that was stopped is also replaced. It restarts read-only and follows automatically, because a clean shutdown
/// leaves no WAL past the fork point.
#[test]
fn a_stopped_postgres_is_replaced_and_comes_back_as_a_standby() {
    let cluster = healthy(three_data());
    let old = cluster.node("node1");
    let client = writing(&cluster);

    old.stop_postgres(StopMode::Fast).unwrap();
    let new = cluster.wait_primary(Some("node1"), within(15)).unwrap();
    client.wait_acks(50, within(10)).unwrap();
    assert_eq!(client.lost(new).unwrap(), [], "a clean stop sends everything");

    old.start_postgres().unwrap();
    assert!(old.is_in_recovery().unwrap(), "it was sealed");
    wait_followed(&cluster, new, &rest(&cluster, new, &[]), within(30));
    let status = cluster.wait_healthy(within(20)).unwrap();
    assert_eq!(status.primary.as_deref(), Some(new.name()));
    assert_eq!(client.split_brain(new).unwrap(), []);
    finish(&cluster);
}

/// Failovers can be repeated: each new primary that dies is replaced, as long as a quorum is running.
#[test]
fn a_second_failover_follows_the_first() {
    let cluster = healthy(three_data());
    let client = writing(&cluster);
    never_two_primaries(&cluster, || {
        // First failover: the former primary restarts read-only and follows.
        cluster.node("node1").stop_postgres(StopMode::Fast).unwrap();
        let second = cluster.wait_primary(Some("node1"), within(15)).unwrap();
        cluster.node("node1").start_postgres().unwrap();
        wait_followed(&cluster, second, &rest(&cluster, second, &[]), within(30));
        let before = cluster.wait_healthy(within(20)).unwrap();
        client.wait_acks(50, within(10)).unwrap();

        // Second failover.
        second.kill_postmaster().unwrap();
        let third = cluster.wait_primary(Some(second.name()), within(15)).unwrap();
        client.wait_acks(50, within(10)).unwrap();
        wait_followed(&cluster, third, &rest(&cluster, third, &[second.name()]), within(20));
        let after = third.status().unwrap();
        assert!(after.term > before.term, "{} after {}", after.term, before.term);
        assert_eq!(third.timeline().unwrap().0, 3);
        assert_eq!(cluster.writable_nodes().len(), 1);
    });
    finish(&cluster);
}

/// Makes `standby` stream through a replication slot with its name, as `pg_basebackup --create-slot --slot` does.
fn stream_over_a_slot(primary: &Node, standby: &Node) {
    let name = standby.name();
    primary.query(&format!("SELECT pg_create_physical_replication_slot('{name}')")).unwrap();
    standby.query(&format!("ALTER SYSTEM SET primary_slot_name = '{name}'")).unwrap();
    standby.query("SELECT pg_reload_conf()").unwrap();
}

/// Waits until the replication slots of `node`, each with its `active` flag, match `wanted`.
fn wait_slots(cluster: &Cluster, node: &Node, wanted: &str) {
    let sql = "SELECT coalesce(string_agg(slot_name || ' ' || active, ', ' ORDER BY slot_name), '') \
               FROM pg_replication_slots";
    let found = cluster.wait_until(&format!("{}'s slots to be {wanted:?}", node.name()), within(20), || {
        match node.query_one(sql) {
            Ok(slots) if slots == wanted => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    found.unwrap();
}

/// Standbys that use replication slots follow the new primary through slots with the same names. The former primary keeps them
/// as copies when it returns.
#[test]
fn standbys_with_replication_slots_follow() {
    let cluster = healthy(support::quick_cluster().data(3));
    let (old, standbys) = (cluster.node("node1"), ["node2", "node3"]);
    for standby in standbys {
        stream_over_a_slot(old, cluster.node(standby));
    }
    wait_slots(&cluster, old, "node2 true, node3 true");
    old.stop_postgres(StopMode::Fast).unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    let other = rest(&cluster, new, &["node1"])[0];
    wait_followed(&cluster, new, &[other], within(20));
    wait_slots(&cluster, new, &format!("{other} true"));
    assert_eq!(cluster.node(other).query_one("SHOW primary_slot_name").unwrap(), other);

    old.start_postgres().unwrap();
    wait_followed(&cluster, new, &["node1", other], within(30));
    wait_slots(&cluster, old, "node2 false, node3 false");
    finish(&cluster);
}

/// Takes every connection of `node` that PostgreSQL does not reserve for superusers.
fn crowd(node: &Node) -> Vec<Session> {
    let sql = "SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int \
               - count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    let free: usize = node.query_one(sql).unwrap().parse().unwrap();
    (0..free).map(|_| node.session().unwrap()).collect()
}

/// A standby whose connections are all taken by applications is still promoted, and remains the primary.
#[test]
fn a_standby_at_its_connection_limit_takes_over() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1).setting("max_connections = 20"));
    let (old, standby) = (cluster.node("node1"), cluster.node("node2"));
    support::least_privilege(old);
    // Under PostgreSQL 14, the role has to stay a superuser.
    let is_superuser = "SELECT rolsuper FROM pg_roles WHERE rolname = 'pgfo'";
    let on_primary = old.query_one(is_superuser).unwrap();
    let granted = cluster.wait_until("the standby to have the grants", within(10), || {
        match standby.query_one(is_superuser) {
            Ok(superuser) if superuser == on_primary => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    granted.unwrap();
    let crowd = crowd(standby);
    old.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(15)).unwrap();
    assert_eq!(new.name(), "node2");
    assert!(!new.is_in_recovery().unwrap());
    drop(crowd);
    finish(&cluster);
}

/// A standby that cannot finish replay within `promote_timeout` gives up its term, and is restarted (E18).
#[test]
fn a_winner_whose_replay_stalls_is_restarted_and_promoted() {
    let patience = "[failover]\npromote_timeout = \"3s\"\n";
    let cluster = healthy(support::quick_cluster().data(2).witness(1).toml(patience));
    let (old, standby) = (cluster.node("node1"), cluster.node("node2"));
    // A suspended startup process simulates a long replay.
    let replay =
        standby.query_one("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'").unwrap();
    let replay = rustix::process::Pid::from_raw(replay.parse().unwrap()).unwrap();
    rustix::process::kill_process(replay, rustix::process::Signal::STOP).unwrap();
    let mark = standby.log_mark();
    // A killed primary would be restarted and would win the election in the meantime.
    old.stop_postgres(StopMode::Fast).unwrap();
    await_said(&cluster, standby, mark, "node2 released the lease");
    let said = std::fs::read_to_string(standby.dir().join("postgres.log")).unwrap();
    let reloads = said.matches("received SIGHUP").count();
    assert!(reloads < 25, "{reloads} reloads in 3 s");
    let new = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    assert_eq!((new.name(), new.timeline().unwrap().0), ("node2", 2));
    finish(&cluster);
}

/// Two consecutive failovers with five members, where no failed member returns: the cluster tolerates the loss of two.
#[test]
fn two_of_five_may_be_lost_in_a_row() {
    let cluster = healthy(support::cluster_with_daemons().data(3).witness(2));
    let client = writing(&cluster);
    cluster.node("node1").kill_node().unwrap();
    let second = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    client.wait_acks(50, within(10)).unwrap();
    wait_followed(&cluster, second, &rest(&cluster, second, &["node1"]), within(20));

    second.kill_node().unwrap();
    let third = cluster.wait_primary(Some(second.name()), within(20)).unwrap();
    client.wait_acks(50, within(10)).unwrap();
    assert_eq!(cluster.writable_nodes().len(), 1);
    assert_eq!(third.timeline().unwrap().0, 3);
    finish(&cluster);
}
