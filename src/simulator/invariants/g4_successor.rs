//! G4: the standby that a primary names as its successor takes over from it, as long as nothing else goes wrong.

use super::{Fact, Invariant, REST};
use crate::core::Nanos;
use crate::events::{Decision, MemberId};
use crate::simulator::fault::Fault;
use crate::simulator::time::SimNanos;

/// After the last fault, this long may pass until nothing of it is felt any more.
const SETTLES: Nanos = Nanos::from_millis(90_000);

pub(super) fn invariant() -> Invariant {
    let mut felt_until = SimNanos(0);
    let mut named: Option<MemberId> = None;
    let says = "the successor that a primary names takes over from it, if nothing else goes wrong";
    Invariant::new("G4", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) if !matches!(timed.fault, Fault::SwitchOver { .. }) => {
                let ends = world.scenario.end_of(timed).max(world.now());
                felt_until = felt_until.max(ends.plus(SETTLES));
            }
            Fact::Healed => felt_until = felt_until.max(world.now().plus(SETTLES)),
            Fact::Decided { decision: Decision::SwitchoverOrdered { switchover, .. }, .. } => {
                named = Some(switchover.to);
            }
            Fact::Decided { decision: Decision::SwitchoverGivenUp { .. }, .. } => named = None,
            Fact::Decided { member, decision: Decision::ElectionWon { term, .. } } => {
                if let Some(to) = named.take().filter(|to| to != member && world.now() > felt_until) {
                    return Err(format!("m{} won term {term}, and m{} was named", member.0, to.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
