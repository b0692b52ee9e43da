//! Runs one round: two faults, their healing, and the cluster's recovery. The round waits for the cluster's reactions, so its
//! length follows from the timing settings.

use super::arena::{Arena, RECOVERED_WITHIN};
use super::bound::{Copies, Outages, bound};
use super::faults::Faults;
use super::kinds::{Fault, HARD_PAIRS, Kind, Target, has};
use super::operator::{self, COMMAND_WITHIN, REBUILD, RESUME, Ran};
use crate::testbed::{Deadline, DemoError, Node};
use anyhow::{Context as _, anyhow, bail, ensure};
use pgfo_replay::simulation::Draw;
use serde::Serialize;
use std::thread::{Scope, ScopedJoinHandle, sleep};
use std::time::{Duration, Instant, SystemTime};

/// The time for an election and a promotion, in addition to the lease that may have to expire first.
const TAKEOVER: Duration = Duration::from_millis(1_500);
/// The time for a command to take effect, and for restored or damaged data to be elected wrongly or to catch up by itself.
const REACTION: Duration = Duration::from_secs(6);
/// The age of a backup when it is restored. pgfo does not promise to detect a restore of the last two seconds.
const BACKUP_AGE: Duration = Duration::from_secs(3);
/// How often the history is checked for the cluster's reaction.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of acknowledged commits which show that a member serves its clients.
const SERVES_COMMITS: usize = 3;
/// The number of draws after which no fault counts as applicable.
const ATTEMPTS_MAX: u64 = 30;
/// One in this many rounds plays one of the hard pairs.
const HARD_EVERY: u64 = 3;

/// The independent sequences of random numbers.
const FAULT: u64 = 1;
const HOLD: u64 = 2;
const ORDER: u64 = 3;

/// A fault that was injected.
#[derive(Debug, Serialize)]
pub(super) struct Injected {
    pub(super) what: &'static str,
    pub(super) member: String,
    /// The other end of a link that was cut or lost packets.
    pub(super) peer: Option<String>,
    pub(super) to_primary: bool,
    /// The wall-clock times, for comparison with the members' logs.
    pub(super) at: String,
    pub(super) healed_at: Option<String>,
    /// Whether an operator's command succeeded. The other fault may prevent it.
    pub(super) succeeded: Option<bool>,
    /// Whether the bound on outages applied once the fault had been injected.
    pub(super) bounded: bool,
    /// The moment at which a storm aimed the fault.
    pub(super) during: Option<&'static str>,
}

impl Injected {
    pub(super) fn new(fault: Fault, nodes: &[Node], primary: usize, at: String) -> Self {
        Self {
            what: fault.kind.name(),
            member: nodes[fault.member].name().to_owned(),
            peer: matches!(fault.kind, Kind::LinkCut | Kind::LargePacketsLost)
                .then(|| nodes[fault.peer].name().to_owned()),
            to_primary: fault.member == primary,
            at,
            healed_at: None,
            succeeded: None,
            bounded: false,
            during: None,
        }
    }
}

impl std::fmt::Display for Injected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{} {}", self.member, if self.to_primary { " (primary)" } else { "" }, self.what)?;
        self.peer.as_ref().map_or(Ok(()), |peer| write!(f, " to {peer}"))?;
        self.during.map_or(Ok(()), |moment| write!(f, " during a {moment}"))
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
    /// The longest time without a commit while the bound applied.
    pub(super) longest_outage_ms: u64,
    /// All commands that the operator ran.
    pub(super) commands: Vec<Ran>,
}

/// Plays the round with this number, which has at most `count` faults, and records it in `round`.
pub(super) fn play(arena: &Arena<'_>, number: u64, count: u64, round: &mut Round) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let mut play = Play::new(scope, arena, number, round);
        let played = play.disturb(count).and_then(|()| play.recover());
        played.map_err(|error| play.give_up(&error))
    })
}

/// A round in progress.
struct Play<'s, 'e> {
    scope: &'s Scope<'s, 'e>,
    arena: &'e Arena<'e>,
    number: u64,
    round: &'s mut Round,
    faults: Faults<'s, 'e>,
    /// The faults in the order of `round.faults`.
    injected: Vec<Fault>,
    /// The operator's commands, each with its place in `round.faults`.
    commands: Vec<(usize, ScopedJoinHandle<'s, Ran>)>,
    copies: Copies,
    outages: Outages,
}

impl<'s, 'e> Play<'s, 'e> {
    fn new(scope: &'s Scope<'s, 'e>, arena: &'e Arena<'e>, number: u64, round: &'s mut Round) -> Self {
        let (faults, copies) = (Faults::new(scope, arena.cluster), Copies::new(arena.roles(), arena.quorum));
        let outages = Outages::new(arena.workload.history().commits().len());
        Self {
            scope,
            arena,
            number,
            round,
            faults,
            injected: Vec::new(),
            commands: Vec::new(),
            copies,
            outages,
        }
    }

    /// Returns the faults that are not left to chance, and whether they are healed in reverse order. A run begins with a failover
    /// that loses commits in asynchronous mode.
    fn script(&self) -> (Vec<(Kind, Target)>, Option<bool>) {
        let is_drawn = |kinds: &[Kind]| kinds.iter().all(|kind| self.arena.kinds.contains(kind));
        let pairs: Vec<_> =
            HARD_PAIRS.iter().filter(|(first, second, _)| is_drawn(&[*first, *second])).collect();
        if self.number == 0 {
            let starts = [&[Kind::Isolated][..], &[Kind::ReplicationFrozen, Kind::PowerCut]];
            if let Some(start) = starts.into_iter().find(|kinds| is_drawn(kinds)) {
                return (start.iter().map(|kind| (*kind, Target::Primary)).collect(), None);
            }
        }
        match pairs.iter().cycle().nth((self.number / HARD_EVERY) as usize) {
            Some((first, second, reversed)) if self.number % HARD_EVERY == 1 => {
                (vec![(*first, Target::Standby), (*second, Target::Primary)], Some(*reversed))
            }
            _ => (Vec::new(), None),
        }
    }

    /// Injects the faults and heals them.
    fn disturb(&mut self, count: u64) -> anyhow::Result<()> {
        let (script, reversed) = self.script();
        let order = self.arena.draws.draw(ORDER, &[self.number]);
        for slot in 0..count {
            let scripted = script.get(slot as usize).copied();
            // In a quarter of the other rounds, the second fault hits a cluster that is recovering from the first.
            if slot > 0 && scripted.is_none() && order.happens(250) {
                self.heal(0)?;
                self.wait(share(self.arena.lease + TAKEOVER, order.again().again()), |_| false)?;
            }
            match self.inject(slot, scripted)? {
                // An asynchronous run proves nothing without its first failover.
                Some(fault) if self.number == 0 && scripted.is_some() && !self.arena.is_quorum => {
                    self.hold(slot, fault.kind.ends_lease().then_some(RECOVERED_WITHIN))?;
                }
                Some(_) => self.hold(slot, scripted.map(|_| self.arena.lease + TAKEOVER))?,
                None => ensure!(slot > 0, "none of the selected faults could be injected"),
            }
        }
        let mut active: Vec<usize> = self.unhealed();
        if reversed.unwrap_or_else(|| order.again().happens(500)) {
            active.reverse();
        }
        if let [first, _] = active[..] {
            self.heal(first)?;
            let is_restored = self.copies.replaced().contains(&self.injected[first].member);
            let is_damaged = self.injected[first].kind == Kind::WalDamaged;
            let patience = self.arena.lease + if is_restored || is_damaged { REACTION } else { TAKEOVER };
            self.hold(count, (reversed.is_some() || is_restored).then_some(patience))?;
        }
        self.unhealed().into_iter().try_for_each(|at| self.heal(at))
    }

    /// Draws faults until one applies, beginning with the scripted one. Returns `None` if none does.
    fn inject(&mut self, slot: u64, scripted: Option<(Kind, Target)>) -> anyhow::Result<Option<Fault>> {
        let (arena, nodes): (_, &'e [Node]) = (self.arena, self.arena.cluster.nodes());
        for attempt in 0..ATTEMPTS_MAX {
            let draw = arena.draws.draw(FAULT, &[self.number, slot, attempt]);
            let drawn = Kind::draw(draw, &arena.kinds);
            let (kind, target) = scripted.filter(|_| attempt == 0).unwrap_or((drawn, drawn.target()));
            let roles = arena.roles();
            let fault = Fault::aim(kind, target, draw.again(), roles);
            if kind == Kind::DataRestored && !self.back_up(fault.member)? {
                continue;
            }
            self.watch()?;
            let (at, applies) = (now(), self.faults.inject(fault, roles.primary));
            if !applies.with_context(|| format!("could not inject the fault {fault:?}"))? {
                continue;
            }
            self.outages.interrupt();
            self.copies.update(self.faults.active());
            self.watch()?;
            let node = &nodes[fault.member];
            if let Some(command) = operator::command(kind, node.name(), arena.lease, arena.quorum.is_strict) {
                let running = self.scope.spawn(move || operator::run(node, &command, COMMAND_WITHIN));
                self.commands.push((self.injected.len(), running));
            }
            self.injected.push(fault);
            let bounded = self.is_bounded();
            self.round.faults.push(Injected { bounded, ..Injected::new(fault, nodes, roles.primary, at) });
            return Ok(Some(fault));
        }
        Ok(None)
    }

    /// Takes a backup of a member whose data may be restored, and lets it age. Returns whether there is such a backup.
    fn back_up(&mut self, member: usize) -> anyhow::Result<bool> {
        if !self.copies.can_spare(member) || has(self.faults.active(), member, |_| true) {
            return Ok(false);
        }
        let node = &self.arena.cluster.nodes()[member];
        let state = || node.query("SELECT pg_postmaster_start_time(), pg_is_in_recovery()").ok();
        let Some(before) = state() else { return Ok(false) };
        match node.back_up() {
            // The round's other fault may stop or promote the instance.
            Err(_) if state() != Some(before) => return Ok(false),
            taken => taken?,
        }
        self.wait(BACKUP_AGE, |_| false)?;
        Ok(self.copies.can_spare(member))
    }

    /// Lets the active faults last for a random part of a lease, and then until commits resume. While no bound applies, they
    /// last only as long as `patience`. Without `patience`, one in three cases does not wait at all, so that the next step
    /// interrupts the cluster's reaction.
    fn hold(&mut self, step: u64, patience: Option<Duration>) -> anyhow::Result<()> {
        let draw = self.arena.draws.draw(HOLD, &[self.number, step]);
        let deadline = Deadline::after(patience.unwrap_or(self.arena.lease + TAKEOVER));
        self.wait(share(self.arena.lease, draw), |_| false)?;
        if patience.is_none() && draw.again().happens(333) {
            return Ok(());
        }
        self.wait(REACTION, Self::have_commands_ended)?;
        let since = Instant::now();
        self.wait(RECOVERED_WITHIN, |play| {
            // A primary without its daemon commits until it is fenced.
            let stays = |member: &usize| !has(play.faults.active(), *member, Kind::ends_lease);
            let commits = play.arena.workload.history().acknowledging(since).filter(stays).count();
            commits >= SERVES_COMMITS || deadline.has_passed() && !play.is_bounded()
        })
    }

    /// Heals the fault at this place in the round.
    fn heal(&mut self, at: usize) -> anyhow::Result<()> {
        self.watch()?;
        let fault = self.injected[at];
        // The member's last commits may have shown that it has the only copy.
        let restores = fault.kind == Kind::DataRestored && self.copies.can_spare(fault.member);
        if restores {
            self.copies.restore(fault.member);
        } else if fault.kind == Kind::DataRestored {
            self.round.faults[at].what = Kind::PowerCut.name();
        }
        self.faults.heal(fault, restores).with_context(|| format!("could not heal the fault {fault:?}"))?;
        self.round.faults[at].healed_at = Some(now());
        self.copies.update(self.faults.active());
        self.watch()
    }

    /// Waits for the recovery. The operator only finishes and undoes work that was begun: a pause, a restore, a rebuild or an override.
    fn recover(&mut self) -> anyhow::Result<()> {
        let (arena, healed) = (self.arena, Instant::now());
        self.wait(COMMAND_WITHIN, Self::have_commands_ended)?;
        self.collect_commands();
        if self.injected.iter().any(|fault| matches!(fault.kind, Kind::Pause | Kind::Restart)) {
            self.insist(RESUME)?;
            self.copies.resume();
        }
        let deadline = Deadline::after(RECOVERED_WITHIN);
        let patience = REACTION + arena.lease * 2;
        for member in self.copies.replaced() {
            // The command refuses until there is a primary.
            while !deadline.has_passed()
                && arena.recover(healed, Deadline::after(patience), || self.watch()).is_err()
            {
                self.watch()?;
                if self.run(member, REBUILD) {
                    break;
                }
            }
        }
        let recovered = arena.recover(healed, deadline, || self.watch());
        self.round.term = recovered.context("the cluster did not recover")?;
        self.round.recovered_after_ms = Some(healed.elapsed().as_millis() as u64);
        for reset in self.injected.clone().into_iter().filter_map(|fault| operator::reset(fault.kind)) {
            self.insist(reset)?;
            arena.recover(Instant::now(), Deadline::after(RECOVERED_WITHIN), || self.watch())?;
        }
        Ok(())
    }

    /// Describes the state in which the round failed. Then heals the faults, so that the commits can still be checked.
    fn give_up(&mut self, error: &anyhow::Error) -> anyhow::Error {
        let mut text = format!("{error:#}\n{}", self.arena.statuses());
        // The error of a timeout quotes the logs already.
        if !matches!(error.downcast_ref(), Some(DemoError::TimedOut { .. })) {
            text += &self.arena.cluster.evidence();
        }
        for at in self.unhealed() {
            if let Err(error) = self.faults.heal(self.injected[at], false) {
                text += &format!("could not heal the faults: {error:#}\n");
            }
        }
        self.collect_commands();
        anyhow!(text)
    }

    /// Runs a command on one member after the other, until it succeeds.
    fn insist(&mut self, command: &str) -> anyhow::Result<()> {
        let (deadline, mut member) = (Deadline::after(RECOVERED_WITHIN), self.arena.roles().primary);
        while !self.run(member, command) {
            ensure!(!deadline.has_passed(), "`pgfo {command}` keeps failing, although all faults are healed");
            self.wait(TAKEOVER, |_| false)?;
            member = (member + 1) % self.arena.cluster.nodes().len();
        }
        Ok(())
    }

    /// Runs a command on a member, and returns whether it succeeded.
    fn run(&mut self, member: usize, command: &str) -> bool {
        let ran = operator::run(&self.arena.cluster.nodes()[member], command, COMMAND_WITHIN);
        let has_succeeded = ran.has_succeeded();
        self.round.commands.push(ran);
        has_succeeded
    }

    fn have_commands_ended(&self) -> bool {
        self.commands.iter().all(|(_, command)| command.is_finished())
    }

    fn collect_commands(&mut self) {
        for (at, command) in self.commands.drain(..) {
            let ran = command.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            self.round.faults[at].succeeded = Some(ran.has_succeeded());
            self.round.commands.push(ran);
        }
    }

    fn unhealed(&self) -> Vec<usize> {
        (0..self.injected.len()).filter(|at| self.round.faults[*at].healed_at.is_none()).collect()
    }

    fn is_bounded(&self) -> bool {
        self.arena.is_quorum && self.outages.is_bounded()
    }

    /// Waits until `is_over`, for at most `time`. Fails if an outage exceeds the bound meanwhile.
    fn wait(&mut self, time: Duration, is_over: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let deadline = Deadline::after(time);
        loop {
            self.watch()?;
            if deadline.has_passed() || is_over(self) {
                return Ok(());
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Fails if an outage has exceeded the bound.
    fn watch(&mut self) -> anyhow::Result<()> {
        if !self.arena.is_quorum {
            return Ok(());
        }
        self.outages.advance(&mut self.copies, self.arena.workload.history().commits(), Instant::now());
        let (outage, bound) = (self.outages.longest, bound(self.arena.lease));
        self.round.longest_outage_ms = outage.as_millis() as u64;
        if outage > bound {
            bail!(
                "no commit was acknowledged for {:.1} s, although a majority and a complete copy were reachable; the bound is \
                 {} s, and it is now {}",
                outage.as_secs_f64(),
                bound.as_secs(),
                now()
            );
        }
        Ok(())
    }
}

/// Returns a random part of `whole`.
pub(super) fn share(whole: Duration, draw: Draw) -> Duration {
    whole * draw.below(1_000) as u32 / 1_000
}

pub(super) fn now() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}
