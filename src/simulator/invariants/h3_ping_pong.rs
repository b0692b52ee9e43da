//! H3: the primary role does not move back and forth without a new fault.
//!
//! While a fault lasts, the same lost renewals can end each tenure. One more move is therefore allowed for every period of the
//! fault that may cause another failover (H2). After all faults have ended, only `MOVES_MAX` moves are allowed.

use super::h2_one_per_cause::cause_every_ms;
use super::{Fact, Invariant, REST};
use crate::time::SimNanos;
use pgfo_events::{CandidacyKind, Decision};

/// More moves than this count as flapping, whatever the aftereffects of a fault are.
const MOVES_MAX: u64 = 4;

pub(super) fn invariant() -> Invariant {
    // The winners since the last fault began or all faults ended, the start of that period, and the end of the longest fault.
    let (mut winners, mut since, mut lasts_until) = (Vec::new(), SimNanos(0), SimNanos(0));
    let says = "the primary role does not move back and forth without a new fault";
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
            return Err(format!("the primary role has moved to {winners:?} since the last fault"));
        }
        Ok(())
    })
}
