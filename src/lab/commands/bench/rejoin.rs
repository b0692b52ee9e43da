//! Measures how long a former primary takes to become a standby again, counted from the return of its host. The former primary
//! has WAL that no standby received, so it must be rewound if another member took over. The runs cycle through the faults.
//! Under load, the first run is compared with `pg_rewind` by hand.

use super::spread::Spread;
use super::{Bench, HEALTHY_WITHIN_SECS, Measured, row, word};
use crate::testbed::{Cluster, Deadline, Node, networks_possible};
use anyhow::Context as _;
use serde_json::json;
use std::time::{Duration, Instant};

/// The timeout after which a run counts as failed.
const WITHIN_SECS: u64 = 600;
const FILL_WITHIN: Duration = Duration::from_secs(3600);
const ROW_BYTES: u64 = 1000;
const FOLLOWED: &str =
    "SELECT NOT pg_is_in_recovery() AND count(*) > 0 FROM pg_stat_replication WHERE state = 'streaming'";
/// A rejoin may receive this multiple of the bytes of a rewind by hand.
const RECEIVED_TIMES_MAX: f64 = 1.25;

#[derive(Clone, Copy)]
struct Rejoin {
    took: Duration,
    /// The bytes that the former primary received. Counting them requires network namespaces.
    received: Option<u64>,
}

impl std::fmt::Display for Rejoin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.1} s", self.took.as_secs_f64())?;
        self.received.map_or(Ok(()), |bytes| write!(f, ", {} MB received", bytes >> 20))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RejoinFault {
    Host,
    Postmaster,
    Frozen,
    Isolated,
    Network,
}

impl RejoinFault {
    const ALL: [Self; 5] = [Self::Host, Self::Postmaster, Self::Frozen, Self::Isolated, Self::Network];

    const fn name(self) -> &'static str {
        match self {
            Self::Host => "host killed",
            Self::Postmaster => "postmaster killed",
            Self::Frozen => "host frozen",
            Self::Isolated => "isolated",
            Self::Network => "whole network gone",
        }
    }

    /// Applies the fault to the primary, and ends the fault once that member is no longer the primary. Returns the time at
    /// which its host was back.
    fn strike(self, cluster: &Cluster, old: &Node, standby: &Node) -> anyhow::Result<Instant> {
        let struck = Instant::now();
        let mut names = cluster.nodes().iter().map(Node::name);
        match self {
            Self::Host => old.kill_node()?,
            Self::Postmaster => old.kill_postmaster()?,
            Self::Frozen => old.freeze_node()?,
            Self::Isolated => cluster.isolate(old.name())?,
            Self::Network => names.clone().try_for_each(|name| cluster.isolate(name))?,
        }
        let writes = |node: &Node| matches!(node.is_in_recovery(), Ok(false));
        cluster.wait_until("the primary to be replaced or fenced", Deadline::secs(WITHIN_SECS), || {
            let lost = if self == Self::Network { !writes(old) } else { writes(standby) };
            if lost { Ok(()) } else { Err("it is still the primary".to_owned()) }
        })?;
        let back = Instant::now();
        match self {
            Self::Host => old.start_daemon()?,
            Self::Postmaster => return Ok(struck),
            Self::Frozen => old.thaw_node()?,
            Self::Isolated | Self::Network => names.try_for_each(|name| cluster.reconnect(name))?,
        }
        Ok(back)
    }
}

pub(super) fn measure(bench: &Bench, runs: u32, megabytes: u64) -> anyhow::Result<Measured> {
    bench.say(&format!("rejoin: setting up two data members with a database of {megabytes} MB"));
    let mut builder = Cluster::builder()
        .data(2)
        .witness(1)
        .setting(bench.load.settings(0))
        .toml("[rejoin]\nmode = \"rewind\"\nloss_max = \"1TB\"\nloss_span_max = \"1h\"\n")
        // The successor would otherwise copy the WAL that the rejoin is meant to discard.
        .toml("[failover]\nsalvage_timeout = \"0s\"")
        .pgfo(&bench.pgfo)
        .sandbox(bench.sandbox.clone());
    let mut faults = RejoinFault::ALL.to_vec();
    if networks_possible() {
        builder = builder.networks();
    } else {
        bench.say("rejoin: skipping network faults and the count of bytes, which require root and iproute2");
        faults.retain(|fault| !matches!(fault, RejoinFault::Isolated | RejoinFault::Network));
    }
    let cluster = builder.build()?;
    let first = cluster.wait_healthy(Deadline::secs(HEALTHY_WITHIN_SECS))?.primary.unwrap_or_default();
    let rows = megabytes * 1_000_000 / ROW_BYTES;
    fill(cluster.node(&first), rows)?;
    let mut rejoins = Vec::new();
    for (run, fault) in (1..=runs).zip(faults.iter().cycle()) {
        let before = cluster.wait_healthy(Deadline::secs(WITHIN_SECS))?.primary.unwrap_or_default();
        let old = cluster.node(&before);
        let standby =
            cluster.data_nodes().find(|node| node.name() != before).context("there is no standby")?;
        let rejoin = one_run(bench, &cluster, [old, standby], rows, || {
            let back = fault.strike(&cluster, old, standby)?;
            await_true(&cluster, &[old, standby], FOLLOWED)?;
            cluster.wait_healthy(Deadline::secs(WITHIN_SECS))?;
            Ok(back)
        })?;
        bench.say(&format!("rejoin {run} of {runs}, {}: {rejoin}", fault.name()));
        rejoins.push((*fault, rejoin));
    }
    drop(cluster);
    let name = format!("rejoin of {megabytes} MB");
    let mut text = format!("{name:<36}{:>10}{:>10}{:>10}\n", "min ms", "median", "max");
    let all = Spread::of(rejoins.iter().map(|(_, rejoin)| rejoin.took));
    let received: Vec<_> = rejoins.iter().map(|(_, rejoin)| rejoin.received).collect();
    let mut json = json!({ "megabytes": megabytes, "runs": runs, "rejoined": all, "received_bytes": received, "by_hand": null });
    for fault in faults.iter().take(rejoins.len()) {
        let spread = Spread::of(rejoins.iter().filter(|(of, _)| of == fault).map(|(_, rejoin)| rejoin.took));
        text += &format!("{}\n", row(fault.name(), spread));
        json["faults"][fault.name()] = json!(spread);
    }
    // The disk determines the time, so only the traffic has a target. A rejoin that fails is an error.
    let mut reached = true;
    if !bench.load.is_none() {
        // Only the first run starts with the same files in pg_wal as a new cluster.
        let (own, manual) = (rejoins[0].1, by_hand(bench, rows)?);
        let took = Spread::of([manual.took]);
        let times = own.received.zip(manual.received).map(|(own, manual)| own as f64 / manual as f64);
        text += &format!("{}\n", row("host killed, pg_rewind by hand", took));
        text += &format!("first run: {own}; by hand: {manual}\n");
        if let Some(times) = times {
            reached = times <= RECEIVED_TIMES_MAX;
            text += &format!(
                "{times:.2} times the bytes by hand (at most {RECEIVED_TIMES_MAX}: {})\n",
                word(reached)
            );
        }
        json["by_hand"] = json!({ "rejoined": took, "received_bytes": manual.received });
        json["received_times_by_hand"] = json!(times);
    }
    json["reached"] = json!(reached);
    Ok(Measured { json, text, reached })
}

/// Measures the rejoin of a killed host on a new cluster without daemons.
fn by_hand(bench: &Bench, rows: u64) -> anyhow::Result<Rejoin> {
    let builder = Cluster::builder().data(2).setting(bench.load.settings(0)).sandbox(bench.sandbox.clone());
    let cluster = if networks_possible() { builder.networks() } else { builder }.build()?;
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    fill(old, rows)?;
    one_run(bench, &cluster, [old, new], rows, || {
        old.kill_node()?;
        new.query("SELECT pg_promote(false)")?;
        await_true(&cluster, &[new], "SELECT NOT pg_is_in_recovery()")?;
        let back = Instant::now();
        // Before PostgreSQL 16, pg_rewind sees a new timeline only after a checkpoint.
        if new.query_one("SELECT current_setting('server_version_num')::int < 160000")? == "t" {
            new.session()?.query("CHECKPOINT", FILL_WITHIN)?;
        }
        old.rewind_from(new)?;
        await_true(&cluster, &[new], FOLLOWED)?;
        Ok(back)
    })
}

fn fill(primary: &Node, rows: u64) -> anyhow::Result<()> {
    let fill = format!("CREATE TABLE filled AS SELECT n, repeat('x', 960) FROM generate_series(1, {rows}) n");
    primary.session()?.query(&fill, FILL_WITHIN)?;
    Ok(())
}

/// Makes the primary diverge under the load, and measures `rejoin`, which returns the time at which the host was back.
fn one_run(
    bench: &Bench,
    cluster: &Cluster,
    [old, standby]: [&Node; 2],
    rows: u64,
    rejoin: impl FnOnce() -> anyhow::Result<Instant>,
) -> anyhow::Result<Rejoin> {
    // Behave as if the table had been filled long ago: a rewind starts at the last checkpoint before the fork.
    old.session()?.query("CHECKPOINT", FILL_WITHIN)?;
    let written = old.query_one("SELECT pg_current_wal_flush_lsn()")?;
    await_true(cluster, &[standby], &format!("SELECT pg_last_wal_replay_lsn() >= '{written}'"))?;
    standby.session()?.query("CHECKPOINT", FILL_WITHIN)?;
    let _running = bench.load.start(cluster, old)?;
    standby.query("ALTER SYSTEM SET primary_conninfo = ''")?;
    standby.query("SELECT pg_reload_conf()")?;
    cluster.wait_streaming(old, 0, Deadline::secs(HEALTHY_WITHIN_SECS))?;
    // This is more than one second of writes, the amount that standbys typically have not received.
    old.session()?.query(&format!("UPDATE filled SET n = n WHERE n <= {}", rows / 100), FILL_WITHIN)?;
    let before = cluster.received(old.name())?;
    let took = rejoin()?.elapsed();
    Ok(Rejoin {
        took,
        received: cluster.received(old.name())?.zip(before).map(|(after, before)| after - before),
    })
}

/// Waits until one of the members answers a query with true.
pub(super) fn await_true(cluster: &Cluster, asked: &[&Node], sql: &str) -> anyhow::Result<()> {
    Ok(cluster.wait_until(sql, Deadline::secs(WITHIN_SECS), || {
        let answers: Vec<_> = asked.iter().map(|node| node.query_one(sql)).collect();
        if answers.iter().flatten().any(|answer| answer == "t") {
            return Ok(());
        }
        // Each query starts a backend, so more frequent polling would distort the measurement.
        std::thread::sleep(Duration::from_millis(100));
        let answers = answers.into_iter().map(|answer| answer.unwrap_or_else(|error| error.to_string()));
        Err(answers.collect::<Vec<_>>().join("; "))
    })?)
}
