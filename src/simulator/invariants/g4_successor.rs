//! G4: the standby that a primary names as its successor takes over, provided that no other fault interferes.

use super::{Fact, Invariant, REST};
use crate::core::Nanos;
use crate::events::{Decision, MemberId};
use crate::simulator::fault::Fault;
use crate::simulator::time::SimNanos;

/// A fault may have effects for this long after it ends.
const SETTLES: Nanos = Nanos::from_millis(90_000);

pub(super) fn invariant() -> Invariant {
    let mut felt_until = SimNanos(0);
    let mut named: Option<MemberId> = None;
    let says = "the standby that a primary names as its successor takes over, provided that no other fault interferes";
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
                    return Err(format!(
                        "m{} won term {term}, but m{} was the switchover target",
                        member.0, to.0
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
