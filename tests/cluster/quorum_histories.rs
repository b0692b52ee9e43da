//! Under the policy `strict`, data that is older than the primary's, or on another timeline, never costs an acknowledged commit.

use crate::support::{self, await_primary_above, finish, within};
use pgfo_lab::testbed::{Cluster, Node, StopMode};
use serde_json::json;

const STRICT: &str = "[replication]\nmode = \"quorum\"\npolicy = \"strict\"";

/// Waits until `nodes` have recorded that exactly `standbys` confirm commits.
fn await_confirming(cluster: &Cluster, nodes: &[&Node], standbys: &[&str]) {
    let recorded = |node: &&Node| match node.status().map_err(|e| e.to_string())?.raw["replication"].take() {
        seen if seen["settled"] == true && seen["synchronous_standbys"] == json!(standbys) => Ok(()),
        seen => Err(format!("{}: {seen}", node.name())),
    };
    let seen = || nodes.iter().try_for_each(recorded);
    cluster.wait_until(&format!("{standbys:?} to confirm commits"), within(30), seen).unwrap();
}

fn await_true(cluster: &Cluster, node: &Node, query: &str) {
    let holds = || match node.query_one(query) {
        Ok(value) if value == "t" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until(query, within(30), holds).unwrap();
}

#[test]
fn a_restored_primary_fetches_the_newer_commits_from_the_witness() {
    let cluster = support::quick_cluster().data(2).witness(1).wal_store("").toml(STRICT).build().unwrap();
    let [primary, standby, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_confirming(&cluster, &[primary, witness], &["node2", "witness1"]);
    standby.kill_node().unwrap();
    await_confirming(&cluster, &[primary, witness], &["witness1"]);
    primary.back_up().unwrap();
    primary.query("CREATE TABLE after_the_backup AS SELECT generate_series(1, 1000)").unwrap();
    let term = primary.status().unwrap().term.0;

    primary.kill_node().unwrap();
    primary.restore_backup().unwrap();
    primary.start_services().unwrap();
    // The fence of the previous term may kill the postmaster, and the daemon starts no restored backup. A unit would restart it.
    let has_started = || match primary.is_in_recovery() {
        Err(_) if !primary.is_postgres_running() => primary.start_postgres(),
        other => other.map(drop),
    };
    cluster
        .wait_until("the backup to start", within(30), || has_started().map_err(|e| e.to_string()))
        .unwrap();
    let status = await_primary_above(&cluster, term, false, within(40));
    assert_eq!(status.primary.as_deref(), Some("node1"));
    assert_eq!(primary.query_one("SELECT count(*) FROM after_the_backup").unwrap(), "1000");
    finish(&cluster);
}

#[test]
fn a_winner_that_is_restored_before_its_promotion_fetches_the_newer_commits() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("").toml(STRICT);
    let cluster = builder.daemon_environment("PGFO_DIE", "@{dir}/die").build().unwrap();
    let [primary, winner, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_confirming(&cluster, &[primary, winner, witness], &["node2", "witness1"]);
    winner.back_up().unwrap();
    primary.query("CREATE TABLE after_the_backup AS SELECT generate_series(1, 1000)").unwrap();
    let written = primary.query_one("SELECT pg_current_wal_flush_lsn()").unwrap();
    await_true(
        &cluster,
        primary,
        &format!("SELECT count(*) = 2 FROM pg_stat_replication WHERE flush_lsn >= '{written}'"),
    );
    let term = primary.status().unwrap().term.0;

    let order = winner.dir().join("die");
    std::fs::write(&order, "STORED:PromotionOrderedOf").unwrap();
    primary.kill_node().unwrap();
    let has_died = || if order.exists() { Err("it runs".to_owned()) } else { Ok(()) };
    cluster.wait_until("the winner's daemon to die", within(30), has_died).unwrap();
    winner.kill_node().unwrap();
    winner.restore_backup().unwrap();
    winner.start_postgres().unwrap();
    winner.start_daemon().unwrap();

    await_primary_above(&cluster, term, false, within(60));
    assert_eq!(winner.query_one("SELECT count(*) FROM after_the_backup").unwrap(), "1000");
    finish(&cluster);
}

/// A WAL receiver reports the end of its own WAL as flushed, also if that WAL lies past the fork.
#[test]
fn a_diverged_former_primary_releases_no_commit() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1).toml(STRICT));
    let [former, successor, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_confirming(&cluster, &[former, successor, witness], &["node2"]);
    let (term, conninfo) =
        (former.status().unwrap().term.0, successor.query_one("SHOW primary_conninfo").unwrap());

    // Only the primary gets this WAL.
    former.signal_titled(&["walsender"], pgfo_lab::testbed::Signal::STOP).unwrap();
    former
        .query("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'bulk', repeat('x', 4000000))")
        .unwrap();
    former.kill_node().unwrap();
    await_primary_above(&cluster, term, false, within(30));

    // The former primary comes back without its daemon, and with a setting that leads to the successor under its own name.
    let [old_port, new_port] = [former, successor].map(|node| node.postgres_port().unwrap().to_string());
    let leftover = format!("{} application_name=node1", conninfo.replace(&old_port, &new_port));
    let data = former.data_directory().unwrap();
    let settings = std::fs::read_to_string(data.join("postgresql.auto.conf")).unwrap();
    let settings = format!("{settings}primary_conninfo = '{}'\n", leftover.replace('\'', "''"));
    std::fs::write(data.join("postgresql.auto.conf"), settings).unwrap();
    std::fs::write(data.join("standby.signal"), "").unwrap();
    std::thread::scope(|scope| {
        let commit = scope.spawn(|| {
            successor
                .session()?
                .query("CREATE TABLE needs_a_second_copy ()", std::time::Duration::from_secs(120))
        });
        let waits =
            "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'CREATE%'";
        await_true(&cluster, successor, waits);
        former.start_postgres().unwrap();
        let has_connected = || match former.postgres_log_tail() {
            log if log.contains("forked off current database system timeline") => Ok(()),
            log => Err(log),
        };
        cluster.wait_until("node1 to ask node2 for WAL", within(30), has_connected).unwrap();
        assert_eq!(successor.query_one(waits).unwrap(), "t");

        // The commit completes once the data has been rewound.
        former.stop_postgres(StopMode::Fast).unwrap();
        former.start_services().unwrap();
        let config = former.config_file();
        let rejoined = || match support::pgfo(former, &["rejoin", "--config", config.to_str().unwrap()]) {
            (0, _) => Ok(()),
            (_, said) => Err(said),
        };
        cluster.wait_until("node1 to rejoin", within(60), rejoined).unwrap();
        commit.join().unwrap().unwrap();
    });
    await_true(&cluster, former, "SELECT to_regclass('needs_a_second_copy') IS NOT NULL");
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn a_survivor_with_a_new_log_fetches_from_the_witness_before_it_accepts_a_loss() {
    let cluster = support::quick_cluster().data(2).witness(1).wal_store("").toml(STRICT).build().unwrap();
    let [primary, survivor, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    await_confirming(&cluster, &[primary, witness], &["node2", "witness1"]);
    survivor.kill_node().unwrap();
    await_confirming(&cluster, &[primary, witness], &["witness1"]);
    primary.query("CREATE TABLE only_in_the_store AS SELECT generate_series(1, 1000)").unwrap();
    primary.kill_node().unwrap();

    let mark = witness.log_mark();
    std::fs::remove_dir_all(survivor.event_log()).unwrap();
    survivor.start_services().unwrap();
    let config = survivor.config_file();
    let adopt = ["adopt", "node2", "--others-are-gone", "--accept-data-loss", "--yes"];
    let adopted =
        || match support::pgfo(survivor, &[&adopt[..], &["--config", config.to_str().unwrap()]].concat()) {
            (0, _) => Ok(()),
            (_, said) => Err(said),
        };
    cluster.wait_until("node2 to be adopted", within(60), adopted).unwrap();
    assert_eq!(survivor.query_one("SELECT count(*) FROM only_in_the_store").unwrap(), "1000");
    // The removed witness cannot know what the survivor has fetched.
    support::await_said(&cluster, witness, mark, "the WAL store has set aside WAL");
}
