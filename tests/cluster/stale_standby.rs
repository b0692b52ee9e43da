//! A standby that lacks more than 16 MB does not take over from an old primary whose data is intact (E14).

use crate::support;

use pgfo_lab::testbed::{Builder, Cluster, Node, Signal, StopMode};
use serde_json::Value;
use support::{await_primary_above, finish, healthy, pgfo, signal, wait_received, within};

const ROWS: &str = "30000";

fn two_and_a_witness() -> Builder {
    support::quick_cluster().data(2).witness(1).setting("wal_keep_size = 256MB")
}

/// Commits about 54 MB of WAL.
fn load(primary: &Node) {
    let rows = format!("SELECT g, repeat('x', 1800) FROM generate_series(1, {ROWS}) g");
    primary.query(&format!("CREATE TABLE orders AS {rows}")).unwrap();
}

/// Makes the primary refuse replication connections, as a faulty `pg_hba.conf` does.
fn refuse_replication(cluster: &Cluster, primary: &Node) {
    wait_received(cluster, primary, cluster.node("node2"));
    let path = primary.query_one("SHOW hba_file").unwrap();
    let rules = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("host replication all all reject\nlocal replication all reject\n{rules}"))
        .unwrap();
    primary.query("SELECT pg_reload_conf()").unwrap();
    let refused = || {
        primary
            .query("SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
            .map_err(|e| e.to_string())?;
        let log = cluster.node("node2").postgres_log_tail();
        if log.contains("rejects replication connection") { Ok(()) } else { Err(log) }
    };
    cluster.wait_until("the standby to be refused", within(15), refused).unwrap();
}

fn await_status(cluster: &Cluster, node: &Node, what: &str, good: impl Fn(&Value) -> bool) -> Value {
    let seen = || match node.status().map_err(|e| e.to_string())?.raw {
        status if good(&status) => Ok(status),
        status => Err(status.to_string()),
    };
    cluster.wait_until(what, within(20), seen).unwrap()
}

fn assert_elected_again(cluster: &Cluster, above: u64) {
    let status = await_primary_above(cluster, above, false, within(40));
    assert_eq!(status.primary.as_deref(), Some("node1"));
    assert_eq!(cluster.node("node1").query_one("SELECT count(*) FROM orders").unwrap(), ROWS);
}

/// The crash follows the commit at once, so the daemon's last probe may not have seen that WAL.
#[test]
fn a_crashed_primary_is_elected_again_instead_of_a_stale_standby() {
    let cluster = healthy(two_and_a_witness());
    let primary = cluster.node("node1");
    let term = primary.status().unwrap().term.0;
    let sender: u32 = primary.query_one("SELECT pid FROM pg_stat_replication").unwrap().parse().unwrap();
    signal(sender, Signal::STOP);
    load(primary);
    primary.kill_postmaster().unwrap();
    assert_elected_again(&cluster, term);
    finish(&cluster);
}

#[test]
fn status_says_what_a_failover_would_lose_and_a_stopped_primary_is_started_again() {
    let cluster = healthy(two_and_a_witness());
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let before = primary.status().unwrap();
    assert_eq!(before.raw["failover_loss"], Value::Null);
    refuse_replication(&cluster, primary);
    load(primary);
    for node in cluster.nodes() {
        let loses = |status: &Value| status["failover_loss"]["bytes"].as_u64() > Some(50_000_000);
        let status = await_status(&cluster, node, "the loss to be reported", loses);
        assert_eq!(status["failover_loss"]["standby"], "node2");
    }
    let (code, said) = pgfo(standby, &["status", "--config", standby.config_file().to_str().unwrap()]);
    // The exact amount depends on the primary's last report.
    let lost = said.split_once("a failover now would lose ").and_then(|(_, rest)| rest.split_once(" MB"));
    let megabytes = lost.and_then(|(number, _)| number.parse::<u64>().ok());
    assert!(code == 1 && megabytes >= Some(50_000_000 >> 20), "{said}");

    primary.stop_postgres(StopMode::Fast).unwrap();
    assert_elected_again(&cluster, before.term.0);
    finish(&cluster);
}

#[test]
fn the_operator_can_promote_a_stale_standby_when_the_old_primary_does_not_start() {
    let cluster = healthy(two_and_a_witness());
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    refuse_replication(&cluster, primary);
    load(primary);
    let settings = primary.data_directory().unwrap().join("postgresql.auto.conf");
    std::fs::write(settings, "shared_preload_libraries = 'missing'\n").unwrap();
    primary.kill_postmaster().unwrap();
    let names_the_way_out = |status: &Value| status["complaints"].to_string().contains("`pgfo adopt node2`");
    await_status(&cluster, standby, "status to name the way out", names_the_way_out);
    assert!(standby.is_in_recovery().unwrap());

    let (code, said) =
        pgfo(standby, &["adopt", "node2", "--config", standby.config_file().to_str().unwrap()]);
    assert_eq!(code, 0, "{said}");
    assert_eq!(cluster.wait_primary(Some("node1"), within(20)).unwrap().name(), "node2");
    finish(&cluster);
}
