//! Q11: a primary keeps the second copy during a short stall of its healthy standbys, and while its port is blocked in a
//! cluster of three voters with the default timing. Only runs without another fault are checked.

use super::{Fact, Fault, Invariant, REST};
use crate::{Scenario, Timings};
use pgfo_core::Nanos;
use pgfo_events::{Decision, SyncDecision};

/// The primary waits at least this long for a standby that stalls.
const KEPT_MIN: Nanos = Nanos::from_millis(3_000);

pub(super) fn invariant() -> Invariant {
    let (mut stalls_since, mut is_disturbed, mut has_copies) = (None, false, false);
    let mut blocked = None;
    let says = "a primary keeps the second copy during a short stall of its healthy standbys";
    Invariant::new("Q11", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => match timed.fault {
                Fault::LagStandby { .. } if has_copies => stalls_since = stalls_since.or(Some(world.now())),
                Fault::BlockPort { member, for_ms }
                    if has_copies && blocked.is_none() && is_ordinary(&world.scenario) =>
                {
                    blocked = Some((member, world.now().plus(Nanos::from_millis(for_ms))));
                }
                _ => is_disturbed = true,
            },
            Fact::Decided {
                member,
                decision: Decision::QuorumCommit(SyncDecision::Proposed { state, .. }),
            } => {
                let had_copies = std::mem::replace(&mut has_copies, state.rule.count() > 0);
                let is_blocked = blocked.is_some_and(|(it, until)| it == *member && world.now() < until);
                if is_blocked && !is_disturbed && stalls_since.is_none() && had_copies && !has_copies {
                    return Err(format!("m{} goes on alone although no other member can query it", member.0));
                }
                let lasted = stalls_since
                    .map(|since| world.now().since(since))
                    .filter(|_| !is_disturbed && blocked.is_none());
                if let Some(lasted) = lasted.filter(|lasted| *lasted < KEPT_MIN && had_copies && !has_copies)
                {
                    return Err(format!("m{} goes on alone after a stall of only {lasted}", member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}

fn is_ordinary(scenario: &Scenario) -> bool {
    let is_plain = |it: &crate::ScenarioMember| {
        it.votes && it.automatic && it.priority > 0 && it.lease_ms.is_none() && !it.nosync
    };
    scenario.timings == Timings::default()
        && scenario.members.len() == 3
        && scenario.members.iter().all(is_plain)
}
