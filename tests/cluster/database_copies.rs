//! R7: no recovery repeats a copy of a database's files whose source has changed since.

use crate::histories::eventually;
use crate::rejoin::await_notified_of;
use crate::rejoin_layouts::Mounted;
use crate::rewind_proof::{disconnect, is_at_least, lose, with_accounts};
use crate::support;
use crate::wal_store::await_status;

use pgfo_lab::testbed::{Builder, Cluster, Node};
use rustix::process::Signal;
use std::fs;
use std::time::Duration;
use support::rejoin::{assert_needs_rebuild, assert_rewound, assert_same_accounts, assign, rejoin};
use support::within;

fn copy_database(primary: &Node, template: &str) {
    let strategy = if is_at_least(primary, 15) { "STRATEGY file_copy" } else { "" };
    primary.query(&format!("CREATE DATABASE copied TEMPLATE {template} {strategy}")).unwrap();
}

fn in_database(node: &Node, name: &str, sql: &str) -> String {
    format!("{:?}", node.session_in(name).unwrap().query(sql, Duration::from_secs(30)).unwrap())
}

fn with_template(builder: Builder) -> Cluster {
    let cluster = with_accounts(builder.data(2).witness(1).setting("checkpoint_timeout = 1d"));
    let first = cluster.node("node1");
    first.query("CREATE DATABASE source").unwrap();
    in_database(first, "source", "CREATE TABLE items AS SELECT generate_series(1, 1000)");
    support::checkpoint(first, cluster.node("node2"));
    cluster
}

fn copy_and_change_template(primary: &Node) {
    copy_database(primary, "source");
    in_database(primary, "source", "TRUNCATE items");
    primary.query("CHECKPOINT").unwrap();
}

fn assert_same_items(cluster: &Cluster, primary: &Node, standby: &Node, database: &str) {
    assert_same_accounts(cluster, primary, standby);
    let count = |node| in_database(node, database, "SELECT count(*) FROM items");
    assert_eq!(count(primary), count(standby));
}

#[test]
fn a_standby_keeps_a_moved_database_through_a_crash() {
    let cluster = with_template(support::quick_cluster().setting("allow_in_place_tablespaces = on"));
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    let list = second.data_directory().unwrap().join(pgfo_postgres::CHECKPOINT_LIST);
    fs::remove_file(&list).and_then(|()| fs::create_dir(&list)).unwrap();
    first.query("CREATE TABLESPACE fast LOCATION ''").unwrap();
    let mark = second.log_mark();
    first.query("ALTER DATABASE source SET TABLESPACE fast").unwrap();
    support::await_said(&cluster, second, mark, "made a restartpoint");

    // The status reports that the restartpoint could not be recorded.
    await_status(&cluster, first, "a rejoin may need a base backup", true);
    fs::remove_dir(&list).unwrap();
    await_status(&cluster, first, "a rejoin may need a base backup", false);

    second.kill_node().unwrap();
    support::boot(second);
    cluster.wait_streaming(first, 1, within(30)).unwrap();
    assert_same_items(&cluster, first, second, "source");
}

/// The checkpoint after a promotion is spread, and would take minutes for these pages.
#[test]
fn a_copy_that_is_replayed_during_a_promotion_gets_a_checkpoint() {
    let cluster = with_template(support::quick_cluster());
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    second.query("SELECT pg_wal_replay_pause()").unwrap();
    copy_database(first, "source");
    // The copy ends with a checkpoint.
    let copied = first.query_one("SELECT redo_lsn FROM pg_control_checkpoint()").unwrap();
    first.query("CREATE TABLE pages WITH (fillfactor = 10) AS SELECT generate_series(1, 30000)").unwrap();
    let end = first.query_one("SELECT pg_current_wal_flush_lsn()").unwrap();
    let received = format!("SELECT pg_last_wal_receive_lsn() >= '{end}'");
    eventually(&cluster, "the WAL to arrive", || second.query_one(&received).unwrap() == "t");
    first.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    let passed = format!("SELECT redo_lsn >= '{copied}' FROM pg_control_checkpoint()");
    eventually(&cluster, "a checkpoint after the copy", || second.query_one(&passed).unwrap() == "t");
    assert!(in_database(second, "copied", "SELECT count(*) FROM items").contains("1000"));
}

/// Returns a cluster whose former primary, node1, is down and cannot be rewound.
fn after_a_missed_copy() -> Cluster {
    let cluster = with_template(support::quick_cluster().toml("[rejoin]\nmode = \"rewind\""));
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    disconnect(&cluster, first, second);
    first.query(&assign(1, "lost")).unwrap();
    first.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    copy_and_change_template(second);
    cluster
}

#[test]
fn an_automatic_rebuild_waits_until_there_is_room() {
    let cluster = after_a_missed_copy();
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    let disk = Mounted::on(first.data_directory().unwrap());
    let space = rustix::fs::statvfs(first.data_directory().unwrap()).unwrap();
    disk.resize(&((space.f_blocks - space.f_bfree) * space.f_frsize + (16 << 20)).to_string());
    support::boot(first);
    await_notified_of(&cluster, first, second);
    await_status(&cluster, first, "free up space there first", true);
    let kept = "SELECT count(*) FROM accounts WHERE owner = 'lost'";
    eventually(&cluster, "the old data to be readable", || {
        first.query_one(kept).is_ok_and(|it| it == "1000")
    });
    disk.resize("512m");
    support::wait_followed(&cluster, second, &["node1"], within(120));
    assert_same_items(&cluster, second, first, "copied");
}

#[test]
fn a_member_that_was_away_during_a_copy_is_rebuilt_automatically() {
    let cluster = after_a_missed_copy();
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    support::boot(first);
    support::wait_followed(&cluster, second, &["node1"], within(60));
    assert_same_items(&cluster, second, first, "copied");
    let room = first.data_directory().unwrap().with_extension("pgfo");
    let kept: Vec<_> = pgfo_system::os::entries(&room).unwrap();
    assert!(kept.iter().any(|it| it.join("data/standby.signal").exists()), "{kept:?}");
    assert!(
        kept.iter().all(|it| !it.join("data/backup_label").exists()),
        "no rewind has changed the old data"
    );
}

#[test]
fn rewound_data_is_not_started_if_its_wal_has_a_copy() {
    let cluster = with_template(support::quick_cluster());
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    disconnect(&cluster, first, second);
    first.query(&assign(1, "lost")).unwrap();
    lose(&cluster, first, || {});
    copy_and_change_template(second);
    // The primary then has no database that the member lacks, so only the WAL that the rewind has brought shows the copy.
    second.query("DROP DATABASE copied").unwrap();
    assert_needs_rebuild(first, "a database was copied");
    assert_eq!(rejoin(first, &["--rebuild"]).0, 0);
    assert_same_items(&cluster, second, first, "source");
}

#[test]
fn a_copy_of_an_unchanged_template_permits_a_rewind() {
    let cluster = with_template(support::quick_cluster().setting("autovacuum = off"));
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    // Any session could write WAL for the template, by setting a hint bit.
    first.query("ALTER DATABASE source ALLOW_CONNECTIONS false").unwrap();
    support::checkpoint(first, second);
    disconnect(&cluster, first, second);
    first.query(&assign(1, "lost")).unwrap();
    lose(&cluster, first, || {});
    copy_database(second, "source");
    in_database(second, "copied", "DELETE FROM items WHERE generate_series > 10");
    assert_rewound(&cluster, second, first);
    assert_same_items(&cluster, second, first, "copied");
}

#[test]
fn a_base_backup_during_a_copy_is_repeated() {
    let cluster = with_template(support::quick_cluster());
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    let copying = "SELECT pid FROM pg_stat_progress_basebackup WHERE backup_streamed > 0";
    let (code, lines) = std::thread::scope(|scope| {
        let rebuild = scope.spawn(|| rejoin(second, &["--rebuild", "--max-rate", "10MB"]));
        let sender = || {
            first
                .query_one(copying)
                .map_err(|why| why.to_string())?
                .parse::<u32>()
                .map_err(|why| why.to_string())
        };
        let sender = cluster.wait_until("the backup to begin", within(30), sender).unwrap();
        support::signal(sender, Signal::STOP);
        copy_and_change_template(first);
        support::signal(sender, Signal::CONT);
        rebuild.join().unwrap()
    });
    assert!(code == 0 && format!("{lines:?}").contains("taking another base backup"), "{lines:?}");
    assert_same_items(&cluster, first, second, "copied");
}

/// The rewind of a standby begins at its own last restartpoint, so its recovery would copy the database again.
#[test]
fn a_standby_that_has_copied_a_database_since_its_restartpoint_is_rebuilt() {
    let cluster =
        with_accounts(support::quick_cluster().data(3).witness(2).setting("checkpoint_timeout = 1d"));
    let [first, second, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    third.stop_daemon().unwrap();
    copy_database(first, "template1");
    disconnect(&cluster, first, second);
    first.query(&assign(1, "lost")).unwrap();
    assert_same_accounts(&cluster, first, third);
    third.kill_node().unwrap();
    first.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    third.start_daemon().unwrap();
    await_notified_of(&cluster, third, second);
    assert_needs_rebuild(third, "a database was copied");
    assert_eq!(rejoin(third, &["--rebuild"]).0, 0);
    assert_same_accounts(&cluster, second, third);
}

/// Recovery from the new primary's restartpoint would copy the database again, from a template that has changed since.
#[test]
fn a_rewind_repeats_no_copy_of_a_database() {
    let cluster = with_template(support::quick_cluster());
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    second.stop_daemon().unwrap();
    copy_and_change_template(first);
    assert_same_accounts(&cluster, first, second);
    // The daemon's restartpoint cannot end.
    assert!(second.signal_titled(&["checkpointer"], Signal::STOP).unwrap());
    second.start_daemon().unwrap();
    cluster.wait_healthy(within(40)).unwrap();
    disconnect(&cluster, first, second);
    first.query(&assign(1, "lost")).unwrap();
    lose(&cluster, first, || {});
    let label = first.data_directory().unwrap().with_extension("pgfo").join("work/backup_label");
    std::thread::scope(|scope| {
        scope.spawn(|| assert_rewound(&cluster, second, first));
        eventually(&cluster, "the first rewind to end", || label.exists());
        second.signal_titled(&["checkpointer"], Signal::CONT).unwrap();
    });
    assert_same_items(&cluster, second, first, "copied");
}
