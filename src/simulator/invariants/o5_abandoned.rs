//! O5: the members of an abandoned takeover never fence the primary. Only runs whose last fault is the abandonment are checked.

use super::{Fact, Fault, Invariant, REST};
use pgfo_events::{Decision, FenceReason};

pub(super) fn invariant() -> Invariant {
    let mut primaries = Vec::new();
    Invariant::new("O5", REST, "an abandoned takeover does not disturb the primary", move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) if matches!(timed.fault, Fault::Abandon { .. }) => {
                primaries = world.writers();
                // A primary without a daemon loses its lease in any case.
                primaries.retain(|member| world.node(*member).daemon.is_some());
            }
            Fact::FaultBegan(_) => primaries.clear(),
            // This fence ends a promotion, so the member has not been announced as the primary.
            Fact::Decided {
                decision: Decision::FenceOrdered { why: FenceReason::PromotionUnknown, .. },
                ..
            } => {}
            Fact::Decided { member, decision: Decision::FenceOrdered { .. } }
                if primaries.contains(member) =>
            {
                return Err(format!("m{} is fenced after the takeover was abandoned", member.0));
            }
            _ => {}
        }
        Ok(())
    })
}
