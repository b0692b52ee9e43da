//! H3: no ping-pong: the primary's seat does not move to and fro without a new fault.
//!
//! While a fault lasts, each tenure can end by the same lost renewals: another move is allowed for every stretch of
//! it that may cause another failover (H2). Once nothing lasts any more, the count alone is allowed.

use super::h2_one_per_cause::cause_every_ms;
use super::{Fact, Invariant, REST};
use crate::events::{CandidacyKind, Decision};
use crate::simulator::time::SimNanos;

/// More often than this is to and fro, whatever a fault leaves behind.
const MOVES_MAX: u64 = 4;

pub(super) fn invariant() -> Invariant {
    // Winners since the last fault began or everything was mended, since when that is, and until when any fault lasts.
    let (mut winners, mut since, mut lasts_until) = (Vec::new(), SimNanos(0), SimNanos(0));
    let says = "no ping-pong: the primary's seat does not move to and fro without a new fault";
    Invariant::new("H3", REST, says, move |world, fact| {
        let now = world.now();
        match fact {
            Fact::FaultBegan(timed) => {
                (winners, since) = (Vec::new(), now);
                lasts_until = lasts_until.max(world.scenario.end_of(timed));
            }
            Fact::Healed => (winners, since, lasts_until) = (Vec::new(), now, now),
            Fact::Decided { member, decision } => {
                if let Decision::ElectionWon { kind: CandidacyKind::Failover, .. } = decision {
                    winners.push(*member);
                }
            }
            _ => return Ok(()),
        }
        let lasted_ms = now.min(lasts_until).since(since).0 / 1_000_000;
        let allowed = MOVES_MAX + lasted_ms / cause_every_ms(world);
        if winners.len() as u64 > allowed {
            return Err(format!("the seat moved to {winners:?} since the last fault"));
        }
        Ok(())
    })
}
