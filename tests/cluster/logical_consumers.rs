//! With failover slots and without a setting, a subscriber and `pg_recvlogical` get each row of the cluster once, and no other row.

use crate::histories::{eventually, on, shell, status_has};
use crate::support::{self, await_primary_above, finish, healthy, pgfo, within};
use pgfo_lab::testbed::{Builder, Cluster, Node, SandboxOptions, StopMode};
use rustix::process::Signal;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

/// Each row has a WAL position between the previous commit and its own, from which `pg_recvlogical` can resume.
const TABLE: &str =
    "CREATE TABLE orders (id serial PRIMARY KEY, at pg_lsn DEFAULT pg_current_wal_insert_lsn())";
const IDS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders";
const SYNCHRONIZE: &str = "[failover]\nsynchronize_slots = true\n";
/// The pause between two attempts of a client.
const CLIENT_PAUSE: Duration = Duration::from_millis(50);

fn with_version(builder: Builder, major: u32) -> Builder {
    let postgres_bin = Some(support::postgres(major).dir().into());
    let builder = builder.sandbox(SandboxOptions { postgres_bin, ..SandboxOptions::default() });
    builder.setting(
        "wal_level = logical\nwal_retrieve_retry_interval = 200ms\nwal_receiver_status_interval = 1s",
    )
}

/// A cluster under load, with a subscriber and a `pg_recvlogical`.
struct Consumed {
    cluster: Cluster,
    subscriber: Cluster,
    /// The connection string that leads to the primary.
    anywhere: String,
    /// The ID and the position of each row that `pg_recvlogical` received in its completed runs.
    received: Mutex<Vec<(String, String)>>,
    is_writing: AtomicBool,
    is_reading: AtomicBool,
}

/// Ends the clients, also when a test fails.
struct Ending<'a>(&'a Consumed);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_writing.store(false, SeqCst);
        self.0.is_reading.store(false, SeqCst);
        self.0.cluster.data_nodes().for_each(|node| _ = node.kill_node());
    }
}

impl Consumed {
    /// Runs `failures` while the clients work, and then compares the rows of the consumers with the cluster's.
    fn through(builder: Builder, major: u32, failures: impl FnOnce(&Self)) {
        let cluster = healthy(with_version(builder, major));
        for node in cluster.data_nodes() {
            let changed = "SELECT count(*) FROM pg_settings WHERE setting <> boot_val \
                AND name IN ('synchronized_standby_slots', 'sync_replication_slots', 'hot_standby_feedback')";
            assert_eq!(node.query_one(changed).unwrap(), "0", "there is no failover slot yet");
        }
        // This test already has a slot, and waiting for a second one could deadlock.
        let subscriber = with_version(support::cluster().slots(64), major).data(1).build().unwrap();
        let ports: Vec<_> =
            cluster.data_nodes().map(|node| node.postgres_port().unwrap().to_string()).collect();
        let anywhere = format!(
            "host={} port={} user=pgfo dbname=postgres target_session_attrs=primary",
            vec!["127.0.0.1"; ports.len()].join(","),
            ports.join(",")
        );
        let (primary, copy) = (cluster.node("node1"), subscriber.node("node1"));
        primary
            .query(&format!(
                "{TABLE}; GRANT SELECT ON orders TO pgfo; CREATE PUBLICATION feed FOR TABLE orders"
            ))
            .unwrap();
        primary
            .query("SELECT pg_create_logical_replication_slot('reader', 'test_decoding', failover => true)")
            .unwrap();
        copy.query(TABLE).unwrap();
        copy.query(&format!(
            "CREATE SUBSCRIPTION feed CONNECTION '{anywhere}' PUBLICATION feed WITH (failover)"
        ))
        .unwrap();
        let (is_writing, is_reading) = (AtomicBool::new(true), AtomicBool::new(true));
        let run = Self { cluster, subscriber, anywhere, received: Mutex::default(), is_writing, is_reading };
        std::thread::scope(|scope| {
            let _ending = Ending(&run);
            let writer = scope.spawn(|| run.write());
            scope.spawn(|| run.read());
            run.await_flow();
            failures(&run);
            run.await_flow();
            run.is_writing.store(false, SeqCst);
            writer.join().unwrap();
            run.compare();
            finish(&run.cluster);
        });
    }

    fn write(&self) {
        for node in self.cluster.data_nodes().collect::<Vec<_>>().into_iter().cycle() {
            let mut session = node.session().ok();
            while self.is_writing.load(SeqCst)
                && session.as_mut().is_some_and(|session| {
                    session.query("INSERT INTO orders DEFAULT VALUES", Duration::from_secs(3)).is_ok()
                })
            {
                std::thread::sleep(CLIENT_PAUSE / 5);
            }
            if !self.is_writing.load(SeqCst) {
                return;
            }
            std::thread::sleep(CLIENT_PAUSE);
        }
    }

    /// Runs `pg_recvlogical` again and again. The copy of a slot lags, so each run begins at the last row that was stored.
    fn read(&self) {
        let (sandbox, file) = (self.cluster.sandbox(), self.cluster.sandbox().root().join("changes"));
        while self.is_reading.load(SeqCst) {
            sandbox.write(&file, "").unwrap();
            let last = self.received.lock().unwrap().last().cloned();
            // Every run ends with a lost connection.
            let _lost = sandbox.run(None, "pg_recvlogical", |command| {
                command.args(["--start", "--no-loop", "--slot=reader", "-F1", "-s1", "-d", &self.anywhere]);
                command.arg("-f").arg(&file).args(last.iter().map(|(_, at)| format!("--startpos={at}")));
            });
            let rows = Self::rows_in(&std::fs::read_to_string(&file).unwrap());
            let is_resumed = rows.first() == last.as_ref();
            self.received.lock().unwrap().extend(rows.into_iter().skip(usize::from(is_resumed)));
            std::thread::sleep(CLIENT_PAUSE * 4);
        }
    }

    fn rows_in(changes: &str) -> Vec<(String, String)> {
        let row = |line: &str| {
            let (id, at) =
                line.strip_prefix("table public.orders: INSERT: id[integer]:")?.split_once(" at[pg_lsn]:")?;
            Some((id.to_owned(), at.trim_matches('\'').to_owned()))
        };
        changes.lines().filter_map(row).collect()
    }

    fn primary(&self) -> &Node {
        self.cluster.wait_primary(None, within(30)).unwrap()
    }

    fn await_true(&self, node: &Node, sql: &str, seconds: u64) {
        let seen = || match node.query_one(&format!("SELECT {sql}")) {
            Ok(answer) if answer == "t" => Ok(()),
            other => Err(format!("{other:?}\n{}", node.postgres_log_tail())),
        };
        self.cluster.wait_until(&format!("{sql} on {}", node.name()), within(seconds), seen).unwrap();
    }

    /// Waits until both consumers have confirmed rows that are not written yet.
    fn await_flow(&self) {
        let primary = self.primary();
        let last = primary.query_one("SELECT coalesce(max(id), 0) + 20 FROM orders").unwrap();
        self.await_true(self.subscriber.node("node1"), &format!("max(id) > {last} FROM orders"), 40);
        let at = format!("(SELECT min(at) FROM orders WHERE id > {last})");
        self.await_true(
            primary,
            &format!("confirmed_flush_lsn > {at} FROM pg_replication_slots WHERE slot_name = 'reader'"),
            30,
        );
    }

    /// Waits until the copies of both slots on `standby` are usable, and have passed the primary's current position.
    fn await_copies(&self, standby: &Node) {
        let now = self.primary().query_one("SELECT pg_current_wal_lsn()").unwrap();
        let copies = format!(
            "count(*) = 2 FROM pg_replication_slots WHERE synced AND NOT temporary AND confirmed_flush_lsn > '{now}'"
        );
        self.await_true(standby, &copies, 90);
    }

    fn compare(&self) {
        let primary = self.primary();
        // This commit also waits for any earlier one whose client gave up.
        primary.query("INSERT INTO orders DEFAULT VALUES").unwrap();
        let (ids, end) =
            (primary.query_one(IDS).unwrap(), primary.query_one("SELECT max(at) FROM orders").unwrap());
        let copy = self.subscriber.node("node1");
        self.await_true(copy, &format!("max(at) >= '{end}' FROM orders"), 30);
        assert_eq!(copy.query_one(IDS).unwrap(), ids);
        let received = || {
            let end_run = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = 'reader'";
            let rows = self.received.lock().unwrap().clone();
            if rows.last().is_some_and(|(_, at)| *at == end) {
                return Ok(rows.into_iter().map(|(id, _)| id).collect::<Vec<_>>().join(" "));
            }
            if std::fs::read_to_string(self.cluster.sandbox().root().join("changes")).unwrap().contains(&end)
            {
                primary.query(end_run).unwrap();
            }
            Err(format!("{:?}", rows.last()))
        };
        assert_eq!(self.cluster.wait_until("the last row", within(30), received).unwrap(), ids);
    }
}

fn run(node: &Node, command: &str) {
    let (code, text) = pgfo(node, &[command, "--config", node.config_file().to_str().unwrap()]);
    assert_eq!(code, 0, "{text}");
}

/// Stops the WAL senders of these members, and writes a row that only the primary has.
fn write_unreplicated(primary: &Node, members: &str) {
    let senders = primary
        .query(&format!("SELECT pid FROM pg_stat_replication WHERE application_name ~ '{members}'"))
        .unwrap();
    assert!(!senders.is_empty());
    for pid in senders.into_iter().flatten().flatten() {
        support::signal(pid.parse().unwrap(), Signal::STOP);
    }
    primary.query("SET synchronous_commit = local; INSERT INTO orders (id) VALUES (1000000)").unwrap();
    // Decoding has reached the point at which it would send that row.
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'WaitForStandbyConfirmation'";
    let deadline = within(3);
    while primary.query_one(waits).unwrap() != "2" {
        assert!(!deadline.has_passed(), "decoding does not wait for the standbys");
    }
}

#[test]
fn consumers_follow_a_switchover_and_wait_for_a_witness_that_keeps_wal() {
    let builder = support::quick_cluster().as_installed().data(2).witness(1).wal_store("");
    Consumed::through(builder.toml("[replication]\nmode = 'quorum'\npolicy = 'strict'"), 17, |consumed| {
        let cluster = &consumed.cluster;
        let (first, second) = (cluster.node("node1"), cluster.node("node2"));
        consumed.await_copies(second);
        cluster.wait_healthy(within(60)).unwrap();
        run(first, "switchover");
        consumed.await_flow();
        consumed.await_copies(first);

        // The standby is lost, so only the witness stands between a commit and its consumers.
        first.kill_node().unwrap();
        let only_witness = "current_setting('synchronized_standby_slots') ~ '^pgfo_wal_store_\\w+$'";
        consumed.await_true(second, only_witness, 20);
        consumed.await_flow();
        let is_settled =
            |node: &Node| match node.status().map_err(|e| e.to_string())?.raw["replication"].take() {
                seen if seen["settled"] == true
                    && seen["synchronous_standbys"] == serde_json::json!(["witness1"]) =>
                {
                    Ok(())
                }
                seen => Err(seen.to_string()),
            };
        cluster
            .wait_until("the witness to know its duty", within(20), || is_settled(cluster.node("witness1")))
            .unwrap();

        let term = second.status().unwrap().term.0;
        write_unreplicated(second, "witness1");
        second.kill_node().unwrap();
        first.start_postgres().unwrap();
        first.start_daemon().unwrap();
        await_primary_above(cluster, term, false, within(40));
        assert_eq!(first.query_one("SELECT count(*) FROM orders WHERE id = 1000000").unwrap(), "0");
    });
}

#[test]
fn consumers_follow_a_crash_and_a_lost_host_of_an_asynchronous_cluster() {
    Consumed::through(support::quick_cluster().data(3).toml("[rejoin]\nmode = 'rewind'"), 18, |consumed| {
        let cluster = &consumed.cluster;
        let others = |primary: &Node| {
            cluster.data_nodes().filter(|node| node.name() != primary.name()).collect::<Vec<_>>()
        };
        let crashed = cluster.node("node1");
        others(crashed).into_iter().for_each(|standby| consumed.await_copies(standby));
        let term = crashed.status().unwrap().term.0;
        support::without_salvage(crashed);
        write_unreplicated(crashed, "^node");
        crashed.kill_postmaster().unwrap();
        let term = await_primary_above(cluster, term, false, within(30)).term.0;
        consumed.await_flow();

        // A host that is lost answers nothing, so the standbys' synchronization workers keep waiting for it.
        let lost = consumed.primary();
        others(lost).into_iter().for_each(|standby| consumed.await_copies(standby));
        let before = lost.query_one("SELECT now()").unwrap();
        lost.freeze_node().unwrap();
        let successor = cluster.wait_primary(Some(lost.name()), within(30)).unwrap();
        assert!(successor.status().unwrap().term.0 > term);
        let standby = others(lost).into_iter().find(|node| node.name() != successor.name()).unwrap();
        let is_new = format!("backend_type = 'slotsync worker' AND backend_start > '{before}'");
        consumed.await_true(standby, &format!("EXISTS (SELECT FROM pg_stat_activity WHERE {is_new})"), 30);
        lost.kill_node().unwrap();
        consumed.await_flow();
        consumed.await_copies(standby);
        support::assert_same_contents(cluster);

        // After an opt-out, the setting is the operator's again.
        let config = std::fs::read_to_string(standby.config_file()).unwrap();
        std::fs::write(
            standby.config_file(),
            config.replace("[failover]\n", "[failover]\nsynchronize_slots = false\n"),
        )
        .unwrap();
        run(standby, "reload");
        consumed.await_true(standby, "current_setting('synchronized_standby_slots') = ''", 10);
    });
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_copy_of_a_slot_follows_at_once_on_an_idle_cluster() {
    let cluster = healthy(with_version(support::quick_cluster().data(2).witness(1), 17).toml(SYNCHRONIZE));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let await_standby = |sql: &str, seconds| {
        let seen =
            || if standby.query_one(sql).unwrap() == "t" { Ok(()) } else { Err(standby.postgres_log_tail()) };
        cluster.wait_until(sql, pgfo_lab::testbed::Deadline::secs(seconds), seen).unwrap();
    };
    // The worker doubles its sleep each time. After 26 s, it sleeps for longer than this test waits.
    let has_slept =
        "SELECT now() - backend_start > '27 s' FROM pg_stat_activity WHERE backend_type = 'slotsync worker'";
    await_standby(has_slept, 120);
    primary
        .query("SELECT pg_create_logical_replication_slot('late', 'test_decoding', failover => true)")
        .unwrap();
    await_standby("SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = 'late'", 15);
    finish(&cluster);
}

#[test]
fn a_slot_that_was_dropped_while_a_member_was_down_is_reported_when_it_returns() {
    let cluster = healthy(with_version(support::quick_cluster().data(2).witness(1), 17).toml(SYNCHRONIZE));
    let (first, second) = (cluster.node("node1"), cluster.node("node2"));
    let has_slot = |node: &Node| {
        let sql = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'feed' AND NOT temporary";
        node.query_one(sql).is_ok_and(|count| count == "1")
    };
    first
        .query("SELECT pg_create_logical_replication_slot('feed', 'test_decoding', failover => true)")
        .unwrap();
    eventually(&cluster, "the copy of the slot", || {
        first
            .query(
                "SELECT pg_log_standby_snapshot(), pg_replication_slot_advance('feed', pg_current_wal_lsn())",
            )
            .unwrap();
        has_slot(second)
    });
    // The clean stop needs no rewind, which would remove the slot.
    first.stop_postgres(StopMode::Fast).unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    first.kill_node().unwrap();
    let drop_slot = "SELECT pg_drop_replication_slot('feed')";
    second.query(drop_slot).unwrap();
    shell(&cluster, &format!("touch {}/standby.signal", first.data_directory().unwrap().display()));
    first.start_postgres().unwrap();
    first.start_daemon().unwrap();
    let switched = || match on(second, &["switchover", "--to", "node1"]) {
        (0, _) => Ok(()),
        (_, refusal) => Err(refusal),
    };
    cluster.wait_until("the switchover", within(40), switched).unwrap();
    assert!(has_slot(first));
    eventually(&cluster, "the slot to be reported", || {
        let (code, text) = on(first, &["status"]);
        code != 0
            && status_has(first, &format!("run {drop_slot} on the primary"))
            && text.contains("had been dropped")
    });
    first.query(drop_slot).unwrap();
    eventually(&cluster, "the report to end", || !status_has(first, "had been dropped"));
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn a_delayed_standby_does_not_hold_back_vacuum() {
    let cluster = healthy(with_version(support::quick_cluster(), 17).data(2).witness(1).toml(SYNCHRONIZE));
    let await_feedback = |expected: &str| {
        let held = "SELECT count(xmin) + (SELECT count(backend_xmin) FROM pg_stat_replication) > 0 FROM pg_replication_slots";
        let seen = || match cluster.node("node1").query_one(held) {
            Ok(answer) if answer == expected => Ok(()),
            other => Err(format!("{other:?}")),
        };
        cluster.wait_until("the standby's feedback to change", within(30), seen).unwrap();
    };
    await_feedback("t");
    for (delay, expected) in [("1h", "f"), ("0", "t")] {
        cluster
            .node("node2")
            .query(&format!("ALTER SYSTEM SET recovery_min_apply_delay = '{delay}'"))
            .unwrap();
        cluster.node("node2").query("SELECT pg_reload_conf()").unwrap();
        await_feedback(expected);
    }
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_copies_of_a_standby_that_becomes_delayed_are_reported_as_unusable() {
    Consumed::through(support::quick_cluster().data(2).witness(1), 17, |consumed| {
        let standby = consumed.cluster.node("node2");
        consumed.await_copies(standby);
        for (delay, is_reported) in [("0", false), ("100ms", true), ("0", false)] {
            standby.query(&format!("ALTER SYSTEM SET recovery_min_apply_delay = '{delay}'")).unwrap();
            standby.query("SELECT pg_reload_conf()").unwrap();
            let seen = || {
                let status = format!("{:?}", standby.status().unwrap());
                let is_as_expected = status.contains("no usable copy of the failover slot") == is_reported;
                is_as_expected.then_some(()).ok_or(status)
            };
            consumed.cluster.wait_until("the report about the copies", within(60), seen).unwrap();
        }
    });
}
