//! A switchover and a restart do their slow work while clients can still write (G3).

use crate::support::switchover::{ready, switch_over};
use crate::support::{self, expect, within};
use pgfo_lab::testbed::{Cluster, Node};
use rustix::process::Signal;
use serde_json::Value;
use std::process::Child;

fn last_checkpoint(node: &Node) -> String {
    node.query_one("SELECT checkpoint_lsn FROM pg_control_checkpoint()").unwrap()
}

fn estimate(node: &Node, command: &str) -> Value {
    let text = expect(node, &format!("{command} --dry-run --json"), 0);
    let line = text.lines().find_map(|line| serde_json::from_str::<Value>(line).ok());
    line.unwrap_or_else(|| panic!("{text}"))["outage_ms"].clone()
}

/// Starts a switchover on `node`, and returns it once the witness shows the checkpoint on node1. On a busy machine, a check can time out and
/// refuse before that.
fn begin_checkpoints(cluster: &Cluster, node: &Node) -> Child {
    let config = node.config_file().display().to_string();
    let spawn = || node.spawn_pgfo(&["switchover", "--config", &config]).unwrap();
    let mut command = spawn();
    let shown = cluster.wait_until("the checkpoint to be shown", within(60), || {
        if command.try_wait().unwrap().is_some() {
            command = spawn();
        }
        let status = cluster.node("witness1").status().map_err(|why| why.to_string())?;
        let shutdown = &status.raw["shutdown"];
        let is_shown = shutdown["member"] == "node1" && shutdown["step"] == "checkpoint";
        if is_shown { Ok(()) } else { Err(shutdown.to_string()) }
    });
    shown.inspect_err(|_| command.kill().unwrap()).unwrap();
    command
}

/// A suspended checkpointer stands for one that has much to write.
#[test]
fn a_long_checkpoint_is_shown_and_can_be_given_up_without_an_outage() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let [primary, standby, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    ready(primary, "node2");
    let (postmaster, before) = (support::postmaster_pid(primary), last_checkpoint(primary));
    for command in ["switchover", "restart node1"] {
        assert_eq!(estimate(standby, &format!("{command} --no-estimate")), Value::Null);
    }
    assert_eq!(last_checkpoint(primary), before);
    for command in ["switchover", "restart node1"] {
        assert!(
            estimate(if command == "switchover" { witness } else { standby }, command).as_u64() > Some(0),
            "{command}"
        );
    }
    assert_ne!(last_checkpoint(primary), before);

    assert!(primary.signal_titled(&["checkpointer"], Signal::STOP).unwrap());
    let mut interrupted = begin_checkpoints(&cluster, standby);
    support::signal(interrupted.id(), Signal::INT);
    interrupted.wait().unwrap();
    for command in ["switchover", "restart node1"] {
        // On a busy machine, an earlier check can time out and refuse before the checkpoint begins.
        let given_up = cluster.wait_until("the checkpoint to be given up", within(60), || {
            let text = expect(standby, &format!("{command} --timeout 1s"), 5);
            if text.contains("did not end within --timeout") { Ok(()) } else { Err(text) }
        });
        given_up.unwrap();
    }
    primary.query("CREATE TABLE kept AS SELECT 1").unwrap();
    assert!(support::is_run_by(primary, postmaster));
    let status = witness.status().unwrap().raw;
    assert!(status["pause"].is_null() && status["switchover"].is_null(), "{status}");

    assert!(primary.signal_titled(&["checkpointer"], Signal::CONT).unwrap());
    let (code, text) = switch_over(standby, &["--verbose"]);
    assert!(code == 0 && text.contains("writes will stop for about") && !text.contains("forced"), "{text}");
    assert_eq!(standby.query_one("SELECT count(*) FROM kept").unwrap(), "1");
    cluster.wait_streaming(standby, 1, within(30)).unwrap();
    support::finish(cluster);
}

/// The command is suspended during the failover, and continues when the former primary could take over again.
#[test]
fn a_failover_during_the_checkpoints_ends_the_switchover() {
    let cluster =
        support::healthy(support::quick_cluster().data(2).witness(1).toml("[rejoin]\nmode = \"rewind\""));
    let [primary, standby, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    ready(primary, "node2");
    assert!(primary.signal_titled(&["checkpointer"], Signal::STOP).unwrap());
    let mut command = begin_checkpoints(&cluster, witness);
    support::signal(command.id(), Signal::STOP);
    primary.kill_postmaster().unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    support::wait_followed(&cluster, standby, &["node1"], within(90));
    ready(standby, "node1");
    let postmaster = support::postmaster_pid(standby);
    support::signal(command.id(), Signal::CONT);
    assert_eq!(command.wait().unwrap().code(), Some(6));
    assert!(support::is_run_by(standby, postmaster));
    support::finish(cluster);
}

/// The shutdown would wait until the witness has all WAL, which the successor can send it just as well.
#[test]
fn a_witness_that_lags_neither_prevents_nor_forces_a_shutdown() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("");
    let cluster = support::healthy(builder.toml("[replication]\nmode = \"quorum\""));
    cluster.wait_quorum(2, within(30)).unwrap();
    let [primary, standby, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    let sender = "SELECT pid FROM pg_stat_replication WHERE application_name = 'witness1'";
    ready(primary, "node2");
    witness.freeze_daemon().unwrap();
    primary.query("SELECT pg_logical_emit_message(true, 'bulk', repeat('x', 40 << 20))").unwrap();
    ready(primary, "node2");
    let lagging = primary.query_one(&format!("{sender} AND pg_current_wal_lsn() - sent_lsn > (16 << 20)"));
    let (code, text) = switch_over(primary, &[]);
    witness.thaw_daemon().unwrap();
    lagging.unwrap();
    assert!(code == 0 && !text.contains("forced"), "{code}: {text}");
    cluster.wait_streaming(standby, 2, within(60)).unwrap();
    support::finish(cluster);
}
