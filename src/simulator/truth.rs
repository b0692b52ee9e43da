//! Records what really happened in a run, whatever the members observed: the condition of each host, the primary of each term,
//! and the WAL that was written and acknowledged. Tests compare the reports of `pgfo explain` with it.

use super::fact::Fact;
use super::fault::Unserving;
use super::node::Node;
use super::postgres::{BranchId, Process};
use super::scenario::Scenario;
use super::time::SimNanos;
use super::world::World;
use pgfo_events::{Decision, Lsn, MemberId, Term};
use pgfo_replay::Seq;
use std::collections::BTreeMap;
use std::ops::Range;

/// A condition of a member's host. Several may hold at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// PostgreSQL runs as a primary, and is not suspended.
    Serves,
    PowerOff,
    /// The daemon or the whole host is suspended.
    Suspended,
    /// The host has power, but its daemon is not running.
    DaemonDown,
    /// The host has power, and PostgreSQL is down after a crash or a kill.
    Crashed,
    /// The host has power, and PostgreSQL is down after a clean shutdown, or is shutting down.
    ShutDown,
    /// The host has power, and PostgreSQL is down after a fence.
    Fenced,
    /// PostgreSQL is suspended, or responds slowly.
    Hangs,
    /// PostgreSQL runs, but accepts no sessions.
    Rejects,
    CannotCommit,
    /// Messages between this member and another one are lost or delayed, or the other daemon does not run.
    Partitioned,
    /// A switchover was ordered on this primary, and was not cancelled.
    SwitchesOver,
}

/// The primary of one term.
#[derive(Clone, Copy, Debug)]
pub struct Tenure {
    pub primary: MemberId,
    pub branch: BranchId,
    /// The time of the promotion, or of the election if the instance already ran as a primary.
    pub began: SimNanos,
}

/// What happened in a run.
pub struct Truth {
    /// The world at the end of the run, with the members' logs.
    pub world: World,
    pub tenures: BTreeMap<Term, Tenure>,
    hosts: Vec<Host>,
    /// The end of the WAL that was written on each branch.
    written: BTreeMap<BranchId, Lsn>,
    /// The same without the unflushed fragments that a power cut leaves after a hole.
    flushed: BTreeMap<BranchId, Lsn>,
    /// The last acknowledged commit on each branch, unless the operator had disabled synchronous replication.
    acknowledged: BTreeMap<BranchId, Lsn>,
}

#[derive(Clone, Default)]
struct Host {
    /// Each change of the conditions, which are a set of bits.
    changes: Vec<(SimNanos, u16)>,
    /// The true time of each record in the log.
    recorded: Vec<SimNanos>,
    /// The term of the last order to promote.
    promotes: Option<Term>,
    /// Whether a fence began while the latest postmaster was running.
    is_fenced: bool,
    switches_over: bool,
}

impl Truth {
    /// Runs a scenario to its end. No invariant is checked.
    pub fn of(scenario: &Scenario) -> Self {
        let mut truth = Self {
            world: World::new(scenario.clone(), &mut Vec::new()),
            tenures: BTreeMap::new(),
            hosts: vec![Host::default(); scenario.members.len()],
            written: BTreeMap::new(),
            flushed: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        };
        while truth.world.step(SimNanos::from_millis(scenario.end_at_ms)) {
            for fact in std::mem::take(&mut truth.world.facts) {
                truth.take(&fact);
            }
            truth.sample();
        }
        truth
    }

    /// Returns the periods in which a condition held on a member's host, in order.
    pub fn periods(&self, member: MemberId, condition: Condition) -> Vec<Range<SimNanos>> {
        let mut changes = self.hosts[usize::from(member.0)].changes.iter();
        let holds = |set: u16| set & 1 << condition as u16 != 0;
        let next = || {
            let (from, _) = changes.find(|(_, set)| holds(*set))?;
            Some(*from..changes.find(|(_, set)| !holds(*set)).map_or(self.world.now(), |(until, _)| *until))
        };
        std::iter::from_fn(next).collect()
    }

    /// Returns the true time of a record in a member's log.
    pub fn time_of(&self, member: MemberId, seq: Seq) -> Option<SimNanos> {
        let recorded = &self.hosts[usize::from(member.0)].recorded;
        recorded.get(usize::try_from(seq.0.checked_sub(1)?).ok()?).copied()
    }

    /// Returns the bytes of WAL on the branch `old` that the history of `new` lacks, how many of them were flushed, and whether a
    /// commit in them was acknowledged.
    pub fn lost(&self, old: BranchId, new: BranchId) -> (u64, u64, bool) {
        let histories = &self.world.histories;
        let (mut line, mut fork) = (old, Lsn(u64::MAX));
        while let (None, Some((parent, at))) = (histories.shared(line, new), histories.get(line).parent) {
            (line, fork) = (parent, fork.min(at));
        }
        let fork = histories.shared(line, new).map_or(fork, |shared| shared.min(fork));
        let past = |ends: &BTreeMap<BranchId, Lsn>| ends.get(&old).map_or(0, |end| end.bytes_since(fork));
        (past(&self.written), past(&self.flushed), past(&self.acknowledged) > 0)
    }

    fn take(&mut self, fact: &Fact) {
        let (member, term) = match fact {
            Fact::PromotionSent { member, term } => {
                return self.hosts[usize::from(member.0)].promotes = Some(*term);
            }
            Fact::Acknowledged { commit, .. } if !commit.by_hand => {
                self.acknowledged.insert(commit.branch, commit.lsn);
                return;
            }
            Fact::Decided { member, decision: Decision::SwitchoverOrdered { .. } } => {
                return self.hosts[usize::from(member.0)].switches_over = true;
            }
            Fact::Decided { member, decision: Decision::SwitchoverGivenUp { .. } } => {
                return self.hosts[usize::from(member.0)].switches_over = false;
            }
            Fact::EveryLogLost => return self.tenures.clear(),
            Fact::Promoted { member, .. } => (*member, self.hosts[usize::from(member.0)].promotes.take()),
            Fact::Decided { member, decision: Decision::ElectionWon { term, .. } } => (*member, Some(*term)),
            _ => return,
        };
        self.hosts[usize::from(member.0)].switches_over = false;
        let postgres = self.world.node(member).postgres.as_ref().filter(|p| !p.in_recovery);
        if let Some((term, p)) = term.zip(postgres) {
            self.tenures.insert(term, Tenure { primary: member, branch: p.branch, began: self.world.now() });
        }
    }

    fn sample(&mut self) {
        let (world, now) = (&self.world, self.world.now());
        for (node, host) in world.nodes.iter().zip(&mut self.hosts) {
            host.recorded.resize(node.log.records.len(), now);
            if let Some(p) = &node.postgres {
                if p.lives() {
                    host.is_fenced = node.guard.fencing;
                }
                if !p.in_recovery {
                    let end = self.written.entry(p.branch).or_default();
                    *end = p.lsn.max(*end);
                    let end = self.flushed.entry(p.branch).or_default();
                    *end = p.intact_until().max(*end);
                }
            }
            let set = conditions(world, node, host);
            if host.changes.last().is_none_or(|(_, before)| *before != set) {
                host.changes.push((now, set));
            }
        }
    }
}

fn conditions(world: &World, node: &Node, &Host { is_fenced, switches_over, .. }: &Host) -> u16 {
    let Some(p) = &node.postgres else { return u16::from(!node.powered) << Condition::PowerOff as u16 };
    let now = world.now();
    let is_down = node.powered && !p.lives();
    let is_clean = p.was_stopped_cleanly(now);
    let unserving = p.unserving(now);
    let is_apart = |other: &Node| {
        let is_away = other.daemon.is_none() || now < other.daemon_frozen_until();
        other.id != node.id && (is_away || world.network.is_disturbed(now, node.id, other.id))
    };
    let is_firewalled = node.rejects.is_some_and(|(_, until)| now < until);
    let all = [
        (Condition::Serves, node.runs(now) && !p.is_halted(now) && p.is_writable()),
        (Condition::SwitchesOver, switches_over),
        (Condition::PowerOff, !node.powered),
        (Condition::Suspended, now < node.daemon_frozen_until()),
        (Condition::DaemonDown, node.powered && node.daemon.is_none()),
        (Condition::Crashed, is_down && !is_fenced && !is_clean),
        (Condition::ShutDown, is_down && !is_fenced && is_clean || unserving == Some(Unserving::StopHangs)),
        (Condition::Fenced, is_down && is_fenced),
        (Condition::Hangs, p.lives() && now < p.frozen.until.max(node.frozen.until).max(node.slow_answers.1)),
        (
            Condition::Rejects,
            p.process == Process::Starting
                || matches!(unserving, Some(Unserving::NoSessions | Unserving::MemoryRemoved)),
        ),
        (Condition::CannotCommit, unserving == Some(Unserving::NoCommits) || !p.commits.waiting.is_empty()),
        (Condition::Partitioned, is_firewalled || world.nodes.iter().any(is_apart)),
    ];
    all.into_iter().fold(0, |set, (condition, holds)| set | u16::from(holds) << condition as u16)
}
