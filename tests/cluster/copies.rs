//! Copies of the primary's host: a clone beside it (I5), and a snapshot that is restored during a pause (M7).

use crate::support::{self, await_primary_above, await_said, within};
use pgfo_lab::testbed::{Cluster, Node, StopMode};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    support::pgfo(node, &[arguments, &["--config", &config]].concat())
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

/// The data directory and the event log of a member.
struct Snapshot {
    data: PathBuf,
    log: PathBuf,
}

/// Pauses the cluster, takes a snapshot of the stopped primary, and starts it again.
fn snapshot_in_a_pause(cluster: &Cluster, primary: &Node) -> Snapshot {
    assert_eq!(run(primary, &["pause"]).0, 0);
    primary.stop_postgres(StopMode::Fast).unwrap();
    assert_eq!(primary.stop_daemon().unwrap().code(), Some(0));
    let dir = cluster.sandbox().directory("snapshot").unwrap();
    let snapshot = Snapshot { data: dir.join("data"), log: dir.join("log") };
    copy(primary.data_directory().unwrap(), &snapshot.data);
    copy(&primary.dir().join("log"), &snapshot.log);
    start_daemon(cluster, primary);
    let (code, text) = run(primary, &["guard"]);
    assert!(code == 0 && text.contains("may start as a primary"), "{code}: {text}");
    primary.start_postgres().unwrap();
    snapshot
}

fn start_daemon(cluster: &Cluster, node: &Node) {
    node.start_daemon().unwrap();
    cluster
        .wait_until("the daemon to answer", within(30), || node.status().map_err(|e| e.to_string()))
        .unwrap();
}

fn commit_orders(cluster: &Cluster, primary: &Node) {
    primary.query("CREATE TABLE orders AS SELECT generate_series(1, 100000)").unwrap();
    for standby in cluster.data_nodes().filter(|node| node.name() != primary.name()) {
        support::wait_received(cluster, primary, standby);
    }
}

fn restore(from: &Path, to: &Path) {
    std::fs::remove_dir_all(to).unwrap();
    copy(from, to);
}

/// Waits until the status of `node` has a fault of this kind, and returns the status with that fault's text.
fn await_fault(cluster: &Cluster, node: &Node, kind: &str) -> (Value, String) {
    let found = cluster.wait_until(kind, within(40), || {
        let status = node.status().map_err(|e| e.to_string())?.raw;
        let fault =
            status["faults"].as_array().and_then(|all| all.iter().find(|fault| fault["kind"] == kind));
        let what = fault.map(|fault| fault["what"].to_string()).ok_or_else(|| status.to_string())?;
        Ok((status, what))
    });
    found.unwrap()
}

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        let ended = self.0.kill().and_then(|()| self.0.wait());
        assert!(ended.is_ok() || std::thread::panicking());
    }
}

#[test]
fn a_clone_of_the_primary_is_refused_sealed_and_reported() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let primary = cluster.node("node1");
    let snapshot = snapshot_in_a_pause(&cluster, primary);
    assert_eq!(run(primary, &["resume"]).0, 0);
    let before = cluster.wait_healthy(within(60)).unwrap();

    let dir = snapshot.log.parent().unwrap();
    let original = std::fs::read_to_string(primary.config_file()).unwrap();
    let (own, members) = original.split_once("[[member]]").unwrap();
    let moved = |line: &str| match line.split(' ').next() {
        Some("run_directory") => format!(
            "run_directory = {:?}\nlisten = \"127.0.0.50:{}\"",
            dir.join("run"),
            primary.daemon_port()
        ),
        Some("directory") => format!("directory = {:?}", snapshot.log),
        Some("data_directory") => format!("data_directory = {:?}", snapshot.data),
        Some("conninfo") => format!("conninfo = \"host={} user=pgfo dbname=postgres\"", dir.display()),
        _ => line.to_owned(),
    };
    let config = dir.join("pgfo.toml").to_string_lossy().into_owned();
    let own: Vec<String> = own.lines().map(moved).collect();
    std::fs::write(&config, format!("{}\n[[member]]{members}", own.join("\n"))).unwrap();
    let mark = cluster.node("node2").log_mark();
    let clone = KilledOnDrop(primary.spawn_pgfo(&["daemon", "--config", &config]).unwrap());

    let address = format!("127.0.0.1:{}", primary.daemon_port());
    for node in cluster.nodes() {
        let (_, what) = await_fault(&cluster, node, "duplicate-member");
        assert!(what.contains(&format!("node1: the member at {address}, and one at 127.")), "{what}");
    }
    await_said(&cluster, cluster.node("node2"), mark, "another process runs as");
    let (code, text) = support::pgfo(primary, &["guard", "--config", &config]);
    assert!(code == 0 && snapshot.data.join("standby.signal").exists(), "{code}: {text}");
    // With the addresses of other copies, the clone would form a second cluster.
    let moved = format!("node2=127.0.0.1:{}", cluster.sandbox().port().unwrap());
    let (code, text) = support::pgfo(primary, &["member", "move", &moved, "--config", &config]);
    assert!(code == 5 && text.contains("shut down the originals"), "{code}: {text}");
    drop(clone);
    let after = cluster.wait_healthy(within(60)).unwrap();
    assert_eq!((after.primary, after.term), (before.primary, before.term));
    support::finish(cluster);
}

#[test]
fn a_snapshot_that_is_restored_in_a_pause_starts_sealed_and_loses_no_commit() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let primary = cluster.node("node1");
    let snapshot = snapshot_in_a_pause(&cluster, primary);
    // M7: the last 2 s of the log may be unflushed, and a new daemon writes the first records again before it gets a heartbeat.
    std::thread::sleep(std::time::Duration::from_secs(5));
    commit_orders(&cluster, primary);
    // A heartbeat that reports these commits also reports a flushed position of the log that is beyond the snapshot.
    let written = support::receive_lsn(cluster.node("node2"));
    let has_commits = |member: &Value| {
        member["receive_lsn"]
            .as_str()
            .and_then(|lsn| lsn.parse::<pgfo_events::Lsn>().ok())
            .is_some_and(|lsn| lsn.0 >= written)
    };
    let heard = cluster.wait_until("node2 to hear of the commits", within(30), || {
        let member = support::member_status(cluster.node("node2"), "node1")?;
        if has_commits(&member) { Ok(()) } else { Err(member.to_string()) }
    });
    heard.unwrap();
    primary.kill_node().unwrap();
    restore(&snapshot.data, primary.data_directory().unwrap());
    restore(&snapshot.log, &primary.dir().join("log"));

    primary.start_daemon().unwrap();
    let ended = || if primary.daemon_pid().is_some() { Err("it runs".to_owned()) } else { Ok(()) };
    cluster.wait_until("the daemon to notice the rollback and end", within(30), ended).unwrap();
    start_daemon(&cluster, primary);
    let (code, text) = run(primary, &["guard"]);
    assert!(code == 0 && primary.data_directory().unwrap().join("standby.signal").exists(), "{code}: {text}");
    // A daemon that has lost its log fences a PostgreSQL that it has found down (M3). That may hit this start, which a unit would repeat.
    cluster
        .wait_until("the sealed instance to start", within(60), || {
            primary.start_postgres().map_err(|why| why.to_string())
        })
        .unwrap();
    assert_eq!(run(cluster.node("node2"), &["resume"]).0, 0);
    let after = await_primary_above(&cluster, 1, false, within(60));
    let winner = cluster.node(after.primary.as_deref().unwrap());
    assert_eq!(winner.query_one("SELECT count(*) FROM orders").unwrap(), "100000");
    cluster.wait_healthy(within(60)).unwrap();
    support::finish_but(cluster, Some("node1"));
}

#[test]
fn a_standby_that_is_ahead_of_its_primary_is_a_fault() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    // Under load, the standby's heartbeat is often newer than the primary's.
    let client = support::writing(&cluster);
    for node in cluster.nodes().iter().cycle().take(15) {
        let status = node.status().unwrap().raw;
        assert!(!status["faults"].to_string().contains("standby-ahead"), "{status}");
    }
    drop(client);
    let snapshot = snapshot_in_a_pause(&cluster, primary);
    commit_orders(&cluster, primary);
    primary.stop_postgres(StopMode::Fast).unwrap();
    restore(&snapshot.data, primary.data_directory().unwrap());
    primary.start_postgres().unwrap();
    for node in cluster.nodes() {
        let (status, what) = await_fault(&cluster, node, "standby-ahead");
        assert!(what.contains("node2 is") && what.contains("ahead of its primary node1"), "{what}");
        let member = &status["members"][1];
        assert!(
            member["lag_bytes"].is_null() && member["ahead_bytes"].as_u64() > Some(1_000_000),
            "{member}"
        );
    }
    // Apply the remedy from the runbook.
    primary.stop_postgres(StopMode::Immediate).unwrap();
    assert_eq!(run(standby, &["resume"]).0, 0);
    await_primary_above(&cluster, 1, false, within(60));
    assert_eq!(standby.query_one("SELECT count(*) FROM orders").unwrap(), "100000");
    let (code, text) = run(standby, &["rejoin", "node1", "--rebuild"]);
    assert_eq!(code, 0, "{text}");
    assert_eq!(primary.query_one("SELECT count(*) FROM orders").unwrap(), "100000");
    support::assert_same_contents(&cluster);
    support::finish(cluster);
}
