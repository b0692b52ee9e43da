//! Checks that quorum commit loses nothing and that commits resume within the bound: clients append to lists and read them, while
//! random faults hit a cluster two at a time. In asynchronous mode or without the commit guard, the same run must find losses,
//! which shows that the check works.

mod arena;
mod backup;
mod bound;
mod damage;
mod faults;
mod history;
mod kinds;
mod operator;
mod pressure;
mod report;
mod rounds;
mod storms;
mod workload;
mod zones;

pub(super) use kinds::Kind;

use super::members::{AUTOMATIC_REJOIN, Replication, lease_of};
use super::{Bench, Measured, healthy, word};
use crate::commands::bar;
use crate::testbed::{Cluster, Deadline, Node, check_hosts, filters_possible, mixed, networks_possible};
use anyhow::{Context as _, bail, ensure};
use arena::{Arena, RECOVERED_WITHIN};
use bound::Quorum;
use clap::ValueEnum as _;
use pgfo_config::ReplicationPolicy;
use pgfo_replay::simulation::Draws;
use rounds::Round;
use serde_json::json;
use std::time::{Duration, Instant};
use workload::{Conditions, Workload};

/// The number of faults in a round.
const AT_A_TIME: u64 = 2;
/// The timeout for the first synchronous state, and for finding a primary in the end.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);

/// The members of the cluster.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Layout {
    /// Three data members.
    Three,
    /// Two data members and a witness.
    Witness,
    /// Two data members and a witness that keeps WAL.
    #[default]
    WalWitness,
    /// Two data members in each of two zones, and a witness that keeps WAL in a third. The faults hit whole zones.
    Zones,
}

impl Layout {
    /// Returns the number of members whose copy of a commit counts in quorum mode.
    const fn holders(self) -> usize {
        match self {
            Self::Witness => 2,
            Self::Three | Self::WalWitness => 3,
            Self::Zones => 4,
        }
    }
}

/// The choices of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan<'a> {
    pub(super) layout: Layout,
    pub(super) replication: Replication,
    pub(super) has_commit_guard: bool,
    pub(super) faults: u64,
    /// The number of storms that replace the rounds of two faults.
    pub(super) storms: Option<u64>,
    pub(super) seed: u64,
    /// The kinds of faults to draw, or none for all that are possible.
    pub(super) only: &'a [Kind],
}

/// What this machine can give each member.
#[derive(Clone, Copy, Debug)]
struct Means {
    networks: bool,
    filters: bool,
    disks: bool,
}

impl Means {
    /// Returns the means, and a warning for each that is missing.
    fn inspect(bench: &Bench) -> (Self, Vec<String>) {
        let (networks, hosts) = (networks_possible(), check_hosts(&bench.sandbox));
        let mut warnings = Vec::new();
        if let Err(error) = &hosts {
            warnings.push(format!(
                "the members' disks lose nothing in a power cut, so this run cannot notice a missing fsync ({error}); run the \
                 benchmark as root, on a machine with loop devices and mkfs.ext4"
            ));
        }
        if !networks {
            warnings.push(
                "no link is cut in this run; run the benchmark as root, with iproute2 installed".into(),
            );
        }
        let filters = networks && filters_possible();
        if networks && !filters {
            warnings
                .push("no port is blocked and no large packet is lost in this run; install nftables".into());
        }
        (Self { networks, filters, disks: hosts.is_ok() }, warnings)
    }
}

impl Plan<'_> {
    /// Returns whether no commit may be lost.
    fn is_protected(self) -> bool {
        self.replication == Replication::Quorum && self.has_commit_guard
    }

    const fn conditions(self) -> Conditions {
        Conditions::of(self.seed, self.storms.is_some())
    }

    /// Returns the kinds of faults to draw. Fails if one that was selected is impossible.
    fn kinds(self, means: Means) -> anyhow::Result<Vec<Kind>> {
        let lacks = |kind: Kind| match kind {
            Kind::Isolated | Kind::LinkCut if !means.networks => Some("root and iproute2"),
            Kind::PortBlocked | Kind::LargePacketsLost if !means.filters => {
                Some("root, iproute2 and nftables")
            }
            Kind::DataRestored | Kind::StoreFull | Kind::StoreDiskFull | Kind::PolicyChanged
                if self.replication != Replication::Quorum =>
            {
                Some("--replication quorum")
            }
            Kind::StoreFull | Kind::StoreDiskFull if self.layout != Layout::WalWitness => {
                Some("--layout wal-witness")
            }
            Kind::StoreDiskFull if !means.disks => Some("root and loop devices"),
            _ => None,
        };
        if let Some((kind, lacking)) = self.only.iter().find_map(|kind| Some((kind, lacks(*kind)?))) {
            bail!("the fault \"{}\" needs {lacking}", kind.name());
        }
        let all = if self.storms.is_some() { &storms::KINDS } else { Kind::value_variants() };
        let selected = if self.only.is_empty() { all } else { self.only };
        Ok(selected.iter().copied().filter(|kind| lacks(*kind).is_none()).collect())
    }
}

pub(super) fn measure(bench: &Bench, plan: Plan<'_>) -> anyhow::Result<Measured> {
    let (means, mut warnings) = Means::inspect(bench);
    let (kinds, has_zones) = (plan.kinds(means)?, plan.layout == Layout::Zones);
    ensure!(
        !has_zones || means.networks && plan.only.is_empty(),
        "--layout zones needs root and iproute2, and excludes --only"
    );
    let (cluster, conditions) = (build(bench, plan, means, &mut warnings)?, plan.conditions());
    let warned: String = warnings.iter().map(|warning| format!("warning: {warning}\n")).collect();
    anstream::eprint!("{warned}");
    let is_quorum = plan.replication == Replication::Quorum;
    let (workload, lease) = (Workload::default(), lease_of(&cluster)?);
    let settings = pgfo_cli::load(&cluster.nodes()[0].config_file())?.replication;
    let is_strict = settings.policy == ReplicationPolicy::Strict;
    let quorum = Quorum { holders: plan.layout.holders(), standbys: settings.standbys.into(), is_strict };
    let (draws, begun) = (Draws::new(plan.seed), Instant::now());
    let arena =
        Arena { cluster: &cluster, workload: &workload, draws, kinds, lease, quorum, is_quorum, begun };
    let mut rounds = Vec::new();
    let played = std::thread::scope(|scope| {
        let _running = workload.start(scope, cluster.nodes(), draws, conditions);
        play(bench, &arena, plan, &mut rounds).map_err(|error| format!("round {}: {error:#}", rounds.len()))
    });
    let findings = arena.lists(0, SETTLED_WITHIN).map(|lists| workload.history().check(&lists));
    let mut failures: Vec<String> = played.err().into_iter().collect();
    match &findings {
        Ok(findings) => {
            failures.extend(report::failures(findings, plan.is_protected(), plan.storms.is_none()))
        }
        Err(_) => {
            failures.push("the commits could not be checked, because there is no single primary".into())
        }
    }
    let reached = failures.is_empty();
    let faults: usize = rounds.iter().map(|round| round.faults.len()).sum();
    let (layout, seconds) = (plan.layout.to_possible_value().unwrap_or_default(), begun.elapsed().as_secs());
    let (layout, mode, seed) = (layout.get_name(), plan.replication.name(), plan.seed);
    let (tables, mut json) = report::tables(&rounds, &workload, findings.as_ref().ok());
    let (policy, bound) = (
        is_quorum.then_some(settings.policy),
        (is_quorum && plan.storms.is_none())
            .then(|| if has_zones { zones::bound(lease) } else { bound::bound(lease) }),
    );
    let mut text = format!(
        "{faults} faults in {seconds} s: layout {layout}, {mode} replication{}, lease {} ms, seed {seed}{conditions}\n\n{tables}{warned}",
        policy.map_or_else(String::new, |policy| format!(", policy {policy}")),
        lease.as_millis()
    );
    let target = match (plan.is_protected(), bound) {
        (true, Some(bound)) => format!("nothing lost, no outage longer than {} s", bound.as_secs()),
        (true, None) => "nothing lost".to_owned(),
        (false, _) if plan.storms.is_some() => "the same data on all members".to_owned(),
        (false, _) => "losses found".to_owned(),
    };
    text += &format!("{target}, and recovery after every round: {}\n", word(reached));
    let kept = (!reached || bench.sandbox.keep).then(|| cluster.sandbox().root());
    if !reached {
        cluster.sandbox().keep()?;
        text += &format!("{}\n", failures.join("\n"));
        if let Some(round) = rounds.last() {
            text += &format!("{}\n{}", report::line(rounds.len(), round), report::details(round));
        }
    }
    if let Some(root) = kept {
        cluster.sandbox().write(&root.join("rounds.json"), &serde_json::to_string_pretty(&rounds)?)?;
        // All members stop together, so that their logs end with the run and not with another failover.
        cluster.nodes().iter().try_for_each(Node::freeze_node)?;
        for error in cluster.nodes().iter().filter_map(|node| node.unpack_disk().err()) {
            anstream::eprintln!("pgfo: {error}");
        }
        text += &format!("the data, the logs and the times of the faults are kept in {}\n", root.display());
    }
    let more = json!({
        "faults": faults, "seconds": seconds, "layout": layout, "replication": mode, "seed": seed,
        "lease_ms": lease.as_millis() as u64, "failures": failures, "kept": kept, "reached": reached,
        "policy": policy, "bound_ms": bound.map(|bound| bound.as_millis() as u64),
        "disks_lose_writes": means.disks, "links_are_cut": means.networks, "warnings": warnings,
        "commit_guard": plan.is_protected(), "conditions": conditions, "mixed_scripts": workload.scripts(),
    });
    more.as_object().into_iter().flatten().for_each(|(key, value)| json[key] = value.clone());
    Ok(Measured { json, text, reached })
}

fn build(bench: &Bench, plan: Plan<'_>, means: Means, warnings: &mut Vec<String>) -> anyhow::Result<Cluster> {
    let builder = match plan.layout {
        Layout::Three => Cluster::builder().data(3),
        Layout::Witness => Cluster::builder().data(2).witness(1),
        Layout::WalWitness => Cluster::builder().data(2).witness(1).wal_store(pressure::STORE),
        Layout::Zones => {
            Cluster::builder().data(4).witness(1).wal_store(pressure::STORE).locations(zones::ZONES)
        }
    };
    // Every failover leaves a WAL segment on each member, and every rewind copies them all.
    let builder = builder.small_wal_segments().setting("wal_keep_size = 32MB\nwal_recycle = off");
    let builder = builder.as_installed().setting(pressure::SETTINGS).setting(mixed::SETTINGS);
    let Conditions { few_buffers, archive, .. } = plan.conditions();
    let builder = if few_buffers { builder.setting(mixed::FEW_BUFFERS) } else { builder };
    let builder = if archive { builder.setting(backup::archive_settings()) } else { builder };
    let builder = if means.networks { builder.networks() } else { builder };
    let builder = if means.disks { builder.own_hosts() } else { builder };
    let spreads = plan.layout == Layout::Zones && plan.replication == Replication::Quorum;
    let confirm = if spreads { "replication.confirm=other-location" } else { "" };
    let rejoin = match (plan.storms, plan.replication) {
        (None, _) => AUTOMATIC_REJOIN,
        (Some(_), Replication::Quorum) => "rejoin.mode=rewind",
        // A loss beyond the limit would rightly wait for the operator.
        (Some(_), Replication::Asynchronous) => {
            "rejoin.mode=rewind rejoin.loss_span_max=1h rejoin.loss_max=1GB"
        }
    };
    let builder = if plan.storms.is_some() { builder.setting(storms::SETTINGS) } else { builder };
    // The background comparison runs throughout a storm.
    let verify = if plan.storms.is_some() { "verify.period=10s" } else { "" };
    let guard = if plan.has_commit_guard { "" } else { "failover.commit_guard=false" };
    let builder =
        builder.toml(&bench.members.toml(&format!("{rejoin} {confirm} {verify} {guard}"), plan.replication));
    let (cluster, primary) = healthy(builder.pgfo(&bench.pgfo).sandbox(bench.sandbox.clone()))?;
    if plan.replication == Replication::Quorum {
        cluster.wait_quorum(plan.layout.holders() - 1, Deadline::after(SETTLED_WITHIN))?;
    }
    if plan.is_protected() {
        // A session that begins earlier would lack the guard.
        let preloads = |node: &Node| match node.query_one("SHOW session_preload_libraries") {
            Ok(libraries) if !libraries.is_empty() => Ok(()),
            other => Err(format!("{other:?} on {}", node.name())),
        };
        let deadline = Deadline::after(SETTLED_WITHIN);
        cluster.wait_until("the commit guard", deadline, || cluster.data_nodes().try_for_each(preloads))?;
    }
    let primary = cluster.node(&primary);
    primary.query(&[workload::CREATE, pressure::CREATE, damage::CREATE, mixed::CREATE].join(";"))?;
    if let Err(error) = primary.query("CREATE EXTENSION amcheck") {
        warnings.push(format!(
            "no B-tree is checked in this run ({error}); install PostgreSQL's contrib package"
        ));
    }
    if archive {
        cluster.nodes()[0].back_up()?;
    }
    Ok(cluster)
}

/// Plays all rounds. The loss of a protected commit ends the run, so that the logs and the data still show how it came about.
fn play(bench: &Bench, arena: &Arena<'_>, plan: Plan<'_>, rounds: &mut Vec<Round>) -> anyhow::Result<()> {
    let mut left = plan.storms.unwrap_or(plan.faults);
    let progress = bar(left, "{bar:30} {pos}/{len}, {elapsed} elapsed, about {eta} left");
    arena.recover(arena.begun, Deadline::after(RECOVERED_WITHIN), || Ok(()))?;
    while left > 0 {
        let mut round = Round::default();
        let (number, first) = (rounds.len() as u64, arena.workload.history().next_value());
        let played = match plan.layout {
            _ if plan.storms.is_some() => storms::play(arena, number, &mut round),
            Layout::Zones => zones::play(arena, number, &mut round),
            _ => rounds::play(arena, number, AT_A_TIME.min(left), &mut round),
        };
        let played = played.and_then(|()| arena.lost_since(first)).map(|lost| round.lost = lost);
        let played = played.and_then(|()| arena.check_verification()).and_then(|()| arena.check_contents());
        progress.suspend(|| bench.say(&report::line(rounds.len() + 1, &round)));
        let (count, lost) = (plan.storms.map_or(round.faults.len() as u64, |_| 1), round.lost);
        progress.inc(count);
        left -= count;
        rounds.push(round);
        played?;
        ensure!(
            lost == 0 || !plan.is_protected(),
            "{lost} of its acknowledged commits are missing\n{}",
            arena.statuses()
        );
    }
    progress.finish_and_clear();
    if plan.storms.is_some() {
        backup::check_restore(arena, plan.conditions().archive).context("the restore of a backup failed")?;
    }
    Ok(())
}
