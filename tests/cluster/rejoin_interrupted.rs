//! A rewind loses its source, and continues with the next primary.

use crate::histories::eventually;
use crate::rejoin::await_notified_of;
use crate::support;

use pgfo_lab::testbed::{Cluster, Node, Session};
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Child;
use support::rejoin::{ACCOUNTS, assert_rewound, assert_same_accounts, assign, past_the_fork, rejoin, said};
use support::{finish, healthy, within};

const QUERY_WITHIN: std::time::Duration = std::time::Duration::from_secs(20);

/// Replaces the member's `pg_rewind` with a script. While the file `hold` exists, it waits after a rewind, and creates `held`.
fn wrap_rewind(cluster: &Cluster, node: &Node) {
    let (real, bin) = (cluster.sandbox().postgres().dir(), node.dir().join("bin"));
    fs::create_dir(&bin).unwrap();
    for name in
        fs::read_dir(real).unwrap().map(|entry| entry.unwrap().file_name()).filter(|it| it != "pg_rewind")
    {
        symlink(real.join(&name), bin.join(name)).unwrap();
    }
    let script = format!(
        "#!/bin/sh\n{}/pg_rewind \"$@\" || exit\ncase \"$*\" in *--dry-run*|--version) exit;; esac\n\
         cd {}; touch held; while test -e hold; do sleep 0.05; done\n",
        real.display(),
        node.dir().display()
    );
    fs::write(bin.join("pg_rewind"), script).unwrap();
    fs::set_permissions(bin.join("pg_rewind"), fs::Permissions::from_mode(0o755)).unwrap();
    let config = fs::read_to_string(node.config_file()).unwrap();
    fs::write(node.config_file(), config.replace(real.to_str().unwrap(), bin.to_str().unwrap())).unwrap();
}

fn spawn_rejoin(node: &Node) -> Child {
    node.spawn_pgfo(&["rejoin", "--json", "--config", &node.config_file().to_string_lossy()]).unwrap()
}

/// node1 changes two ranges of accounts, and is lost. node2 has received `for_source` of them, and takes over. node3 has received
/// `for_next`, and is down. node2 then changes the same blocks.
fn diverged(for_source: u32, for_next: u32) -> Cluster {
    let cluster = healthy(support::quick_cluster().data(3).witness(2).small_wal_segments());
    let [old, source, next] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    old.query(ACCOUNTS).unwrap();
    for range in 0..2 {
        for (standby, _) in
            [(source, for_source), (next, for_next)].into_iter().filter(|(_, it)| *it == range)
        {
            support::wait_received(&cluster, old, standby);
            standby.kill_node().unwrap();
        }
        old.query(&assign(range, "old")).unwrap();
        // A rewind begins at the last checkpoint before its fork point.
        old.query("CHECKPOINT").unwrap();
    }
    old.kill_node().unwrap();
    wrap_rewind(&cluster, old);
    adopt(&cluster, source);
    source.query(&format!("{}; {}", assign(0, "source"), assign(1, "source"))).unwrap();
    old.start_daemon().unwrap();
    await_notified_of(&cluster, old, source);
    cluster
}

/// Starts a member, and makes it the primary, whatever it lacks.
fn adopt(cluster: &Cluster, node: &Node) {
    node.start_postgres().unwrap();
    node.start_daemon().unwrap();
    let config = node.config_file();
    let adopted = cluster.wait_until("the member to be adopted", within(60), || {
        if matches!(node.is_in_recovery(), Ok(false)) {
            return Ok(());
        }
        Err(support::pgfo(
            node,
            &["adopt", node.name(), "--accept-data-loss", "--config", &config.to_string_lossy()],
        )
        .1)
    });
    adopted.unwrap();
    await_notified_of(cluster, node, node);
}

/// node2 is lost when `pg_rewind` has copied its blocks to node1, and node3 takes over. Returns node1 and node3.
fn lose_source(cluster: &Cluster) -> (&Node, &Node) {
    let [old, source, next] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    fs::write(old.dir().join("hold"), "").unwrap();
    let mut child = spawn_rejoin(old);
    eventually(cluster, "the blocks to be copied", || old.dir().join("held").exists());
    source.kill_node().unwrap();
    fs::remove_file(old.dir().join("hold")).unwrap();
    assert!(!child.wait().unwrap().success());
    adopt(cluster, next);
    await_notified_of(cluster, old, next);
    (old, next)
}

#[test]
fn a_later_fork_leaves_no_block_of_the_former_source() {
    let cluster = diverged(0, 1);
    let (old, primary) = lose_source(&cluster);
    let (code, lines) = rejoin(old, &["--in-turn"]);
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"rewind".into()), "{lines:?}");
    assert_same_accounts(&cluster, primary, old);
}

/// R4: the rewind discards more than was planned.
#[test]
fn an_earlier_fork_needs_a_new_verdict_and_a_new_report() {
    let cluster = diverged(1, 0);
    let (old, primary) = lose_source(&cluster);
    let config = fs::read_to_string(old.config_file()).unwrap();
    fs::write(old.config_file(), config + "\n[rejoin]\nloss_max = \"1kB\"\n").unwrap();
    let (code, lines) = rejoin(old, &["--in-turn"]);
    assert_eq!(code, 5, "{lines:?}");
    assert_eq!(assert_rewound(&cluster, primary, old)["loss"]["tables"][0]["updated"], 2000);
}

#[test]
fn an_automatic_rejoin_replaces_data_whose_rewind_cannot_continue() {
    let cluster = diverged(1, 1);
    let (old, primary) = lose_source(&cluster);
    fs::remove_dir_all(old.data_directory().unwrap().with_extension("pgfo").join("before")).unwrap();
    let (code, lines) = rejoin(old, &["--in-turn"]);
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"base-backup".into()), "{lines:?}");
    assert_same_accounts(&cluster, primary, old);
}

/// The rewound data needs WAL that the next primary never had. Its pages may have the source's hint bits about that WAL, which a second
/// rewind would keep.
#[test]
fn data_that_loses_its_source_before_its_first_start_is_replaced() {
    let cluster = diverged(0, 1);
    let [old, source, primary] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let config = fs::read_to_string(old.config_file()).unwrap();
    fs::write(old.config_file(), config.replace("[postgres]\n", "[postgres]\nstart_command = 'false'\n"))
        .unwrap();
    let mut child = spawn_rejoin(old);
    let mut session = source.session().unwrap();
    while child.try_wait().unwrap().is_none() {
        session
            .query("UPDATE accounts SET owner = 'busy' WHERE id = 0; SELECT pg_sleep(0.005)", QUERY_WITHIN)
            .unwrap();
    }
    assert!(old.data_directory().unwrap().join("backup_label").exists());
    fs::write(old.config_file(), config).unwrap();
    source.kill_node().unwrap();
    adopt(&cluster, primary);
    await_notified_of(&cluster, old, primary);
    let (code, lines) = rejoin(old, &[]);
    assert!(code == 5 && said(&lines, "result")["why"].to_string().contains("hint bits"), "{lines:?}");
    let (code, lines) = rejoin(old, &["--in-turn"]);
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"base-backup".into()), "{lines:?}");
    assert_same_accounts(&cluster, primary, old);
}

/// The source's host vanishes without closing the connection on which `pg_rewind` waits.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_rewind_ends_when_its_source_is_silent() {
    let cluster = healthy(support::quick_cluster().data(3).networks());
    let old = cluster.node("node1");
    old.query(ACCOUNTS).unwrap();
    cluster.data_nodes().skip(1).for_each(|standby| support::wait_received(&cluster, old, standby));
    let primary = past_the_fork(&cluster, &assign(0, "old"));
    let (holder, mut child) = begin_dry_run(&cluster, primary, old);
    cluster.cut("node1", primary.name()).unwrap();
    let ended = cluster
        .wait_until("the rejoin to end", within(60), || child.try_wait().unwrap().ok_or_else(String::new));
    assert_eq!(ended.unwrap().code(), Some(70));
    drop(holder);
    cluster.restore_link("node1", primary.name()).unwrap();
    assert_rewound(&cluster, primary, old);
    finish(&cluster);
}

/// Starts a rejoin, whose `pg_rewind` waits for the primary until the returned session ends.
pub(crate) fn begin_dry_run(cluster: &Cluster, primary: &Node, node: &Node) -> (Session, Child) {
    // Only `pg_rewind` calls this variant of the function.
    let waits = "ALTER FUNCTION pg_read_binary_file(text) RENAME TO pg_read_whole; \
        CREATE FUNCTION pg_catalog.pg_read_binary_file(text) RETURNS bytea LANGUAGE sql SECURITY DEFINER \
        AS 'SELECT pg_advisory_xact_lock_shared(1); SELECT pg_read_whole($1)'; SELECT pg_advisory_lock(1)";
    let mut holder = primary.session().unwrap();
    holder.query(waits, QUERY_WITHIN).unwrap();
    await_notified_of(cluster, node, primary);
    let child = spawn_rejoin(node);
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory' AND application_name = 'pgfo rejoin'";
    eventually(cluster, "the dry run to begin", || primary.query_one(waiting).unwrap() == "1");
    (holder, child)
}
