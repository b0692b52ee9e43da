//! Runs a sequence of faults, switchovers and restarts, generated from a seed, while clients write. After each step, the
//! cluster must recover by itself and lose no more than asynchronous replication allows.

mod acts;
mod growth;

use super::spread::Spread;
use super::{Bench, HEALTHY_WITHIN_SECS, Measured, word};
use crate::testbed::floor;
use crate::testbed::{Ack, Client, ClientOptions, Cluster, Deadline, Ledger, networks_possible, read_back};
use acts::Act;
use growth::Held;
use pgfo_replay::simulation::Draws;
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The timeout for all members to stream again, including a rewind.
const RECOVERED_WITHIN_SECS: u64 = 120;
/// An action that has a duration takes between a quarter of a second and 16 s.
const SHORTEST: Duration = Duration::from_millis(250);
const DOUBLINGS: u64 = 7;
/// A frozen host may commit for a moment after it resumes, until its guard runs.
const GUARD_INSTANT: Duration = Duration::from_secs(1);
/// The number of commits to wait for before the next fault. They show that the clients have reconnected.
const BACK_COMMITS: usize = 20;
/// The daemon and the guard of this member are never killed, so that they live long enough to reveal a leak.
const SPARED: &str = "node3";

/// A former primary is rewound, whatever it wrote last.
const REJOIN: &str = "rejoin.mode=rewind rejoin.loss_max=1TB rejoin.loss_span_max=1h";

/// One action and its result.
#[derive(Debug, Serialize)]
struct Step {
    at_s: u64,
    what: &'static str,
    member: String,
    to_primary: bool,
    lasts_ms: u64,
    /// The time from the end of the action until all members were streaming.
    #[serde(rename = "whole_after_ms")]
    healthy_after_ms: u64,
    /// The longest time without a commit.
    outage_ms: u64,
    acked: usize,
    lost: usize,
    /// The number of takeovers caused neither by a fault of the primary nor by an operator command.
    unasked: u64,
    term: u64,
}

struct Run<'a> {
    bench: &'a Bench,
    cluster: Cluster,
    client: Client,
    draws: Draws,
    acts: &'static [Act],
    begun: Instant,
    /// All acknowledged commits. `lost` holds those that were found to be lost.
    ledger: Ledger,
    lost: BTreeSet<crate::testbed::AckKey>,
    held: Held,
    steps: Vec<Step>,
    failures: Vec<String>,
}

pub(super) fn measure(bench: &Bench, length: Duration, seed: u64, clients: u16) -> anyhow::Result<Measured> {
    let mut builder = Cluster::builder()
        .data(3)
        .setting(floor::room_for(clients))
        .toml(&bench.members.toml(REJOIN, bench.replication))
        .pgfo(&bench.pgfo)
        .sandbox(bench.sandbox.clone());
    let mut acts = &Act::ALL[..];
    if networks_possible() {
        builder = builder.networks();
    } else {
        bench.say("endurance: skipping network isolation, because it requires root and iproute2");
        acts = &acts[..acts.len() - 1];
    }
    let cluster = builder.build()?;
    cluster.wait_healthy(Deadline::secs(HEALTHY_WITHIN_SECS))?;
    let client = Client::start(&cluster, ClientOptions { more: clients, ..ClientOptions::default() })?;
    let mut run = Run {
        bench,
        cluster,
        client,
        draws: Draws::new(seed),
        acts,
        begun: Instant::now(),
        ledger: Ledger::default(),
        lost: BTreeSet::new(),
        held: Held::default(),
        steps: Vec::new(),
        failures: Vec::new(),
    };
    while run.begun.elapsed() < length {
        if let Err(error) = run.step() {
            run.fail(&format!("the cluster did not recover: {error}"));
            break;
        }
    }
    run.finish(seed)
}

impl Run<'_> {
    fn fail(&mut self, why: &str) {
        self.bench.say(&format!("FAILED: {why}"));
        self.failures.push(format!("step {}: {why}", self.steps.len() + 1));
    }

    fn step(&mut self) -> anyhow::Result<()> {
        self.client.wait_acks(BACK_COMMITS, Deadline::secs(RECOVERED_WITHIN_SECS))?;
        let before = self.cluster.wait_healthy(Deadline::secs(RECOVERED_WITHIN_SECS))?;
        let primary = before.primary.unwrap_or_default();
        let draw = self.draws.draw(1_u64, &[self.steps.len() as u64]);
        let act = self.acts[draw.below(self.acts.len() as u64) as usize];
        let draw = draw.again();
        let names: Vec<&str> = self.cluster.data_nodes().map(|node| node.name()).collect();
        // Target the primary half of the time, because faults matter most there.
        let mut member =
            if draw.happens(500) { primary.as_str() } else { names[draw.again().below(3) as usize] };
        if act.ends_processes() && member == SPARED {
            member = names[draw.again().below(2) as usize];
        }
        let (member, to_primary) = (member.to_owned(), member == primary);
        let draw = draw.again().again();
        let lasts = SHORTEST * (1_u32 << draw.below(DOUBLINGS));
        let at_s = self.begun.elapsed().as_secs();

        let fault = Instant::now();
        let performed = act.perform(&self.cluster, self.cluster.node(&member), lasts);
        let ended = Instant::now();
        let thawed = match performed {
            Ok(thawed) => thawed,
            Err(error) => {
                self.fail(&format!("{} on {member}: {error}", act.name()));
                None
            }
        };
        if act.acts_late() {
            std::thread::sleep(GUARD_INSTANT);
        }
        let after = self.await_healthy()?;
        let healthy_after = ended.elapsed();
        let new = after.primary.unwrap_or_default();
        let outage = self.client.outage(fault).service;
        let (ledger, lost) = self.client.settle(self.cluster.node(&new))?;
        self.received(&new)?;

        let what = format!("{} ({}) {member}", act.name(), if to_primary { "primary" } else { "standby" });
        let terms = after.term.0 - before.term.0;
        // A fault of the primary may cause a takeover and lose the commits that no standby had received. No other action may
        // do so, unless a busy machine made the primary appear dead.
        let asked = act.ordered().or((!to_primary).then_some(0));
        let unasked = asked.map_or(0, |asked| terms.saturating_sub(asked));
        if !lost.is_empty() && asked.is_some() && unasked == 0 {
            self.fail(&format!("{what}: {} acknowledged commits were lost", lost.len()));
        }
        let port = self.cluster.node(&member).postgres_port()?;
        let late = |ack: &Ack| {
            let since = thawed.and_then(|thawed| ack.sent.checked_duration_since(thawed));
            ack.port == port && since.is_some_and(|since| since < GUARD_INSTANT)
        };
        let changes = ledger.changes(late);
        if changes > terms {
            self.fail(&format!("{what}: the writable primary changed {changes} times in {terms} new terms"));
        }
        let ms = |time: Duration| time.as_millis() as u64;
        let step = Step {
            at_s,
            what: act.name(),
            member,
            to_primary,
            lasts_ms: ms(lasts),
            healthy_after_ms: ms(healthy_after),
            outage_ms: ms(outage),
            acked: ledger.acked(),
            lost: lost.len(),
            unasked,
            term: after.term.0,
        };
        self.bench.say(&format!(
            "{at_s:>5} s  {what}: recovered after {:.1} s, no writes for {} ms, {} commits lost, {unasked} \
             unexpected takeovers; {new} is the primary in term {}",
            healthy_after.as_secs_f64(),
            step.outage_ms,
            step.lost,
            step.term
        ));
        self.steps.push(step);
        self.lost.extend(lost);
        self.ledger.append(ledger);
        self.held.sample(&self.cluster, self.begun.elapsed().as_secs());
        Ok(())
    }

    /// Waits until every daemon is running and healthy, and both standbys are streaming.
    fn await_healthy(&mut self) -> anyhow::Result<crate::testbed::Status> {
        let ended: Vec<&str> =
            self.cluster.nodes().iter().filter(|n| n.daemon_pid().is_none()).map(|n| n.name()).collect();
        if !ended.is_empty() {
            let ended = format!("the daemon of {} exited unexpectedly", ended.join(" and "));
            self.fail(&ended);
            self.cluster.start_daemons()?;
        }
        let status = self.cluster.wait_healthy(Deadline::secs(RECOVERED_WITHIN_SECS))?;
        let primary = self.cluster.node(status.primary.as_deref().unwrap_or_default());
        self.cluster.wait_streaming(primary, 2, Deadline::secs(RECOVERED_WITHIN_SECS))?;
        Ok(status)
    }

    /// Waits until both standbys have received the commits that were just found on the primary. Later steps must not lose those
    /// commits.
    fn received(&self, primary: &str) -> anyhow::Result<()> {
        let primary = self.cluster.node(primary);
        let written = primary.query_one("SELECT pg_current_wal_flush_lsn()")?;
        let sql = format!("SELECT count(*) FROM pg_stat_replication WHERE flush_lsn >= '{written}'");
        let all = "both standbys to receive the primary's WAL";
        self.cluster.wait_until(all, Deadline::secs(RECOVERED_WITHIN_SECS), || {
            match primary.query_one(&sql).map_err(|error| error.to_string())?.as_str() {
                "2" => Ok(()),
                count => Err(format!("{count} have received it")),
            }
        })?;
        Ok(())
    }

    fn finish(mut self, seed: u64) -> anyhow::Result<Measured> {
        if self.failures.is_empty() {
            let status = self.await_healthy()?;
            let primary = self.cluster.node(status.primary.as_deref().unwrap_or_default());
            let later = self.ledger.lost(&read_back(primary, &BTreeMap::new())?);
            let later = later.iter().filter(|key| !self.lost.contains(key)).count();
            if later > 0 {
                self.fail(&format!("{later} commits were lost although all members had received them"));
            }
        }
        let (held, processes, grown) = self.held.judge();
        grown.iter().for_each(|grown| self.fail(grown));
        let seconds = self.begun.elapsed().as_secs();
        let mut text = format!("{} faults and commands in {seconds} s, seed {seed}\n\n", self.steps.len());
        text += &format!(
            "{:<30}{:>7}{:>20}{:>22}{:>7}\n",
            "median, longest", "count", "recovery time, s", "write outage, s", "lost"
        );
        let mut kinds: BTreeMap<(&str, bool), Vec<&Step>> = BTreeMap::new();
        for step in &self.steps {
            kinds.entry((step.what, step.to_primary)).or_default().push(step);
        }
        for ((what, to_primary), steps) in kinds {
            let spread = |of: fn(&Step) -> u64| {
                let s = Spread::of(steps.iter().map(|step| Duration::from_millis(of(step))));
                format!("{:.1},{:>6.1}", s.median_ms / 1e3, s.max_ms / 1e3)
            };
            let name = format!("{what} ({})", if to_primary { "primary" } else { "standby" });
            let lost: usize = steps.iter().map(|step| step.lost).sum();
            text += &format!("{name:<30}{:>7}{:>20}", steps.len(), spread(|step| step.healthy_after_ms));
            text += &format!("{:>22}{lost:>7}\n", spread(|step| step.outage_ms));
        }
        let unasked: u64 = self.steps.iter().map(|step| step.unasked).sum();
        text += &format!("unexpected takeovers (possible on a busy machine): {unasked}\n");
        let reached = self.failures.is_empty();
        text += &format!("\n{held}\nrecovery after each step, no resource growth: {}\n", word(reached));
        self.failures.iter().for_each(|failure| text += &format!("{failure}\n"));
        let json = json!({
            "seconds": seconds, "seed": seed, "steps": self.steps, "processes": processes,
            "failures": self.failures, "reached": reached,
        });
        Ok(Measured { json, text, reached })
    }
}
