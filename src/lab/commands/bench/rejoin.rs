//! Measures how long a former primary takes to become a standby again, counted from the return of its host. The former primary
//! has WAL that no standby received, so it must be rewound if another member took over. The runs cycle through the faults.

use super::spread::Spread;
use super::{Bench, HEALTHY_WITHIN_SECS, Measured, row};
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
        .toml("[rejoin]\nmode = \"rewind\"\nloss_max = \"1TB\"\nloss_span_max = \"1h\"\n")
        // The successor would otherwise copy the WAL that the rejoin is meant to discard.
        .toml("[failover]\nsalvage_timeout = \"0s\"")
        .pgfo(&bench.pgfo)
        .sandbox(bench.sandbox.clone());
    let mut faults = RejoinFault::ALL.to_vec();
    if networks_possible() {
        builder = builder.networks();
    } else {
        bench.say("rejoin: skipping network faults, because they require root and iproute2");
        faults.retain(|fault| !matches!(fault, RejoinFault::Isolated | RejoinFault::Network));
    }
    let cluster = builder.build()?;
    let first = cluster.wait_healthy(Deadline::secs(HEALTHY_WITHIN_SECS))?.primary.unwrap_or_default();
    let rows = megabytes * 1_000_000 / ROW_BYTES;
    let fill = format!("CREATE TABLE filled AS SELECT n, repeat('x', 960) FROM generate_series(1, {rows}) n");
    cluster.node(&first).session()?.query(&fill, FILL_WITHIN)?;
    // This is more than one second of writes, the amount that standbys typically have not received.
    let change = format!("UPDATE filled SET n = n WHERE n <= {}", rows / 100);
    let mut took = Vec::new();
    for (run, fault) in (1..=runs).zip(faults.iter().cycle()) {
        let before = cluster.wait_healthy(Deadline::secs(WITHIN_SECS))?.primary.unwrap_or_default();
        let old = cluster.node(&before);
        let standby =
            cluster.data_nodes().find(|node| node.name() != before).context("there is no standby")?;
        // Behave as if the table had been filled long ago: a rewind starts at the last checkpoint before the fork.
        old.session()?.query("CHECKPOINT", FILL_WITHIN)?;
        let written = old.query_one("SELECT pg_current_wal_flush_lsn()")?;
        await_true(&cluster, &[standby], &format!("SELECT pg_last_wal_replay_lsn() >= '{written}'"))?;
        standby.session()?.query("CHECKPOINT", FILL_WITHIN)?;
        standby.query("ALTER SYSTEM SET primary_conninfo = ''")?;
        standby.query("SELECT pg_reload_conf()")?;
        cluster.wait_streaming(old, 0, Deadline::secs(HEALTHY_WITHIN_SECS))?;
        old.session()?.query(&change, FILL_WITHIN)?;
        let back = fault.strike(&cluster, old, standby)?;
        await_true(&cluster, &[old, standby], FOLLOWED)?;
        cluster.wait_healthy(Deadline::secs(WITHIN_SECS))?;
        took.push((*fault, back.elapsed()));
        bench.say(&format!(
            "rejoin {run} of {runs}, {}: {:.1} s",
            fault.name(),
            back.elapsed().as_secs_f64()
        ));
    }
    let name = format!("rejoin of {megabytes} MB");
    let mut text = format!("{name:<36}{:>10}{:>10}{:>10}\n", "min ms", "median", "max");
    let all = Spread::of(took.iter().map(|(_, took)| *took));
    let mut json = json!({ "megabytes": megabytes, "runs": runs, "rejoined": all, "reached": true });
    for fault in faults.iter().take(took.len()) {
        let spread = Spread::of(took.iter().filter(|(of, _)| of == fault).map(|(_, took)| *took));
        text += &format!("{}\n", row(fault.name(), spread));
        json["faults"][fault.name()] = json!(spread);
    }
    // The disk determines the time, so there is no target. A rejoin that fails is an error.
    Ok(Measured { json, text, reached: true })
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
