//! Injects inputs on which a member's roles fail, and drops reports before they reach the roles. A failed role is handled by
//! the rules of `core::supervision`, as in a daemon. Only the duration of a rebuild is random.

use super::draw::Domain;
use super::fault::ActorReport;
use super::faults::RESTART;
use super::node::Node;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::{Nanos, Remedy, catch_panics, remedy};
use pgfo_events::{Actor, Event, MemberId, Observation, ProbeKind, Record};
use pgfo_replay::{Batch, DECISIONS_MAX};

/// An input on which a role fails.
#[derive(Clone, Debug)]
pub struct Poison {
    pub role: Actor,
    /// The role fails on records whose text contains this string.
    pub on: String,
    /// The remaining number of failures.
    pub left: u64,
    pub until: SimNanos,
}

impl Node {
    pub(super) fn is_poisoned(&self, now: SimNanos) -> bool {
        self.poisons.iter().any(|p| p.left > 0 && now < p.until)
    }

    fn poisons(&mut self, role: Actor, record: &Record, now: SimNanos) -> bool {
        let armed = |p: &&mut Poison| p.role == role && p.left > 0 && now < p.until;
        let holds = |p: &&mut Poison| p.on.is_empty() || format!("{:?}", record.event).contains(&p.on);
        let Some(poison) = self.poisons.iter_mut().filter(armed).find(holds) else { return false };
        poison.left -= 1;
        true
    }
}

/// Returns the kind of report, if the observation is a report from the member's own actors.
fn report_of(id: MemberId, observation: &Observation) -> Option<ActorReport> {
    Some(match observation {
        Observation::ProbeCompleted { target, kind: ProbeKind::Heartbeat, .. } if *target == id => {
            ActorReport::Probe
        }
        Observation::FreezeCompleted { .. } => ActorReport::Freeze,
        Observation::PromotionCompleted { .. } => ActorReport::Promotion,
        Observation::FollowCompleted { .. } => ActorReport::Follow,
        Observation::CatchUpCompleted { .. } => ActorReport::CatchUp,
        Observation::FenceCompleted(_) => ActorReport::Fence,
        Observation::PostmasterGone { .. } => ActorReport::PostmasterGone,
        Observation::PostmasterSeen { .. } => ActorReport::PostmasterSeen,
        Observation::ReceiverEnded => ActorReport::ReceiverEnded,
        Observation::ReceiverSeen { .. } => ActorReport::ReceiverSeen,
        Observation::GuardReported(_) => ActorReport::Guard,
        _ => return None,
    })
}

impl World {
    /// Returns whether a report is lost on its way to the roles.
    pub(super) fn loses(&mut self, id: MemberId, record: &Record) -> bool {
        let now = self.now();
        let Event::Observed(observation) = &record.event else { return false };
        let node = self.node_mut(id);
        node.losing.retain(|(_, left, until)| *left > 0 && now < *until);
        let Some(kind) = report_of(id, observation) else { return false };
        let Some(losing) = node.losing.iter_mut().find(|(k, ..)| *k == kind) else { return false };
        losing.1 -= 1;
        self.log_line(|_| format!("-- m{} never receives the report {kind:?}", id.0));
        true
    }

    /// Steps the roles as a daemon's sequencer does. Each role has its own view, a panic is caught, and the failed role is
    /// rebuilt from the log and the current batch. Returns `None` if the process exited.
    pub(super) fn step_poisoned(&mut self, id: MemberId, mut batch: Batch<Event>) -> Option<Vec<Record>> {
        let now = self.now();
        let mut rebuilt = false;
        self.node_mut(id).daemon.as_mut()?.roles.part();
        while let Some(record) = batch.current().cloned() {
            self.node_mut(id).daemon.as_mut()?.roles.evolve_view(&record);
            for (seat, actor) in Actor::ROLES.into_iter().enumerate() {
                let node = self.node_mut(id);
                let strikes = node.poisons(actor, &record, now);
                let daemon = node.daemon.as_mut()?;
                let role = daemon.roles.role_mut(actor);
                let answer = catch_panics(|| {
                    let mut decisions = Vec::new();
                    role.evolve(&record);
                    if strikes {
                        // Panic in the middle of the step, and bypass the hook that prints the panic.
                        std::panic::resume_unwind(Box::new("a poisoned input"));
                    }
                    role.decide(&record, &mut decisions);
                    decisions
                });
                let why = match answer {
                    Ok(decisions) => {
                        batch.answer(actor.number(), decisions);
                        continue;
                    }
                    Err(why) if strikes => why,
                    Err(why) => panic!("{} failed on {record:?}: {why}", actor.name()),
                };
                if batch.records().len() >= DECISIONS_MAX {
                    return self.process_fails(id);
                }
                let failed = daemon.budgets[seat].spend(actor, record.boot, &why);
                batch.answer(actor.number(), [Event::Decided(failed)]);
                let Remedy::Rebuild { records, failed } = remedy(batch.records(), actor, record.seq) else {
                    return self.process_fails(id);
                };
                let before = node.log.fold(node.log.records.len(), &node.settings);
                daemon.roles.rebuild(actor, before, records, &failed);
                rebuilt = true;
            }
            batch.advance();
        }
        if rebuilt {
            self.stall_for_rebuild(id);
        }
        Some(batch.finish())
    }

    /// Suspends the daemon, because no event is delivered while a role is rebuilt from the log.
    fn stall_for_rebuild(&mut self, id: MemberId) {
        let now = self.now();
        let number = self.fresh();
        let takes = self.draws.draw(Domain::Start, &[u64::from(id.0), number]).between(2, 300);
        if let Some(daemon) = self.node_mut(id).daemon.as_mut() {
            daemon.frozen.extend(now, now.plus(Nanos::from_millis(takes)));
            daemon.thawed_at = daemon.frozen.until;
        }
    }

    /// Ends the process in the middle of a batch, which is lost completely, and restarts the daemon.
    fn process_fails(&mut self, id: MemberId) -> Option<Vec<Record>> {
        self.log_line(|_| format!("-- the daemon of m{} exits because it cannot rebuild a role", id.0));
        let node = self.node_mut(id);
        let folded = node.log.fold(node.log.records.len(), &node.settings);
        node.daemon.as_mut()?.roles = folded;
        self.crash_daemon(id);
        self.daemon_returns(id, self.now().plus(RESTART));
        None
    }
}

/// Returns the time at which a timer actually fires, given that timers are coarse until `until`.
pub(super) fn coarse((grain, until): (Nanos, SimNanos), now: SimNanos, at: SimNanos) -> SimNanos {
    if now >= until || grain.0 == 0 {
        return at;
    }
    SimNanos(at.0.div_ceil(grain.0) * grain.0)
}
