//! R4 and R5 on real servers: an automatic rejoin discards only a bounded loss, and every loss is shown until it is acknowledged.

use crate::support;
use crate::support::rejoin::{ask_kept, past_the_fork, rejoin, said};

use pgfo_lab::testbed::{Cluster, Node, StopMode};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;
use support::{finish, healthy, wait_followed, within};

fn await_status(cluster: &Cluster, node: &Node, what: &str, good: impl Fn(&Value) -> bool) -> Value {
    let found = cluster.wait_until(&format!("{} to show {what}", node.name()), within(20), || {
        let status = node.status().map_err(|e| e.to_string())?.raw;
        if good(&status) {
            Ok(status)
        } else {
            Err(format!("{}: {}", status["complaints"], status["lost_commits"]))
        }
    });
    found.unwrap()
}

fn await_complaint(cluster: &Cluster, node: &Node, words: &str) -> String {
    await_status(cluster, node, words, |status| status["complaints"].to_string().contains(words))["complaints"].to_string()
}

fn kept_directories(node: &Node) -> Vec<PathBuf> {
    let room = format!("{}.pgfo", node.data_directory().unwrap().display());
    fs::read_dir(room).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn a_loss_beyond_the_limit_waits_for_the_operator_and_is_shown_until_acknowledged() {
    let builder = support::quick_cluster().data(2).witness(1).setting("max_prepared_transactions = 2");
    let cluster = healthy(builder.toml("[rejoin]\nmode = \"rewind\"\nloss_max = \"64kB\"\n"));
    let (old, witness) = (cluster.node("node1"), cluster.node("witness1"));
    old.query("CREATE TABLE emptied AS SELECT 1 AS id; CREATE TABLE gone (id int PRIMARY KEY)").unwrap();
    old.query("BEGIN; INSERT INTO emptied VALUES (2); PREPARE TRANSACTION 'p'").unwrap();
    support::wait_received(&cluster, old, cluster.node("node2"));
    cluster.node("node2").query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    cluster.node("node2").query("SELECT pg_reload_conf()").unwrap();
    cluster.wait_streaming(old, 0, within(10)).unwrap();
    old.query("COMMIT PREPARED 'p'").unwrap();
    let lost = "TRUNCATE emptied; DROP TABLE gone; CREATE TABLE orders AS SELECT generate_series(1, 5000)";
    let primary = past_the_fork(&cluster, lost);

    let complaint = await_complaint(&cluster, witness, "node1 is waiting for the operator");
    assert!(
        complaint.contains("rejoin.loss_max") && complaint.contains("`pgfo rejoin node1 --rebuild`"),
        "{complaint}"
    );
    assert_eq!(old.query_one("SELECT count(*) FROM orders").unwrap(), "5000");

    let (code, lines) = rejoin(cluster.node("node2"), &["node1", "--rebuild"]);
    let result = said(&lines, "result");
    assert_eq!((code, &result["method"]), (0, &"base-backup".into()), "{lines:?}");
    wait_followed(&cluster, primary, &["node1"], within(20));
    assert_eq!(ask_kept(&cluster, result, "SELECT count(*) FROM orders"), "5000");
    let report = fs::read(PathBuf::from(result["kept"].as_str().unwrap()).join("lost.json")).unwrap();
    let report: Value = serde_json::from_slice(&report).unwrap();
    assert_eq!(report["truncated_tables"], json!([{ "database": "postgres", "name": "public.emptied" }]));
    assert_eq!(report["dropped_tables"], json!([{ "database": "postgres", "name": "public.gone" }]));
    assert!(report["first_commit"].as_str().unwrap().starts_with("20"), "{report:#}");

    witness.kill_daemon().unwrap();
    witness.start_daemon().unwrap();
    cluster.wait_healthy(within(40)).unwrap();
    let transactions = &report["transactions"];
    for node in cluster.nodes() {
        let status = await_status(&cluster, node, "the loss", |s| {
            s["lost_commits"][0]["transactions"] == *transactions
        });
        assert_eq!(status["health"], "degraded");
    }
    let (_, page) = support::pgfo(primary, &["explain", &primary.event_log().to_string_lossy()]);
    let headline = page.lines().find(|line| line.contains("took over from node1")).unwrap();
    assert!(headline.ends_with(&format!("; {transactions} committed transactions lost")), "{page}");
    assert!(!page.contains("not known, possibly nothing"), "{page}");

    // A member that is away learns of the acknowledgement when it is back.
    witness.kill_daemon().unwrap();
    let config = primary.config_file();
    let acknowledge = |more: &[&str]| {
        support::pgfo(primary, &[&["acknowledge", "--config", &config.to_string_lossy()][..], more].concat())
    };
    assert!(acknowledge(&["--dry-run"]).1.contains("not acknowledged yet: commits are lost"));
    let (code, text) = acknowledge(&[]);
    assert!(code == 0 && text.starts_with("acknowledged: commits are lost"), "{code}: {text}");
    witness.start_daemon().unwrap();
    for node in cluster.nodes() {
        await_status(&cluster, node, "that all is well", |status| status["health"] == "healthy");
    }
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn commits_without_an_election_are_only_rewound_after_a_copy() {
    commit_after_a_manual_start(|_| {});
}

/// The standby has received the shutdown checkpoint, so the diverged WAL has none.
#[test]
fn commits_after_a_clean_stop_without_a_daemon_are_protected_too() {
    commit_after_a_manual_start(|old| {
        old.kill_daemon().unwrap();
        old.stop_postgres(StopMode::Fast).unwrap();
    });
}

#[test]
fn a_manual_start_before_the_fork_point_protects_the_commits_after_it() {
    // After a power cut, a recycled file can have its former time.
    start_before_the_fork(|file| {
        fs::File::options().write(true).open(file).unwrap().set_modified(UNIX_EPOCH).unwrap();
    });
}

#[test]
fn a_manual_start_whose_wal_was_removed_protects_the_commits_after_it() {
    start_before_the_fork(|file| fs::remove_file(file).unwrap());
}

#[test]
fn a_manual_start_in_damaged_wal_protects_the_commits_after_it() {
    start_before_the_fork(|file| {
        let mut bytes = fs::read(&file).unwrap();
        // Only the headers of the pages stay intact.
        bytes.chunks_mut(8192).for_each(|page| page[64..].fill(0xFF));
        fs::write(file, bytes).unwrap();
    });
}

/// The restart lies within the margin, but the daemon has seen it.
#[test]
fn a_restart_under_the_lease_does_not_prevent_the_rewind() {
    let builder = support::quick_cluster().data(2).witness(1);
    let cluster = healthy(builder.toml("[rejoin]\nmode = \"rewind\"\n"));
    let old = cluster.node("node1");
    support::expect(old, "restart", 0);
    cluster.wait_healthy(within(30)).unwrap();
    let mark = old.log_mark();
    past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    support::await_said(&cluster, old, mark, "node1 rejoined and is streaming");
    finish(&cluster);
}

/// The standby receives commits of the manually started instance, and a later checkpoint. `change` gets the WAL file that has the checkpoint of the start.
fn start_before_the_fork(change: fn(PathBuf)) {
    let builder = support::quick_cluster().data(2).witness(1);
    let cluster = healthy(builder.toml("[rejoin]\nmode = \"rewind\"\n"));
    let (old, standby) = (cluster.node("node1"), cluster.node("node2"));
    support::without_salvage(old);
    cluster.nodes().iter().for_each(|node| node.kill_daemon().unwrap());
    old.kill_node().unwrap();
    old.start_postgres().unwrap();
    let file = old.query_one("SELECT redo_wal_file FROM pg_control_checkpoint()").unwrap();
    old.query("CREATE TABLE orders (id int); SELECT pg_switch_wal(); CHECKPOINT").unwrap();
    standby.query("SELECT pg_reload_conf()").unwrap();
    support::wait_received(&cluster, old, standby);
    standby.query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    standby.query("SELECT pg_reload_conf()").unwrap();
    cluster.wait_streaming(old, 0, within(10)).unwrap();
    old.query("INSERT INTO orders VALUES (1)").unwrap();
    old.kill_node().unwrap();
    change(old.data_directory().unwrap().join("pg_wal").join(file));

    standby.start_daemon().unwrap();
    cluster.node("witness1").start_daemon().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    return_as_a_standby(&cluster, old, primary);
    assert_eq!(old.query_one("SELECT count(*) FROM orders").unwrap(), "1");
    finish(&cluster);
}

/// Starts the former primary, and waits until its rejoin is refused.
fn return_as_a_standby(cluster: &Cluster, old: &Node, primary: &Node) {
    // As `pgfo guard` would. The daemon does not seal it if it learns of the new primary before it finds PostgreSQL stopped.
    fs::write(old.data_directory().unwrap().join("standby.signal"), "").unwrap();
    old.start_daemon().unwrap();
    await_status(cluster, old, "its fence", |status| {
        status["primary"] == primary.name() && status["members"][0]["state"] == "stopped, sealed"
    });
    old.start_postgres().unwrap();
    await_complaint(cluster, primary, "does not show that an elected primary wrote");
}

/// The operator starts the old primary without `standby.signal`, so that it writes on its old timeline.
fn commit_after_a_manual_start(before_the_loss: fn(&Node)) {
    let builder = support::quick_cluster().data(2).witness(1);
    let cluster = healthy(builder.toml("[rejoin]\nmode = \"rewind\"\n"));
    let old = cluster.node("node1");
    let mark = old.log_mark();
    before_the_loss(old);
    old.kill_node().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    pgfo_system::os::if_there(fs::remove_file(old.data_directory().unwrap().join("standby.signal"))).unwrap();
    old.start_postgres().unwrap();
    old.query("CREATE TABLE orders AS SELECT generate_series(1, 3)").unwrap();
    old.stop_postgres(StopMode::Fast).unwrap();
    return_as_a_standby(&cluster, old, primary);
    assert_eq!(old.query_one("SELECT count(*) FROM orders").unwrap(), "3");
    assert_eq!(kept_directories(old), [] as [PathBuf; 0]);

    old.kill_daemon().unwrap();
    let config = fs::read_to_string(old.config_file()).unwrap();
    fs::write(old.config_file(), config.replace("[rejoin]\n", "[rejoin]\nkeep = \"copy\"\n")).unwrap();
    old.start_daemon().unwrap();
    support::await_said(&cluster, old, mark, "node1 rejoined and is streaming");
    assert!(kept_directories(old)[0].join("data/base").exists());
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// However the operator repairs the member, the loss is on record.
#[test]
fn a_loss_is_counted_where_no_rejoin_runs() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    await_complaint(&cluster, primary, "lacks 1 committed transaction that node1 had");
    finish(&cluster);
}
