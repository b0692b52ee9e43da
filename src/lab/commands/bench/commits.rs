//! Compares commits under pgfo's quorum mode with commits under a hand-written `ANY 1` without pgfo, and measures how long commits
//! wait when the only confirming standby is lost. Both clusters run at the same time, and take turns in short slices.

use super::members::{Replication, lease_of};
use super::spread::Spread;
use super::{Bench, HEALTHY_WITHIN_SECS, Measured, healthy, healthy_in, row, word};
use crate::testbed::{Client, ClientOptions, Cluster, Deadline, Session, floor, networks_possible};
use anyhow::{anyhow, ensure};
use serde::Serialize;
use serde_json::json;
use std::time::{Duration, Instant};

/// How much slower than the hand-written setting quorum mode may be.
const SLOWER_MAX_PERCENT: f64 = 5.0;
/// How long one cluster is loaded before the other takes its turn.
const SLICE: Duration = Duration::from_millis(250);
/// The number of slices of each cluster and each load in one run. Together they span a heartbeat.
const SLICES: usize = 4;
/// The clusters are replaced after this many runs, because the place of a cluster's files on the disk affects its flushes.
const RUNS_PER_CLUSTER: u32 = 4;
/// The number of clients that measure the throughput, unless `--clients` is given.
const CLIENTS: u16 = 8;
/// Each loss of a standby takes seconds.
const LOSSES_MAX: u32 = 10;
const COMMIT_WITHIN: Duration = Duration::from_secs(60);

/// The commits of one cluster under one load.
#[derive(Default)]
struct Sample {
    latencies: Vec<Duration>,
    time: Duration,
    /// The commits per second of each slice.
    rates: Vec<f64>,
}

#[derive(Serialize)]
struct Figures {
    median_latency_ms: f64,
    p99_latency_ms: f64,
    commits_a_second: f64,
}

pub(super) fn measure(bench: &Bench, runs: u32, clients: u16) -> anyhow::Result<Measured> {
    let clients = usize::from(if clients == 0 { CLIENTS } else { clients });
    // The samples of one client and of all clients, each for the hand-written setting and for pgfo.
    let mut samples: [[Sample; 2]; 2] = Default::default();
    for first in (0..runs).step_by(RUNS_PER_CLUSTER as usize) {
        let clusters = [hand_written(bench, clients as u16)?, managed(bench, clients as u16)?];
        let mut sessions = [connect(&clusters[0], clients)?, connect(&clusters[1], clients)?];
        for run in first..runs.min(first + RUNS_PER_CLUSTER) {
            bench.say(&format!("commits: run {} of {runs}", run + 1));
            for (load, count) in samples.iter_mut().zip([1, clients]) {
                // In the order ABBA, a drift of the machine's speed affects both clusters alike.
                for side in [0, 1, 1, 0].into_iter().cycle().take(2 * SLICES) {
                    load[side].add_slice(&mut sessions[side][..count])?;
                }
            }
        }
        // A comparison with a cluster that had stopped waiting for its standbys would flatter pgfo.
        let names = clusters[1].node("node1").query_one("SHOW synchronous_standby_names")?;
        ensure!(
            names.starts_with("ANY "),
            "synchronous_standby_names became {names:?} during the measurement"
        );
    }
    let mut text =
        format!("commits, {runs} runs\n{:<36}{:>10}{:>10}{:>12}\n", "", "median ms", "99% ms", "commits/s");
    let mut json = json!({ "runs": runs, "slower_max_percent": SLOWER_MAX_PERCENT });
    let mut reached = true;
    for ([by_hand, pgfo], (key, count)) in samples.iter_mut().zip([("latency", 1), ("throughput", clients)]) {
        let noise = standard_error_percent(&by_hand.rates, &pgfo.rates);
        let (by_hand, pgfo) = (by_hand.figures(), pgfo.figures());
        for (name, figures) in [("hand-written ANY 1", &by_hand), ("quorum mode", &pgfo)] {
            let Figures { median_latency_ms: median, p99_latency_ms: p99, commits_a_second: rate } = figures;
            let name = format!("{count} client{}, {name}", if count == 1 { "" } else { "s" });
            text += &format!("{name:<36}{median:>10.3}{p99:>10.3}{rate:>12.0}\n");
        }
        let slower = 100.0
            * match key {
                "latency" => pgfo.median_latency_ms / by_hand.median_latency_ms - 1.0,
                _ => 1.0 - pgfo.commits_a_second / by_hand.commits_a_second,
            };
        let is_reached = slower <= SLOWER_MAX_PERCENT;
        reached &= is_reached;
        text += &format!(
            "{key}: {:.1}% {}, standard error {noise:.1}% (at most {SLOWER_MAX_PERCENT}% worse: {})\n",
            slower.abs(),
            if slower > 0.0 { "worse" } else { "better" },
            word(is_reached)
        );
        json[key] = json!({
            "clients": count, "hand_written": by_hand, "quorum": pgfo, "slower_percent": slower,
            "standard_error_percent": noise, "reached": is_reached,
        });
    }
    let (waits, lease) = lose_standby(bench, runs.min(LOSSES_MAX))?;
    let (wait, lease_ms) = (Spread::of(waits.iter().copied()), lease.as_millis() as u64);
    let is_reached = waits.iter().all(|wait| *wait <= lease);
    reached &= is_reached;
    text += &format!(
        "\n{:<36}{:>10}{:>10}{:>10}\n",
        format!("commits wait, {} runs", waits.len()),
        "min ms",
        "median",
        "max"
    );
    text += &row("the only standby is lost", wait);
    text += &format!("   (at most the lease of {lease_ms} ms: {})\n", word(is_reached));
    json["standby_lost"] =
        json!({ "runs": waits.len(), "wait": wait, "lease_ms": lease_ms, "reached": is_reached });
    json["reached"] = json!(reached);
    Ok(Measured { json, text, reached })
}

fn hand_written(bench: &Bench, clients: u16) -> anyhow::Result<Cluster> {
    let builder = Cluster::builder().data(3).setting(floor::room_for(clients)).sandbox(bench.sandbox.clone());
    // The two clusters share one slot, or the second could wait for the first forever.
    Ok(builder.setting("synchronous_standby_names = 'ANY 1 (node2, node3)'").slots(u16::MAX).build()?)
}

fn managed(bench: &Bench, clients: u16) -> anyhow::Result<Cluster> {
    Ok(healthy_in(bench.builder_for(Replication::Quorum, clients), Replication::Quorum)?.0)
}

/// Creates the table, opens the sessions, and warms them up.
fn connect(cluster: &Cluster, clients: usize) -> anyhow::Result<Vec<Session>> {
    let primary = cluster.node("node1");
    primary.query("CREATE TABLE commits (id bigserial PRIMARY KEY)")?;
    let mut sessions = (0..clients).map(|_| primary.session()).collect::<Result<Vec<_>, _>>()?;
    Sample::default().add_slice(&mut sessions)?;
    Ok(sessions)
}

impl Sample {
    /// Lets every session commit without a pause for one slice.
    fn add_slice(&mut self, sessions: &mut [Session]) -> anyhow::Result<()> {
        let (begun, before) = (Instant::now(), self.latencies.len());
        let commit = |session: &mut Session| -> anyhow::Result<Vec<Duration>> {
            let mut latencies = Vec::new();
            while latencies.is_empty() || begun.elapsed() < SLICE {
                let sent = Instant::now();
                session.query("INSERT INTO commits DEFAULT VALUES", COMMIT_WITHIN)?;
                latencies.push(sent.elapsed());
            }
            Ok(latencies)
        };
        std::thread::scope(|scope| {
            let clients: Vec<_> =
                sessions.iter_mut().map(|session| scope.spawn(move || commit(session))).collect();
            for client in clients {
                self.latencies.extend(client.join().map_err(|_| anyhow!("a client panicked"))??);
            }
            anyhow::Ok(())
        })?;
        let time = begun.elapsed();
        self.time += time;
        self.rates.push((self.latencies.len() - before) as f64 / time.as_secs_f64());
        Ok(())
    }

    fn figures(&mut self) -> Figures {
        self.latencies.sort_unstable();
        let ms = |percent: usize| self.latencies[self.latencies.len() * percent / 100].as_secs_f64() * 1e3;
        let commits_a_second = self.latencies.len() as f64 / self.time.as_secs_f64();
        Figures { median_latency_ms: ms(50), p99_latency_ms: ms(99), commits_a_second }
    }
}

/// Returns the standard error of the mean difference between adjacent slices, as a percentage of the first cluster's rate.
fn standard_error_percent(first: &[f64], second: &[f64]) -> f64 {
    let count = first.len() as f64;
    let differences = || first.iter().zip(second).map(|(first, second)| second - first);
    let mean = differences().sum::<f64>() / count;
    let variance = differences().map(|difference| (difference - mean).powi(2)).sum::<f64>() / (count - 1.0);
    100.0 * (variance / count).sqrt() / (first.iter().sum::<f64>() / count)
}

/// Repeatedly cuts the power of the standby in a cluster of two data members and a witness. Returns the longest time without a
/// commit for each loss, and the lease duration.
fn lose_standby(bench: &Bench, losses: u32) -> anyhow::Result<(Vec<Duration>, Duration)> {
    let builder = bench.builder_for(Replication::Quorum, 0).data(2).witness(1);
    let (cluster, _) = healthy(if networks_possible() { builder.networks() } else { builder })?;
    let deadline = || Deadline::secs(HEALTHY_WITHIN_SECS);
    let options = ClientOptions { statement_within: COMMIT_WITHIN, ..ClientOptions::default() };
    let client = Client::start(&cluster, options)?;
    let mut waits = Vec::new();
    for loss in 0..losses {
        let primary = cluster.wait_quorum(1, deadline())?.primary;
        let standby = cluster.data_nodes().find(|node| Some(node.name()) != primary.as_deref());
        let standby = standby.ok_or_else(|| anyhow!("the cluster has no standby"))?;
        // The client commits 200 times a second, so the losses are spread over the time between two heartbeats.
        client.wait_acks(20 + (200 * loss / losses) as usize, deadline())?;
        let fault = Instant::now();
        cluster.cut_power(standby)?;
        client.wait_acks(20, deadline())?;
        let wait = client.outage(fault).client;
        bench.say(&format!("commits: loss {} of {losses}: commits waited {} ms", loss + 1, wait.as_millis()));
        waits.push(wait);
        cluster.restore_power(standby)?;
    }
    Ok((waits, lease_of(&cluster)?))
}

#[cfg(test)]
mod tests {
    use super::standard_error_percent;

    #[test]
    fn noise_that_hits_both_clusters_cancels() {
        assert!(standard_error_percent(&[50.0, 150.0], &[45.0, 145.0]) < 1e-9);
        assert!((standard_error_percent(&[100.0, 100.0], &[90.0, 110.0]) - 10.0).abs() < 1e-9);
    }
}
