//! O5: the members of an abandoned takeover never fence the primary. Only runs whose last fault is the abandonment are checked.

use super::{Fact, Fault, Invariant, REST};
use pgfo_events::Decision;

pub(super) fn invariant() -> Invariant {
    let mut primaries = Vec::new();
    Invariant::new("O5", REST, "an abandoned takeover does not disturb the primary", move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) if matches!(timed.fault, Fault::Abandon { .. }) => {
                primaries = world.writers()
            }
            Fact::FaultBegan(_) => primaries.clear(),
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
