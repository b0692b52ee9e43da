//! H2: one failover per cause.
//!
//! A fault that lasts may cause another one every ten seconds, or as often as a tenure can end by the same lost
//! renewals, where that is shorter: its guard fences a lease, less the reserve, after the last that was granted.

use super::{Fact, Invariant, REST, World};
use crate::events::{CandidacyKind, Decision, Settings};

/// A fault of this length may cause another failover.
const LASTS_MS: u64 = 10_000;

/// A fault that lasts may cause another failover every so many milliseconds.
pub(super) fn cause_every_ms(world: &World) -> u64 {
    let tenure = |s: &Settings| s.lease_duration.0.saturating_sub(s.fence_reserve.0) / 1_000_000;
    let shortest_ms = world.nodes.iter().map(|n| tenure(&n.settings)).min();
    LASTS_MS.min(shortest_ms.unwrap_or(LASTS_MS)).max(1)
}

pub(super) fn invariant() -> Invariant {
    let (mut failovers, mut allowed) = (0, 0);
    Invariant::new("H2", REST, "one failover per cause", move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => allowed += 1 + timed.fault.length_ms() / cause_every_ms(world),
            Fact::Decided {
                decision: Decision::ElectionWon { kind: CandidacyKind::Failover, .. }, ..
            } => {
                failovers += 1;
            }
            _ => {}
        }
        if failovers > allowed { Err(format!("{failovers} failovers for {allowed} causes")) } else { Ok(()) }
    })
}
