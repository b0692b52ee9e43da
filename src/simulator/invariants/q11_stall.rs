//! Q11: a primary keeps the second copy during a short stall of its healthy standbys. Only runs without another fault are checked.

use super::{Fact, Fault, Invariant, REST};
use pgfo_core::Nanos;
use pgfo_events::{Decision, SyncDecision};

/// The primary waits at least this long for a standby that stalls.
const KEPT_MIN: Nanos = Nanos::from_millis(3_000);

pub(super) fn invariant() -> Invariant {
    let (mut stalls_since, mut is_disturbed, mut has_copies) = (None, false, false);
    let says = "a primary keeps the second copy during a short stall of its healthy standbys";
    Invariant::new("Q11", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => match timed.fault {
                Fault::LagStandby { .. } if has_copies => stalls_since = stalls_since.or(Some(world.now())),
                _ => is_disturbed = true,
            },
            Fact::Decided {
                member,
                decision: Decision::QuorumCommit(SyncDecision::Proposed { state, .. }),
            } => {
                let had_copies = std::mem::replace(&mut has_copies, state.rule.count() > 0);
                let lasted = stalls_since.map(|since| world.now().since(since)).filter(|_| !is_disturbed);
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
