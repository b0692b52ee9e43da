//! H2: each cause leads to at most one failover.
//!
//! A lasting fault may cause another failover every ten seconds, or as often as the same lost renewals can end a tenure, if
//! that is more often. The guard fences one lease minus the reserve after the last granted renewal.

use super::{Fact, Invariant, REST, World};
use pgfo_events::{CandidacyKind, Decision, Settings};

/// A fault that lasts this long may cause another failover.
const LASTS_MS: u64 = 10_000;

/// Returns the interval, in milliseconds, at which a lasting fault may cause another failover.
pub(super) fn cause_every_ms(world: &World) -> u64 {
    let tenure = |s: &Settings| s.lease_duration.0.saturating_sub(s.fence_reserve.0) / 1_000_000;
    let shortest_ms = world.nodes.iter().map(|n| tenure(&n.settings)).min();
    LASTS_MS.min(shortest_ms.unwrap_or(LASTS_MS)).max(1)
}

pub(super) fn invariant() -> Invariant {
    let (mut failovers, mut allowed) = (0, 0);
    Invariant::new("H2", REST, "each cause leads to at most one failover", move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => allowed += 1 + timed.fault.length_ms() / cause_every_ms(world),
            Fact::Decided {
                decision: Decision::ElectionWon { kind: CandidacyKind::Failover, .. }, ..
            } => {
                failovers += 1;
            }
            _ => {}
        }
        if failovers > allowed {
            Err(format!("{failovers} failovers happened for {allowed} causes"))
        } else {
            Ok(())
        }
    })
}
