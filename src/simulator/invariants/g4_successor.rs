//! G4: the standby that a primary names as its successor takes over, provided that no other fault interferes.

use super::{Fact, Invariant, REST};
use crate::fault::Fault;
use crate::scenario::Scenario;
use crate::time::SimNanos;
use pgfo_core::Nanos;
use pgfo_events::{Decision, MemberId, NoElection};

/// A fault may have effects for this long after it ends.
const SETTLES: Nanos = Nanos::from_millis(90_000);

/// A round trip takes up to eleven times the usual maximum delay, because one message in a hundred takes ten times as long.
fn responses_can_be_late(scenario: &Scenario) -> bool {
    11 * scenario.delay_us_max > 1_000 * scenario.timings.testimony_ms
}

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
            // On a network whose slowest responses miss the pre-vote timeout, the successor can lose its head start.
            Fact::Decided {
                member,
                decision: Decision::ElectionAbandoned { why: NoElection::TooFewHoldItDown { silent, .. }, .. },
            } if named == Some(*member) && !silent.is_empty() && responses_can_be_late(&world.scenario) => {
                named = None;
            }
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
