//! `check_patroni` checks the members before and after the failover.

use super::Failover;
use crate::support::{http, tools, within};
use pgfo_lab::testbed::{Cluster, Node};
use serde_json::json;
use std::process::Command;

const OK: i32 = 0;
const CRITICAL: i32 = 2;

/// Runs a check until it has the expected exit code and prints `says`. The members learn the details of a change within seconds.
fn expect(cluster: &Cluster, node: &Node, check: &str, code: i32, says: &str) {
    let what = format!("`check_patroni {check}` to exit with {code} on {}", node.name());
    let checked = cluster.wait_until(&what, within(30), || {
        let mut command = Command::new(tools::check_patroni());
        command
            .args(["--timeout", "30", "-e", &format!("http://{}", node.http_address())])
            .args(check.split(' '));
        let output = command.env("no_proxy", "*").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        if output.status.code() == Some(code) && text.contains(says) {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
    checked.unwrap();
}

/// Runs the checks whose results a failover does not change, once the roles are exchanged.
fn check_roles(cluster: &Cluster, primary: &Node, standby: &Node, config_hash: &str) {
    for (node, check, code) in [
        (standby, "cluster_has_leader", OK),
        (standby, &format!("cluster_config_has_changed --hash {config_hash}"), OK),
        (standby, "cluster_is_in_maintenance", OK),
        (standby, "cluster_has_scheduled_action", OK),
        (primary, "node_is_primary", OK),
        (standby, "node_is_primary", CRITICAL),
        (primary, "node_is_leader", OK),
        (primary, "node_is_replica", CRITICAL),
        (standby, "node_is_replica --is-async --max-lag 100MB", OK),
        (standby, "node_is_pending_restart", OK),
        (standby, "node_patroni_version --patroni-version 4.1.5", OK),
        (standby, "node_is_alive", OK),
    ] {
        expect(cluster, node, check, code, "");
    }
}

pub(super) fn watch<'a>(cluster: &'a Cluster, failover: Failover<'a>) {
    let (old, standby) = (failover.old, cluster.node("node2"));
    let config_hash = config_hash(old);
    check_roles(cluster, old, standby, &config_hash);
    expect(
        cluster,
        standby,
        "cluster_node_count --critical 3:3 --healthy-critical 3:3",
        OK,
        "state_streaming=2",
    );
    expect(cluster, standby, "cluster_has_replica --critical 2:2 --max-lag 100MB", OK, "healthy_replica=2");
    expect(cluster, standby, "node_is_replica --is-sync", CRITICAL, "");
    expect(cluster, standby, "node_tl_has_changed --timeline 1", OK, "timeline=1");
    assert_eq!(http::get(standby, "/history").unwrap().json(), json!([]));

    let new = failover.happen();
    let standby = cluster.data_nodes().find(|node| ![old.name(), new.name()].contains(&node.name())).unwrap();
    check_roles(cluster, new, standby, &config_hash);
    expect(cluster, old, "node_is_leader", CRITICAL, "");
    expect(cluster, standby, "cluster_node_count --critical 3:3 --healthy-critical 2:", OK, "role_leader=1");
    let timeline = format!("{}_timeline=2", standby.name());
    expect(cluster, standby, "cluster_has_replica --critical 1: --max-lag 100MB", OK, &timeline);
    expect(cluster, standby, "node_tl_has_changed --timeline 1", CRITICAL, "timeline=2");

    let file =
        std::fs::read_to_string(new.data_directory().unwrap().join("pg_wal/00000002.history")).unwrap();
    let (_, fork) = pgfo_postgres::parse_history(&file)[0];
    let history = http::wait_status(cluster, standby, "/history", 200).json();
    assert_eq!(history, json!([[1, fork.0, "no recovery target specified", history[0][3], new.name()]]));
    assert!(history[0][3].is_string(), "{history}");
}

/// Returns the hash that `check_patroni` computes of a member's `/config`. It prints the hash only in its log.
fn config_hash(node: &Node) -> String {
    let mut command = Command::new(tools::check_patroni());
    command.args(["-vvv", "--timeout", "30", "-e", &format!("http://{}", node.http_address())]);
    let output =
        command.args(["cluster_config_has_changed", "--hash", "0"]).env("no_proxy", "*").output().unwrap();
    assert_eq!(output.status.code(), Some(CRITICAL), "{output:?}");
    let log = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    log.split_once("new hash ").unwrap_or_else(|| panic!("{log}")).1[..32].to_owned()
}
