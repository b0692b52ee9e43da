//! `pgfo restart` applies settings that need a restart, on all members from one host.

use crate::support::{self, within};
use pgfo_lab::testbed::Node;

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    support::pgfo(node, &[&["restart"], arguments, &["--config", &config]].concat())
}

fn set(node: &Node, workers: u32) {
    node.query(&format!("ALTER SYSTEM SET max_logical_replication_workers = {workers}")).unwrap();
    node.query("SELECT pg_reload_conf()").unwrap();
}

#[test]
fn each_member_gets_its_settings_and_nothing_is_lost() {
    let cluster = support::healthy(support::cluster_with_daemons().data(3));
    let (node1, node3) = (cluster.node("node1"), cluster.node("node3"));
    cluster.data_nodes().for_each(|node| set(node, 5));
    let applied = |node: &Node| node.query_one("SHOW max_logical_replication_workers").unwrap() == "5";
    let (code, text) = run(node3, &["--all", "--dry-run"]);
    assert!(
        code == 0
            && text.contains(
                "node2 would be restarted; settings pending restart: max_logical_replication_workers"
            ),
        "{code}: {text}"
    );
    assert!(text.contains("node1 would be restarted by a switchover"), "{text}");

    let client = support::writing(&cluster);
    let (code, text) = run(node3, &["--all"]);
    assert_eq!(code, 0, "{text}");
    println!("{text}");
    let new = cluster.wait_primary(Some("node1"), within(10)).unwrap();
    cluster.wait_streaming(new, 2, within(30)).unwrap();
    assert!(cluster.data_nodes().all(applied), "{text}");
    assert_eq!(client.lost(new).unwrap(), []);
    let _acknowledged = client.stop();

    // A restart of only the primary does not change the primary.
    set(new, 6);
    for standby in cluster.data_nodes().filter(|node| node.name() != new.name()) {
        standby.query("ALTER SYSTEM SET wal_retrieve_retry_interval = '1h'").unwrap();
        standby.query("SELECT pg_reload_conf()").unwrap();
    }
    let (code, text) = run(node1, &[new.name()]);
    assert!(
        code == 0 && text.contains(&format!("{} is the primary of term 2", new.name())),
        "{code}: {text}"
    );
    assert_eq!(new.query_one("SHOW max_logical_replication_workers").unwrap(), "6");
    // Only the daemons can end the standbys' wait for their next attempt.
    cluster.wait_streaming(new, 2, within(20)).unwrap();
    support::finish(cluster);
}

/// A standby does not follow a primary that allows more connections than it does itself.
#[test]
fn a_limit_is_raised_on_all_and_a_pause_keeps_the_primary() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let (node1, node2) = (cluster.node("node1"), cluster.node("node2"));
    let allow = |node: &Node, connections: u32| {
        node.query(&format!("ALTER SYSTEM SET max_connections = {connections}")).unwrap();
        node.query("SELECT pg_reload_conf()").unwrap();
    };
    let allowed = || [node1, node2].map(|node| node.query_one("SHOW max_connections").unwrap());
    allow(node2, 150);
    let (code, text) = run(node1, &["--all"]);
    assert!(
        code == 5 && text.contains("node1 could not follow the new primary: max_connections is"),
        "{code}: {text}"
    );
    assert!(!node1.is_in_recovery().unwrap());
    assert_ne!(allowed()[1], "150", "the refusal comes before the first restart");

    allow(node1, 150);
    let (code, text) = run(node1, &["--all"]);
    assert!(code == 0 && text.contains("node2 is the primary of term 2"), "{code}: {text}");
    assert_eq!(allowed(), ["150"; 2]);

    let config = node1.config_file().to_string_lossy().into_owned();
    assert_eq!(support::pgfo(node1, &["pause", "--config", &config]).0, 0);
    cluster.data_nodes().for_each(|node| allow(node, 160));
    let (code, text) = run(node1, &["--all"]);
    assert!(code == 0 && text.contains("node2 was restarted, and accepts writes"), "{code}: {text}");
    assert_eq!(allowed(), ["160"; 2]);
    assert!(node1.status().unwrap().raw["pause"].is_object(), "the pause is the operator's to end");
    support::finish(cluster);
}

#[test]
fn what_can_not_be_restarted_is_said() {
    let cluster = support::healthy(support::cluster_with_daemons().data(2).witness(1));
    let node1 = cluster.node("node1");
    for (name, code, why) in
        [("witness1", 5, "it has no PostgreSQL"), ("node9", 2, "there is no member node9")]
    {
        let (found, text) = run(node1, &[name]);
        assert!(found == code && text.contains(why), "{found}: {text}");
    }
    support::finish(cluster);
}

#[test]
fn an_invalid_configuration_is_refused_and_a_failed_start_is_failed_over() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let (node1, node2) = (cluster.node("node1"), cluster.node("node2"));
    let postmasters = || [node1, node2].map(support::postmaster_pid);
    let before = postmasters();
    node1.query("ALTER SYSTEM SET shared_preload_libraries = 'pg_stat_statments'").unwrap();
    for arguments in [&["node1"][..], &["--all"], &["node1", "--dry-run"]] {
        let (code, text) = run(node2, arguments);
        assert!(code == 5 && text.contains("pg_stat_statments"), "{code}: {text}");
    }
    assert_eq!(postmasters(), before);

    let (code, text) = run(node2, &["node1", "--no-check"]);
    assert!(code == 6 && text.contains("pg_stat_statments"), "{code}: {text}");
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
    let names_it = || {
        let said = node2.status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
        if said.contains("pg_stat_statments") { Ok(()) } else { Err(said) }
    };
    cluster.wait_until("the error in the status of another member", within(10), names_it).unwrap();
    support::finish(cluster);
}

#[test]
fn a_shutdown_that_hangs_is_forced() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let node1 = cluster.node("node1");
    // A stopped process reacts to no signal but SIGKILL.
    let pid =
        node1.query_one("SELECT pid::text FROM pg_stat_activity WHERE backend_type = 'walwriter'").unwrap();
    let pid = rustix::process::Pid::from_raw(pid.parse().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
    let (code, text) = run(node1, &["--timeout", "40s"]);
    assert!(code == 0 && text.contains("node1 is the primary of term 1"), "{code}: {text}");
    assert!(text.contains("the shutdown of node1 was forced, because"), "{text}");
    support::finish(cluster);
}
