//! Runs one round: two faults, their healing, and the cluster's recovery. The round waits for the cluster's reactions, so its
//! length follows from the timing settings.

use super::faults::{Fault, Faults, Kind};
use super::history::{Lists, key_of, missing};
use super::workload::{Workload, read_lists};
use crate::lab::testbed::{Cluster, Deadline, Node};
use anyhow::{Context as _, ensure};
use pgfo_replay::simulation::{Draw, Draws};
use serde::Serialize;
use std::thread::{Scope, ScopedJoinHandle, sleep};
use std::time::{Duration, Instant, SystemTime};

/// The timeout for the recovery after a round, including a rebuild.
const RECOVERED_WITHIN_SECS: u64 = 120;
/// The time for an election and a promotion, in addition to the leases that may have to expire first.
const TAKEOVER: Duration = Duration::from_millis(1_500);
/// How often the history is checked for the cluster's reaction.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of acknowledged commits which show that a member serves its clients.
const SERVES_COMMITS: usize = 3;
/// A switchover ends by itself once the faults are healed.
const SWITCHOVER_WITHIN: Duration = Duration::from_secs(180);

/// The independent sequences of random numbers.
const FAULT: u64 = 1;
const HOLD: u64 = 2;
const ORDER: u64 = 3;

/// A fault that was injected.
#[derive(Debug, Serialize)]
pub(super) struct Injected {
    pub(super) what: &'static str,
    pub(super) member: String,
    /// The other end of a link that was cut.
    pub(super) peer: Option<String>,
    pub(super) to_primary: bool,
    /// The wall-clock times, for comparison with the members' logs.
    pub(super) at: String,
    pub(super) healed_at: Option<String>,
    /// Whether a switchover succeeded. The other fault may prevent it.
    pub(super) succeeded: Option<bool>,
}

impl std::fmt::Display for Injected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{} {}", self.member, if self.to_primary { " (primary)" } else { "" }, self.what)?;
        self.peer.as_ref().map_or(Ok(()), |peer| write!(f, " to {peer}"))
    }
}

/// One round and its result.
#[derive(Debug, Default, Serialize)]
pub(super) struct Round {
    pub(super) faults: Vec<Injected>,
    /// The time from the healing until the cluster was healthy, or `None` if it did not recover.
    pub(super) recovered_after_ms: Option<u64>,
    /// The number of this round's acknowledged commits that were missing afterwards.
    pub(super) lost: usize,
    pub(super) term: u64,
}

/// The cluster under test with its clients.
pub(super) struct Arena<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) workload: &'a Workload,
    pub(super) draws: Draws,
    pub(super) lease: Duration,
    /// In quorum mode, the number of members that confirm commits in a healthy cluster.
    pub(super) confirming: Option<usize>,
    pub(super) begun: Instant,
}

type Switchover<'s> = Option<ScopedJoinHandle<'s, bool>>;

impl<'a> Arena<'a> {
    /// Plays the round with this number, which has one or two faults, and records it in `round`.
    pub(super) fn play(&self, number: u64, count: u64, round: &mut Round) -> anyhow::Result<()> {
        let first_value = self.workload.history().next_value();
        let healed = std::thread::scope(|scope| self.disturb(scope, number, count, round))?;
        round.term = self.recover(healed).context("the cluster did not recover")?;
        round.recovered_after_ms = Some(healed.elapsed().as_millis() as u64);
        // The history is copied before the lists are read, so that a commit in between cannot appear lost.
        let acknowledged = self.workload.history().acknowledged(first_value);
        round.lost = missing(&acknowledged, &self.lists(key_of(first_value), RECOVERED_WITHIN_SECS)?).len();
        Ok(())
    }

    /// Injects the faults and heals them. Returns the time of the last healing.
    fn disturb<'s>(
        &self,
        scope: &'s Scope<'s, '_>,
        number: u64,
        count: u64,
        round: &mut Round,
    ) -> anyhow::Result<Instant>
    where
        'a: 's,
    {
        let mut faults = Faults::new(self.cluster);
        let order = self.draws.draw(ORDER, &[number]);
        let mut active: Vec<(usize, Fault)> = Vec::new();
        let mut switchovers: Vec<Switchover<'s>> = Vec::new();
        for slot in 0..count {
            // In a quarter of the rounds, the second fault hits a cluster that is recovering from the first.
            if slot > 0 && order.happens(250) {
                self.heal(&mut faults, active.drain(..), round, order.again())?;
                sleep(share(self.lease + TAKEOVER, order.again().again()));
            }
            let primary = self.workload.history().acknowledging(self.begun).next().unwrap_or_default();
            let fault = self.inject(&mut faults, [number, slot], primary)?;
            let nodes: &'a [Node] = self.cluster.nodes();
            let node = &nodes[fault.member];
            switchovers
                .push((fault.kind == Kind::Switchover).then(|| scope.spawn(move || switch_over(node))));
            active.push((round.faults.len(), fault));
            round.faults.push(Injected {
                what: fault.kind.name(),
                member: node.name().to_owned(),
                peer: (fault.kind == Kind::LinkCut).then(|| nodes[fault.peer].name().to_owned()),
                to_primary: fault.member == primary,
                at: now(),
                healed_at: None,
                succeeded: None,
            });
            let replaced = Some(primary).filter(|_| fault.member == primary && fault.kind.ends_lease());
            self.hold([number, slot], replaced);
        }
        if order.again().happens(500) {
            active.reverse();
        }
        self.heal(&mut faults, active.into_iter(), round, order.again().again())?;
        let healed = Instant::now();
        for (injected, switchover) in round.faults.iter_mut().zip(switchovers) {
            injected.succeeded = switchover.map(|thread| thread.join().unwrap_or(false));
        }
        Ok(healed)
    }

    /// Draws faults until one applies. Every run begins by isolating the primary, which loses commits in asynchronous mode.
    fn inject(
        &self,
        faults: &mut Faults<'_>,
        [number, slot]: [u64; 2],
        primary: usize,
    ) -> anyhow::Result<Fault> {
        let mut attempt = 0;
        loop {
            let draw = self.draws.draw(FAULT, &[number, slot, attempt]);
            let mut fault = Fault::draw(draw, primary, self.cluster.nodes().len());
            if [number, slot, attempt] == [0; 3] {
                (fault.kind, fault.member) = (Kind::Isolated, primary);
            }
            if faults.inject(fault).with_context(|| format!("could not inject the fault {fault:?}"))? {
                return Ok(fault);
            }
            attempt += 1;
        }
    }

    /// Lets a fault last for a random part of a lease. In two of three cases it then waits until a member other than `replaced`
    /// acknowledges commits, or until that must have become impossible. Otherwise the next step interrupts the cluster's reaction.
    fn hold(&self, keys: [u64; 2], replaced: Option<usize>) {
        let draw = self.draws.draw(HOLD, &keys);
        let deadline = match keys {
            [0, 0] => Deadline::secs(RECOVERED_WITHIN_SECS),
            _ if draw.again().happens(333) => Deadline::after(Duration::ZERO),
            _ => Deadline::after(self.lease * 3 / 2 + TAKEOVER),
        };
        sleep(share(self.lease, draw));
        let since = Instant::now();
        let serves = || {
            let history = self.workload.history();
            history.acknowledging(since).filter(|member| Some(*member) != replaced).count() >= SERVES_COMMITS
        };
        while !deadline.has_passed() && !serves() {
            sleep(POLL_INTERVAL);
        }
    }

    /// Heals faults, with a random part of a lease between them.
    fn heal(
        &self,
        faults: &mut Faults<'_>,
        active: impl Iterator<Item = (usize, Fault)>,
        round: &mut Round,
        draw: Draw,
    ) -> anyhow::Result<()> {
        for (healed, (at, fault)) in active.enumerate() {
            if healed > 0 {
                sleep(share(self.lease, draw));
            }
            faults.heal(fault).with_context(|| format!("could not heal the fault {fault:?}"))?;
            round.faults[at].healed_at = Some(now());
        }
        Ok(())
    }

    /// Waits until a primary acknowledges commits that were sent after `since`, all members follow it, and every daemon reports
    /// the cluster as healthy. Returns the term.
    pub(super) fn recover(&self, since: Instant) -> anyhow::Result<u64> {
        let (cluster, deadline) = (self.cluster, Deadline::secs(RECOVERED_WITHIN_SECS));
        let (condition, wanted) = match self.confirming {
            Some(confirming) => ("sync_state = 'quorum'", confirming),
            None => ("state = 'streaming'", cluster.data_nodes().count() - 1),
        };
        let sql = format!("SELECT count(*) >= {wanted} FROM pg_stat_replication WHERE {condition}");
        // These checks come first, because they cost much less than `pgfo status` on every member.
        let exited = cluster.wait_until("all members to follow a primary that commits", deadline, || {
            if let Some(node) = cluster.nodes().iter().find(|node| node.daemon_pid().is_none()) {
                return Ok(Some(node.name()));
            }
            let primary = self.workload.history().acknowledging(since).next();
            let primary = &cluster.nodes()[primary.ok_or("no commit was acknowledged")?];
            match primary.query_one(&sql).map_err(|error| error.to_string())?.as_str() {
                "t" => Ok(None),
                _ => Err(format!("fewer than {wanted} members have {condition} on {}", primary.name())),
            }
        })?;
        ensure!(exited.is_none(), "the daemon of {} exited unexpectedly", exited.unwrap_or_default());
        Ok(cluster.wait_healthy(deadline)?.term.0)
    }

    /// Reads the lists from the key `first` on, on the writable primary.
    pub(super) fn lists(&self, first: u64, within_secs: u64) -> anyhow::Result<Lists> {
        let clause = format!("WHERE key >= {first}");
        let read = |node: &Node| read_lists(&mut node.session().ok()?, &clause).ok()?;
        Ok(self.cluster.wait_until("the lists of a writable primary", Deadline::secs(within_secs), || {
            match <[Lists; 1]>::try_from(self.cluster.data_nodes().filter_map(read).collect::<Vec<_>>()) {
                Ok([lists]) => Ok(lists),
                Err(all) => Err(format!("{} members are writable", all.len())),
            }
        })?)
    }
}

/// Requests a switchover, and returns whether it succeeded.
fn switch_over(asked: &Node) -> bool {
    let config = asked.config_file().to_string_lossy().into_owned();
    asked
        .pgfo(&["switchover", "--config", &config], SWITCHOVER_WITHIN)
        .is_ok_and(|output| output.status.success())
}

/// Returns a random part of `whole`.
fn share(whole: Duration, draw: Draw) -> Duration {
    whole * draw.below(1_000) as u32 / 1_000
}

fn now() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}
