//! Checks that quorum commit loses nothing: clients append to lists and read them, while random faults hit a cluster two at a
//! time. In asynchronous mode the same run must find losses, which shows that the check works.

mod faults;
mod history;
mod report;
mod rounds;
mod workload;

use super::members::{AUTOMATIC_REJOIN, Replication, lease_of};
use super::{Bench, Measured, healthy, word};
use crate::lab::commands::bar;
use crate::lab::testbed::{Cluster, Deadline, networks_possible};
use anyhow::ensure;
use clap::ValueEnum as _;
use pgfo_replay::simulation::Draws;
use rounds::{Arena, Round};
use serde_json::json;
use std::time::Instant;
use workload::Workload;

/// The number of faults in a round.
const AT_A_TIME: u64 = 2;
/// The timeout for the first synchronous state, and for finding a primary in the end.
const SETTLED_WITHIN_SECS: u64 = 30;

/// The members of the cluster.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Layout {
    /// Three data members.
    #[default]
    Three,
    /// Two data members and a witness.
    Witness,
    /// Two data members and a witness that keeps WAL.
    WalWitness,
}

/// The choices of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) layout: Layout,
    pub(super) replication: Replication,
    pub(super) faults: u64,
    pub(super) seed: u64,
}

pub(super) fn measure(bench: &Bench, plan: Plan) -> anyhow::Result<Measured> {
    ensure!(
        networks_possible(),
        "the durability benchmark gives each member its own network namespace; run it as root, with iproute2 installed"
    );
    let is_quorum = plan.replication == Replication::Quorum;
    let confirming = is_quorum.then_some(if plan.layout == Layout::Witness { 1 } else { 2 });
    let cluster = build(bench, plan, confirming)?;
    let (workload, lease) = (Workload::default(), lease_of(&cluster)?);
    let (draws, begun) = (Draws::new(plan.seed), Instant::now());
    let arena = Arena { cluster: &cluster, workload: &workload, draws, lease, confirming, begun };
    let mut rounds = Vec::new();
    let played = std::thread::scope(|scope| {
        let _running = workload.start(scope, cluster.nodes());
        let played = play(bench, &arena, plan, &mut rounds);
        played.map_err(|error| format!("round {}: {error:#}\n{}", rounds.len(), statuses(&cluster)))
    });
    let findings = arena.lists(0, SETTLED_WITHIN_SECS).map(|lists| workload.history().check(&lists));
    let mut failures: Vec<String> = played.err().into_iter().collect();
    match &findings {
        Ok(findings) => failures.extend(report::failures(findings, is_quorum)),
        Err(_) => {
            failures.push("the commits could not be checked, because there is no single primary".into())
        }
    }
    let reached = failures.is_empty();
    let faults: usize = rounds.iter().map(|round| round.faults.len()).sum();
    let (layout, seconds) = (plan.layout.to_possible_value().unwrap_or_default(), begun.elapsed().as_secs());
    let (layout, mode, seed) = (layout.get_name(), plan.replication.name(), plan.seed);
    let (tables, mut json) = report::tables(&rounds, &workload.history(), findings.as_ref().ok());
    let mut text = format!(
        "{faults} faults in {seconds} s: layout {layout}, {mode} replication, lease {} ms, seed {seed}\n\n{tables}",
        lease.as_millis()
    );
    let target = if is_quorum { "nothing lost" } else { "losses found" };
    text += &format!("{target}, and recovery without an operator: {}\n", word(reached));
    let kept = (!reached || bench.sandbox.keep).then(|| cluster.sandbox().root());
    if !reached {
        cluster.sandbox().keep()?;
        text += &format!("{}\n", failures.join("\n"));
        if let Some(round) = rounds.last() {
            text += &format!("{}\n", report::line(rounds.len(), round));
        }
    }
    if let Some(root) = kept {
        cluster.sandbox().write(&root.join("rounds.json"), &serde_json::to_string_pretty(&rounds)?)?;
        text += &format!("the data, the logs and the times of the faults are kept in {}\n", root.display());
    }
    let more = json!({
        "faults": faults, "seconds": seconds, "layout": layout, "replication": mode, "seed": seed,
        "lease_ms": lease.as_millis() as u64, "failures": failures, "kept": kept, "reached": reached,
    });
    more.as_object().into_iter().flatten().for_each(|(key, value)| json[key] = value.clone());
    Ok(Measured { json, text, reached })
}

fn build(bench: &Bench, plan: Plan, confirming: Option<usize>) -> anyhow::Result<Cluster> {
    let builder = match plan.layout {
        Layout::Three => Cluster::builder().data(3),
        Layout::Witness => Cluster::builder().data(2).witness(1),
        Layout::WalWitness => Cluster::builder().data(2).witness(1).wal_store(""),
    };
    // Every failover leaves a WAL segment on each member, and every rewind copies them all.
    let builder = builder.small_wal_segments().setting("wal_keep_size = 32MB").networks();
    let builder = builder.toml(&bench.members.toml(AUTOMATIC_REJOIN, plan.replication));
    let (cluster, primary) = healthy(builder.pgfo(&bench.pgfo).sandbox(bench.sandbox.clone()))?;
    if let Some(confirming) = confirming {
        cluster.wait_quorum(confirming, Deadline::secs(SETTLED_WITHIN_SECS))?;
    }
    cluster.node(&primary).query(workload::CREATE)?;
    Ok(cluster)
}

/// Plays all rounds. A loss in quorum mode ends the run, so that the logs and the data still show how it came about.
fn play(bench: &Bench, arena: &Arena<'_>, plan: Plan, rounds: &mut Vec<Round>) -> anyhow::Result<()> {
    let progress = bar(plan.faults, "{bar:30} {pos}/{len} faults, {elapsed} elapsed, about {eta} left");
    arena.recover(arena.begun)?;
    for number in 0..plan.faults.div_ceil(AT_A_TIME) {
        let (mut round, count) = (Round::default(), AT_A_TIME.min(plan.faults - number * AT_A_TIME));
        let played = arena.play(number, count, &mut round);
        progress.suspend(|| bench.say(&report::line(rounds.len() + 1, &round)));
        progress.inc(count);
        let lost = round.lost;
        rounds.push(round);
        played?;
        ensure!(lost == 0 || arena.confirming.is_none(), "{lost} of its acknowledged commits are missing");
    }
    progress.finish_and_clear();
    Ok(())
}

/// Returns the output of `pgfo status` on every member.
fn statuses(cluster: &Cluster) -> String {
    let status = |node: &crate::lab::testbed::Node| {
        let config = node.config_file().to_string_lossy().into_owned();
        let text = match node.pgfo(&["status", "--config", &config], std::time::Duration::from_secs(10)) {
            Ok(output) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
            Err(error) => format!("{error}\n"),
        };
        format!("--- pgfo status on {} ---\n{text}", node.name())
    };
    cluster.nodes().iter().map(status).collect()
}
