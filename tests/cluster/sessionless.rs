//! A standby that grants no session is elected, follows and rejoins like any other (E21), and a failover leaves the settings of
//! the members alone that it does not need.

use crate::support::{self, await_primary_above, finish, within, writing};
use crate::wal_store::{await_status, await_synchronous};
use pgfo_events::{Event, Observation};
use pgfo_lab::testbed::{Builder, Cluster, Node, StopMode};
use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

const NO_SESSION: &str = "grants no session";
const SUBTRANSACTIONS: &str = "BEGIN; DO $$ BEGIN FOR i IN 1..100 LOOP \
    BEGIN INSERT INTO marks DEFAULT VALUES; EXCEPTION WHEN unique_violation THEN END; END LOOP; END $$";
const STATEMENT_MAX: Duration = Duration::from_secs(30);

fn build(builder: Builder) -> Cluster {
    let builder = builder.setting("max_prepared_transactions = 2").setup_sql("CREATE TABLE marks ()");
    let strict = "[replication]\nmode = \"quorum\"\npolicy = \"strict\"\n[rejoin]\nmode = \"rewind\"";
    let cluster = builder.toml(strict).build().unwrap();
    cluster.wait_quorum(2, within(30)).unwrap();
    cluster
}

fn with_witness() -> Builder {
    support::quick_cluster().data(2).witness(1).wal_store("")
}

fn configure(node: &Node, line: &str) {
    let file = node.data_directory().unwrap().join("postgresql.conf");
    writeln!(std::fs::File::options().append(true).open(file).unwrap(), "{line}").unwrap();
}

/// Lets the next recovery of every member begin here.
fn checkpoint(cluster: &Cluster) {
    let primary = cluster.node("node1");
    primary.query("CHECKPOINT").unwrap();
    let redo = |node: &Node| node.query_one("SELECT redo_lsn FROM pg_control_checkpoint()").unwrap();
    for standby in cluster.data_nodes().skip(1) {
        let reached = || {
            standby.query("CHECKPOINT").unwrap();
            if redo(standby) == redo(primary) { Ok(()) } else { Err(redo(standby)) }
        };
        cluster.wait_until("a restartpoint", within(20), reached).unwrap();
    }
}

/// Crashes a standby, which its daemon starts again.
fn restart_without_sessions(cluster: &Cluster, standby: &Node) {
    standby.stop_postgres(StopMode::Immediate).unwrap();
    await_status(cluster, cluster.node("node1"), &format!("this standby {NO_SESSION}"), true);
    support::wait_member(cluster, (standby, standby.name()), "streaming", within(20), |it| {
        it["state"] == "streaming"
    });
    assert!(standby.session().is_err());
}

fn successor(cluster: &Cluster, term: u64) -> &Node {
    cluster.node(&await_primary_above(cluster, term, false, within(40)).primary.unwrap())
}

/// All hosts fail during the transaction that `sql` leaves open.
fn outlasts_an_outage(sql: &str) {
    let cluster = build(with_witness());
    let (first, client) = (cluster.node("node1"), writing(&cluster));
    let (term, mut open) = (first.status().unwrap().term.0, first.session().unwrap());
    open.query(sql, STATEMENT_MAX).unwrap();
    if sql == SUBTRANSACTIONS {
        checkpoint(&cluster);
    }
    client.wait_acks(5, within(20)).unwrap();
    cluster.nodes().iter().rev().for_each(|node| node.kill_node().unwrap());
    cluster.start_daemons().unwrap();
    let primary = successor(&cluster, term);
    client.wait_acks(20, within(30)).unwrap();
    assert_eq!(client.lost(primary).unwrap(), []);
    assert!(client.stop().acked() >= 20);
    cluster.wait_quorum(2, within(60)).unwrap();
    assert_eq!(primary.query_one("SELECT count(*) FROM marks").unwrap(), "0");
    support::assert_same_contents(&cluster);
    finish(&cluster);
    let records = support::history::records(&cluster, primary.name());
    assert!(records.iter().any(|it| matches!(it.event, Event::Observed(Observation::SessionsBegan { .. }))));
}

#[test]
fn a_primary_is_elected_after_an_outage_during_many_subtransactions() {
    outlasts_an_outage(SUBTRANSACTIONS);
}

#[test]
fn a_primary_is_elected_after_an_outage_while_a_catalog_is_locked() {
    outlasts_an_outage("BEGIN; LOCK pg_attribute");
}

/// The logins stand for those that the members have given up.
#[test]
fn logins_that_wait_for_a_locked_catalog_do_not_use_up_the_connections() {
    let cluster = build(with_witness().setting("max_connections = 200"));
    let first = cluster.node("node1");
    // A slow probe would otherwise lead to a failover, because its retries need a login.
    support::expect(first, "pause", 0);
    let mut open = first.session().unwrap();
    open.query("BEGIN; LOCK pg_attribute", STATEMENT_MAX).unwrap();
    let mut waiting = || -> BTreeSet<_> {
        open.query("SELECT pid FROM pg_locks WHERE NOT granted", STATEMENT_MAX).unwrap().into_iter().collect()
    };
    let abandoned = std::thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| assert!(first.session_as("pgfo").is_err()));
        }
        let are_many = || Some(waiting()).filter(|it| it.len() >= 20).ok_or_else(String::new);
        cluster.wait_until("the logins to wait", within(10), are_many).unwrap()
    });
    // The sessions that were open before the lock keep waiting.
    let are_gone = || (waiting().intersection(&abandoned).count() < 12).then_some(()).ok_or_else(String::new);
    cluster.wait_until("the waiting logins to end", within(20), are_gone).unwrap();
    open.query("ROLLBACK", STATEMENT_MAX).unwrap();
    support::expect(first, "resume", 0);
    cluster.wait_quorum(2, within(60)).unwrap();
    finish(cluster);
}

/// The prepared transaction outlasts the failover, so the other members follow and rejoin without sessions too.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn members_follow_and_rejoin_while_a_prepared_transaction_keeps_them_closed() {
    let cluster = build(support::quick_cluster());
    let (first, client) = (cluster.node("node1"), writing(&cluster));
    first.query(&format!("{SUBTRANSACTIONS}; PREPARE TRANSACTION 'batch'")).unwrap();
    checkpoint(&cluster);
    cluster.data_nodes().skip(1).for_each(|standby| restart_without_sessions(&cluster, standby));
    await_synchronous(&cluster, first, "node2 node3");
    let term = first.status().unwrap().term.0;
    assert!(first.signal_titled(&["walsender"], rustix::process::Signal::STOP).unwrap());
    first.query("SET synchronous_commit = local; INSERT INTO marks DEFAULT VALUES").unwrap();
    first.kill_node().unwrap();
    let primary = successor(&cluster, term);
    client.wait_acks(20, within(30)).unwrap();
    assert_eq!(client.lost(primary).unwrap(), []);
    assert!(client.stop().acked() >= 20);
    first.start_daemon().unwrap();
    let others: Vec<_> = cluster.data_nodes().map(Node::name).filter(|it| *it != primary.name()).collect();
    cluster.wait_streaming(primary, 2, within(90)).unwrap();
    await_synchronous(&cluster, primary, &others.join(" "));
    primary.query("COMMIT PREPARED 'batch'").unwrap();
    primary.query("CHECKPOINT").unwrap();
    cluster.wait_quorum(2, within(60)).unwrap();
    assert_eq!(first.query_one("SELECT count(*) FROM marks").unwrap(), "100");
    support::assert_same_contents(&cluster);
    finish(cluster);
}

#[test]
fn a_standby_without_hot_standby_serves_no_reads_but_fetches_wal_and_takes_over() {
    let cluster = build(with_witness().http());
    let (first, second, client) = (cluster.node("node1"), cluster.node("node2"), writing(&cluster));
    configure(second, "hot_standby = off\nupdate_process_title = off");
    restart_without_sessions(&cluster, second);
    assert_eq!(support::http::get(second, "/replica").unwrap().status, 503);
    configure(second, "work_mem = '64 megs'");
    await_status(&cluster, first, "cannot check without a session", true);
    let file = second.data_directory().unwrap().join("postgresql.conf");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("64 megs", "64MB")).unwrap();
    await_status(&cluster, first, "cannot check without a session", false);
    await_synchronous(&cluster, first, "node2 witness1");
    // The freeze has to end this receiver, and only the witness gets the next commits.
    assert!(second.signal_titled(&["walreceiver"], rustix::process::Signal::STOP).unwrap());
    first.query("SELECT pg_switch_wal()").unwrap();
    client.wait_acks(20, within(20)).unwrap();
    let term = first.status().unwrap().term.0;
    first.kill_node().unwrap();
    assert_eq!(successor(&cluster, term).name(), "node2");
    client.wait_acks(20, within(30)).unwrap();
    assert_eq!(client.lost(second).unwrap(), []);
    await_synchronous(&cluster, second, "witness1");
    await_status(&cluster, second, NO_SESSION, false);
    assert!(client.stop().acked() >= 20);
    finish(cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_failover_keeps_a_mistyped_delay_and_the_lines_of_a_member_that_it_does_not_need() {
    let cluster = support::healthy(support::quick_cluster().data(4).witness(1));
    let lines = [("node3", "recovery_min_apply_delay = 1 h"), ("node4", "wal_keep_segments = 64")];
    lines.iter().for_each(|(name, line)| configure(cluster.node(name), line));
    let term = cluster.node("node1").status().unwrap().term.0;
    cluster.node("node1").kill_postmaster().unwrap();
    let primary = successor(&cluster, term);
    for (name, line) in lines {
        let file = cluster.node(name).data_directory().unwrap().join("postgresql.conf");
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text.lines().last(), Some(line));
        std::fs::write(file, text.replace(line, "")).unwrap();
        cluster.node(name).query("SELECT pg_reload_conf()").unwrap();
    }
    support::wait_followed(&cluster, primary, &["node3", "node4"], within(60));
    finish(cluster);
}
