//! What clients and server-wide settings must not prevent: a bounded shutdown, a session for pgfo, and a view of waiting commits.

use crate::support_pg::{Cluster, deadline};
use pgfo_postgres::{
    Awaited, CommitQueue, Connector, Link, NO_TIMEOUTS, Postmaster, ProbeOutcome, Prober, Shutdown,
    ShutdownLimits,
};
use rustix::process::{Pid, Signal, kill_process};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

fn signal(cluster: &Cluster, backend_type: &str, signal: Signal) {
    let pid = cluster.sql(&format!("SELECT pid FROM pg_stat_activity WHERE backend_type = '{backend_type}'"));
    kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), signal).unwrap();
}

async fn value(link: &Link, sql: &str) -> String {
    link.rows(sql, deadline(20_000)).await.unwrap().remove(0).remove(0).unwrap()
}

#[tokio::test]
async fn rejected_and_silent_connections_do_not_extend_a_shutdown() {
    let primary = Cluster::primary();
    let standby = Cluster::standby_of(&primary);
    signal(&standby, "walreceiver", Signal::STOP);
    let (data, connector, mut steps) = (primary.data(), primary.connector(), Vec::new());
    let postmaster = Postmaster::open(&data).unwrap();
    let shutdown = Shutdown::request(&data, &postmaster, ShutdownLimits::RESTART).unwrap();
    let _silent = std::net::TcpStream::connect(("127.0.0.1", primary.port)).unwrap();
    let connecting = async {
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(25) {
            let _rejected = connector.open(None, deadline(1_000)).await;
            tokio::task::yield_now().await;
        }
    };
    let forced = tokio::select! {
        ended = shutdown.complete(|step| steps.push(step)) => ended.unwrap(),
        () = connecting => panic!("the shutdown goes on:\n{}", primary.log()),
    };
    let is_immediate = steps.iter().any(|step| step.ends_with("requesting an immediate shutdown"));
    assert_eq!(forced.is_some(), is_immediate, "{steps:?}");
    assert!(steps[0].ends_with("terminating the WAL senders"), "{steps:?}");
    assert!(pgfo_system::control_file::ControlFile::read(&data).unwrap().is_shut_down(), "{steps:?}");
    crate::support_pg::reap(postmaster.pid());
}

#[tokio::test]
async fn needed_sessions_get_in_while_clients_hold_every_connection() {
    let cluster = Cluster::primary();
    cluster.stop("fast");
    cluster.start_with("-c max_connections=5 -c max_wal_senders=4");
    let connector = cluster.connector();
    let mut prober = Prober::new(connector.clone(), Duration::ZERO);
    prober.probe(true, deadline(20_000)).await;
    let (mut clients, began) = (Vec::new(), Instant::now());
    while clients.len() < 4 {
        assert!(began.elapsed() < PATIENCE);
        clients.extend(connector.open(None, deadline(20_000)).await);
    }
    let probe = prober.probe(false, deadline(20_000)).await;
    assert!(probe.is_full && matches!(probe.outcome, ProbeOutcome::Answered(_)), "{probe:?}");

    let mut session = cluster.session();
    assert!(!session.ask(deadline(20_000)).await.unwrap().in_recovery);
    assert!(connector.provide_slot("slot", "node2", deadline(20_000)).await.unwrap());
    assert!(!session.drop_idle_slot(r"it's\", deadline(20_000)).await.unwrap());
    assert!(session.drop_slot("missing", deadline(20_000)).await.is_err());
    assert!(session.drop_idle_slot("slot", deadline(20_000)).await.unwrap(), "an error ends no session");
    let facts = pgfo_postgres::before_switchover(connector.clone(), &[], deadline(20_000)).await.unwrap();
    assert_eq!((facts.prepared, facts.most_behind), (0, None));

    let mut relayed = Vec::new();
    while relayed.len() < 2 {
        assert!(began.elapsed() < PATIENCE);
        relayed.extend(connector.open_needed(None, deadline(20_000)).await);
    }
    assert!(relayed.iter().all(Link::is_relayed));
    let refused = connector.open_needed(None, deadline(20_000)).await.unwrap_err();
    assert_eq!(refused.outcome, ProbeOutcome::TooManyClients, "one WAL sender is left to the standbys");
}

#[tokio::test]
async fn no_timeout_of_the_server_applies_to_a_session() {
    const TIMEOUTS: &str =
        "FROM pg_settings WHERE name ~ '^(statement|lock|idle_.*session|transaction)_timeout$'";
    let cluster = Cluster::primary();
    for name in cluster.sql(&format!("SELECT name {TIMEOUTS}")).lines() {
        cluster.set(name, "1h");
    }
    let in_force = format!("SELECT count(*) {TIMEOUTS} AND setting <> '0'");
    let own = Connector::new(cluster.conninfo("options='-c lock_timeout=5'")).unwrap();
    assert_eq!(value(&own.open(None, deadline(20_000)).await.unwrap(), &in_force).await, "0");
    let plain = cluster.connector().without_settings().open(None, deadline(20_000)).await.unwrap();
    assert_ne!(value(&plain, &in_force).await, "0");
    assert!(plain.rows(NO_TIMEOUTS, deadline(20_000)).await.unwrap().is_empty());
    assert_eq!(value(&plain, &in_force).await, "0");
}

#[tokio::test]
async fn the_queue_shows_for_whom_commits_wait() {
    let primary = Cluster::primary();
    let standby = Cluster::standby_of(&primary);
    let mut prober = Prober::new(primary.connector(), PATIENCE);
    prober.probe(true, deadline(20_000)).await;
    let queue = async || prober.commit_queue(deadline(20_000)).await.unwrap();
    let await_cause = async |expected: Awaited| {
        let (began, mut earlier) = (Instant::now(), CommitQueue::default());
        loop {
            let now = queue().await;
            if now.is_stuck_since(&earlier) && now.awaited_since(&earlier) == expected {
                return now;
            }
            assert!(began.elapsed() < PATIENCE, "{expected:?}: {now:?}");
            earlier = now;
        }
    };
    let standbys = |absent: &[&str], not_replaying: &[&str]| Awaited::Standbys {
        absent: absent.iter().map(ToString::to_string).collect(),
        not_flushing: Vec::new(),
        not_replaying: not_replaying.iter().map(ToString::to_string).collect(),
    };
    standby.sql("SELECT pg_wal_replay_pause()");
    standby.wait_for("SELECT 1 WHERE pg_get_wal_replay_pause_state() = 'paused'");
    primary.set("synchronous_standby_names", "ANY 1 (walreceiver, gone)");
    let client = primary.connector().open(None, deadline(20_000)).await.unwrap();
    let commit = async {
        // Commits do not wait before the checkpointer has reloaded.
        let sql = "SET synchronous_commit = remote_apply; SELECT pg_logical_emit_message(true, 'test', '')";
        loop {
            client.rows(sql, deadline(120_000)).await.unwrap();
        }
    };
    let causes = async {
        assert!(!await_cause(standbys(&["gone"], &["walreceiver"])).await.lacks_standbys());
        primary.set("synchronous_standby_names", "gone");
        assert!(await_cause(standbys(&["gone"], &[])).await.lacks_standbys());
        signal(&primary, "checkpointer", Signal::STOP);
        primary.set("synchronous_standby_names", "");
        assert!(!await_cause(Awaited::Checkpointer).await.is_off());
    };
    tokio::select! {
        () = causes => {}
        () = commit => {}
    }
}

#[tokio::test]
async fn the_slot_of_an_absent_standby_releases_vacuum_and_keeps_its_wal() {
    let primary = Cluster::primary();
    let standby = Cluster::standby_of(&primary);
    primary.sql("SELECT pg_create_physical_replication_slot('2nd', true)");
    standby.set("hot_standby_feedback", "on");
    standby.set("primary_slot_name", "2nd");
    let slot = |columns: &str| format!("SELECT {columns} FROM pg_replication_slots WHERE slot_name = '2nd'");
    primary.wait_for(&slot("active AND xmin IS NOT NULL"));
    let release = async || pgfo_postgres::release_xmin(&primary.connector(), "2nd", deadline(20_000)).await;
    assert!(release().await.is_err(), "the slot is in use");
    standby.stop("fast");
    primary.wait_for(&slot("NOT active AND xmin IS NOT NULL"));
    let retained = primary.sql(&slot("restart_lsn"));
    primary.sql("CREATE TABLE later (); CHECKPOINT");
    release().await.unwrap();
    assert_eq!(primary.sql(&slot("xmin IS NULL AND catalog_xmin IS NULL")), "t");
    assert_eq!(primary.sql(&slot("restart_lsn")), retained);
    standby.start();
    standby.wait_for("SELECT to_regclass('later') IS NOT NULL");
}
