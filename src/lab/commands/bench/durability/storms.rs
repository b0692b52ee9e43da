//! Runs one storm: overlapping faults that do not wait for the cluster, and that aim at its promotions, rewinds and switchovers. When
//! they end, the cluster has to recover without an operator.

use super::arena::{Arena, RECOVERED_WITHIN};
use super::faults::Faults;
use super::kinds::{Fault, Kind, Target};
use super::operator::{self, COMMAND_WITHIN, Ran};
use super::rounds::{Injected, Round, now, share};
use crate::testbed::{Deadline, LogFollower, Node};
use anyhow::{Context as _, anyhow};
use pgfo_replay::simulation::Draw;
use std::thread::{Scope, ScopedJoinHandle, sleep};
use std::time::{Duration, Instant};

/// The faults of a storm. None damages a disk.
pub(super) const KINDS: [Kind; 7] = [
    Kind::Isolated,
    Kind::LinkCut,
    Kind::PowerCut,
    Kind::PostmasterKilled,
    Kind::DaemonKilled,
    Kind::HostFrozen,
    Kind::Switchover,
];
/// Lets a promotion announce itself in the server log, and then wait on its new timeline, as slow storage would.
pub(super) const SETTINGS: &str = "recovery_end_command = 'echo the promotion has forked >&2; sleep 0.5'";
/// The moments at which faults are aimed, each with the words in a member's logs that show it. `{}` is the member's name.
const MOMENTS: [(&str, &str); 5] = [
    ("promotion", "the promotion has forked"),
    ("rewind", "rejoin of {}: rewinding"),
    ("start after a rejoin", "rejoin of {}: starting"),
    ("switchover", "{} shuts down its PostgreSQL cleanly"),
    ("suspension", "{} waits up to"),
];
/// The length of a storm, in leases.
const LEASES: u32 = 9;
const POLL_INTERVAL: Duration = Duration::from_millis(40);

/// The independent sequences of random numbers.
const BLIND: u64 = 11;
const AIMED: u64 = 12;

/// Plays the storm with this number, and records it in `round`.
pub(super) fn play(arena: &Arena<'_>, number: u64, round: &mut Round) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let faults = Faults::new(scope, arena.cluster);
        let mut storm = Storm { scope, arena, round, faults, active: Vec::new(), commands: Vec::new() };
        let disturbed = storm.disturb(number);
        let healed = storm.heal(|_| true);
        for command in storm.commands {
            storm
                .round
                .commands
                .push(command.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        disturbed.and(healed)
    })?;
    let (healed, deadline) = (Instant::now(), Deadline::after(RECOVERED_WITHIN));
    let recovered = arena.recover(healed, deadline, || Ok(()));
    round.term =
        recovered.map_err(|error| anyhow!("the cluster did not recover: {error:#}\n{}", arena.statuses()))?;
    round.recovered_after_ms = Some(healed.elapsed().as_millis() as u64);
    Ok(())
}

/// A storm in progress.
struct Storm<'s, 'e> {
    scope: &'s Scope<'s, 'e>,
    arena: &'e Arena<'e>,
    round: &'s mut Round,
    faults: Faults<'s, 'e>,
    /// The faults that have not been healed, each with its end and its place in `round.faults`.
    active: Vec<(Fault, Deadline, usize)>,
    commands: Vec<ScopedJoinHandle<'s, Ran>>,
}

impl<'e> Storm<'_, 'e> {
    fn disturb(&mut self, number: u64) -> anyhow::Result<()> {
        let arena = self.arena;
        let mut logs: Vec<_> = arena.cluster.data_nodes().map(|node| (node, node.follow_logs())).collect();
        let (end, mut next) = (Deadline::after(arena.lease * LEASES), Deadline::after(Duration::ZERO));
        let (mut blind, mut aimed) = (0, 0);
        while !end.has_passed() {
            self.heal(|end| end.has_passed())?;
            for (member, (node, logs)) in logs.iter_mut().enumerate() {
                let Some(moment) = moment_in(node, logs) else { continue };
                let draw = arena.draws.draw(AIMED, &[number, aimed]);
                aimed += 1;
                if draw.happens(750) {
                    self.strike(draw.again(), Some((member, moment)))?;
                }
            }
            if next.has_passed() {
                let draw = arena.draws.draw(BLIND, &[number, blind]);
                blind += 1;
                self.strike(draw.again(), None)?;
                next = Deadline::after(arena.lease + share(arena.lease, draw));
            }
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Draws a fault and injects it. `aim` is a member with the moment that it is in.
    fn strike(&mut self, draw: Draw, aim: Option<(usize, &'static str)>) -> anyhow::Result<()> {
        let (kind, mut roles) = (Kind::draw(draw, &self.arena.kinds), self.arena.roles());
        let (choice, mut draw) = (draw.again(), draw.again().again());
        // A quarter of the aimed faults hit the primary instead, which is the source of a rewind.
        let target = match aim {
            Some((member, _)) if choice.happens(750) => {
                roles.primary = member;
                Target::Primary
            }
            None if choice.happens(500) => kind.target(),
            _ => Target::Primary,
        };
        let first = Fault::aim(kind, target, draw, roles);
        // The power or the switch of the whole site fails.
        let hits_all = matches!(kind, Kind::PowerCut | Kind::Isolated) && draw.happens(200);
        let others = (0..roles.members).filter(|member| hits_all && *member != first.member);
        for member in std::iter::once(first.member).chain(others) {
            draw = draw.again();
            let length = self.arena.lease / 8 + share(self.arena.lease * 7 / 4, draw);
            self.inject(Fault { member, ..first }, length, aim.map(|(_, moment)| moment))?;
        }
        Ok(())
    }

    fn inject(&mut self, fault: Fault, length: Duration, during: Option<&'static str>) -> anyhow::Result<()> {
        let (arena, nodes): (_, &'e [Node]) = (self.arena, self.arena.cluster.nodes());
        let (node, primary, at) = (&nodes[fault.member], arena.roles().primary, now());
        if !self
            .faults
            .inject(fault, primary)
            .with_context(|| format!("could not inject the fault {fault:?}"))?
        {
            return Ok(());
        }
        if let Some(command) = operator::command(fault.kind, node.name(), arena.lease, arena.quorum.is_strict)
        {
            self.commands.push(self.scope.spawn(move || operator::run(node, &command, COMMAND_WITHIN)));
        }
        self.active.push((fault, Deadline::after(length), self.round.faults.len()));
        self.round.faults.push(Injected { during, ..Injected::new(fault, nodes, primary, at) });
        Ok(())
    }

    fn heal(&mut self, is_due: impl Fn(Deadline) -> bool) -> anyhow::Result<()> {
        while let Some(due) = self.active.iter().position(|(_, end, _)| is_due(*end)) {
            let (fault, _, at) = self.active.remove(due);
            // A boot has ended some other faults of its host.
            if self.faults.active().contains(&fault) {
                self.faults
                    .heal(fault, false)
                    .with_context(|| format!("could not heal the fault {fault:?}"))?;
            }
            self.round.faults[at].healed_at = Some(now());
        }
        Ok(())
    }
}

/// Returns a moment that the new lines in a member's logs show.
fn moment_in(node: &Node, logs: &mut [LogFollower]) -> Option<&'static str> {
    let text = logs.iter_mut().flat_map(LogFollower::new_lines).collect::<String>();
    MOMENTS
        .iter()
        .find(|(_, words)| text.contains(&words.replace("{}", node.name())))
        .map(|(moment, _)| *moment)
}
