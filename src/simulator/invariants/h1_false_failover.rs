//! H1: a healthy primary, with its daemon, seen by a quorum, is never failed over or fenced.
//!
//! It is healthy while nothing is wrong, and also while faults strike others only: a standby that dies, is slow or forgets
//! is no reason to replace the primary, as long as a quorum is left that nothing strikes.

use super::{Fact, Invariant, REST, World};
use crate::core::{Nanos, Quorum};
use crate::events::{CandidacyKind, Decision, MemberId};
use crate::simulator::fault::{Fault, Trait};
use crate::simulator::time::SimNanos;
use std::collections::BTreeMap;

/// After the last fault, this long may pass until nothing of it is felt any more.
const SETTLES: Nanos = Nanos::from_millis(90_000);

/// The invariant: until when a fault may be felt.
#[derive(Default)]
struct FalseFailover {
    by_all: Option<SimNanos>,
    /// By one member, which was no primary when it was struck.
    by_one: BTreeMap<MemberId, SimNanos>,
}

pub(super) fn invariant() -> Invariant {
    let mut all = FalseFailover::default();
    let says = "a healthy primary, with its daemon, seen by a quorum, is never failed over or fenced";
    Invariant::new("H1", REST, says, move |world, fact| all.look(world, fact))
}

impl FalseFailover {
    fn look(&mut self, world: &World, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::FaultBegan(timed) if timed.fault.may_disturb() => {
                self.felt(world, &timed.fault, world.scenario.end_of(timed).max(world.now()).plus(SETTLES));
            }
            Fact::Healed => self.by_all = self.by_all.max(Some(world.now().plus(SETTLES))),
            // M5: what broke within a pause is acted upon when that ends.
            Fact::Decided {
                decision: Decision::PauseOver(_) | Decision::PauseVouchedOver(_) | Decision::PauseEnded(_),
                ..
            } if world.now() > SimNanos::from_millis(world.scenario.heal_at_ms) => {
                self.by_all = self.by_all.max(Some(world.now().plus(SETTLES)));
            }
            Fact::FenceBegan { member, was_writable: true, .. } if self.is_healthy(world, *member) => {
                return Err(format!("m{} is fenced, and nothing was wrong with it", member.0));
            }
            Fact::Decided {
                member,
                decision: Decision::ElectionWon { kind: CandidacyKind::Failover, term, .. },
            } if self.replaces_healthy(world, *member) => {
                return Err(format!("m{} won term {term}, and nothing was wrong", member.0));
            }
            _ => {}
        }
        Ok(())
    }

    fn felt(&mut self, world: &World, fault: &Fault, until: SimNanos) {
        let writers = world.writers();
        let strikes = fault.member().filter(|_| !fault.is(Trait::FeltByOthers));
        match strikes.filter(|m| !writers.is_empty() && !writers.contains(m)) {
            Some(member) => {
                let felt = self.by_one.entry(member).or_default();
                *felt = until.max(*felt);
            }
            None => self.by_all = self.by_all.max(Some(until)),
        }
    }

    /// Nothing is wrong with a primary, nor with a quorum that could see it.
    fn is_healthy(&self, world: &World, primary: MemberId) -> bool {
        let now = world.now();
        let well = |m: MemberId| {
            // What the operator makes anew is away, too.
            let rebuilt = world.node(m).rebuilt_at.is_some_and(|at| now <= at.plus(SETTLES));
            !rebuilt && self.by_one.get(&m).is_none_or(|until| now > *until)
        };
        let node = world.node(primary);
        let see = world.scenario.ids().filter(|m| node.settings.votes(*m) && well(*m)).count();
        let enough = see >= Quorum::of(&node.settings).needed();
        // While voters change, those before count as well.
        let enough = node.view().map_or(enough, |view| view.is_quorum(well));
        self.by_all.is_none_or(|until| now > until)
            && well(primary)
            && (enough || self.by_one.values().all(|until| now > *until))
    }

    /// Whoever accepts writes would do so no more.
    fn replaces_healthy(&self, world: &World, winner: MemberId) -> bool {
        let mut writers = world.writers();
        if writers.is_empty() {
            // Nobody struck the primary, and yet it is gone.
            writers.push(winner);
        }
        writers.into_iter().any(|primary| self.is_healthy(world, primary))
    }
}
