//! The recipe in `docs/sizing.md` warms the cache of a successor.

use crate::support::switchover::{ready, switch_over};
use crate::support::{self, within};
use pgfo_lab::testbed::Node;
use serde_json::Value;
use std::process::Command;

/// Returns the page's first block of code in this language.
fn block(language: &str) -> &'static str {
    let (_, rest) = include_str!("../../docs/sizing.md").split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// Reads the table `hot`, and returns how many of its blocks were in the shared buffers and how many were not.
fn hits_and_misses(node: &Node) -> (u64, u64) {
    let plan = node.query_one("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT FROM hot").unwrap();
    let plan = &serde_json::from_str::<Value>(&plan).unwrap()[0]["Plan"];
    (plan["Shared Hit Blocks"].as_u64().unwrap(), plan["Shared Read Blocks"].as_u64().unwrap())
}

#[test]
fn only_a_warmed_successor_has_the_hot_table_in_its_cache() {
    // The table is frozen before the standbys are copied, so no WAL record brings it into their buffers.
    let builder = support::cluster_with_daemons()
        .setting("autovacuum = off")
        .setup_sql("CREATE TABLE hot AS SELECT repeat('x', 1900) FROM generate_series(1, 4 * 300)")
        .setup_sql("VACUUM FREEZE hot");
    let cluster = support::healthy(builder);
    let [old, warm, cold] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let databases = ["template1", "postgres"];
    for database in databases {
        old.session_in(database).unwrap().query(block("sql"), std::time::Duration::from_secs(60)).unwrap();
    }
    old.query("CREATE TABLE shorter AS SELECT 1 n; CREATE UNLOGGED TABLE unlogged AS SELECT 1").unwrap();
    let await_true = |sql: &str| {
        let is_true = || match warm.query_one(sql) {
            Ok(answer) if answer == "t" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        cluster.wait_until(sql, within(10), is_true).unwrap();
    };
    await_true("SELECT to_regclass('shorter') IS NOT NULL");
    let (hits, blocks) = hits_and_misses(old);
    assert!(hits == 0 && blocks >= 300, "{hits} hits, {blocks} misses");

    // The primary now caches a relation and blocks that the standby lacks, as if they had just been dropped and truncated.
    await_true("SELECT pg_wal_replay_pause() IS NOT NULL AND pg_get_wal_replay_pause_state() = 'paused'");
    old.query("CREATE TABLE missing AS SELECT 1; INSERT INTO shorter SELECT generate_series(1, 2000)")
        .unwrap();
    let address =
        |node: &Node| format!("host=127.0.0.1 port={} user=postgres", node.postgres_port().unwrap());
    let output = Command::new("bash")
        .args(["-c", block("bash"), "warm-cache", &address(old), &address(warm)])
        .args(databases)
        .env("PATH", format!("{}:/usr/bin:/bin", cluster.sandbox().postgres().dir().display()))
        .output()
        .unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    warm.query("SELECT pg_wal_replay_resume()").unwrap();
    old.query("DROP TABLE unlogged").unwrap();

    for (from, to, expected) in [(old, warm, (blocks, 0)), (warm, cold, (0, blocks))] {
        ready(from, to.name());
        let (code, text) = switch_over(from, &["--to", to.name(), "--drain", "0"]);
        assert_eq!(code, 0, "{text}");
        assert_eq!(hits_and_misses(to), expected, "on {}", to.name());
    }
    support::finish(cluster);
}
