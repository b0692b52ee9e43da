//! E13: no standby wins a failover with data from a stray timeline of the WAL archive, unless the operator has adopted that
//! timeline by naming a primary on it.

use super::{Fact, Invariant, REST};
use pgfo_events::{CandidacyKind, Decision};
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    let mut announced = BTreeSet::new();
    Invariant::new(
        "E13",
        REST,
        "no standby wins a failover with data from a stray timeline",
        move |world, fact| {
            let Fact::Decided { member, decision } = fact else { return Ok(()) };
            let Some(branch) = world.node(*member).postgres.as_ref().map(|p| p.branch) else { return Ok(()) };
            match decision {
                Decision::PrimaryAnnounced(_) => _ = announced.insert(branch),
                Decision::ElectionWon { term, kind: CandidacyKind::Failover, .. } => {
                    let adopted = announced.iter().any(|tip| world.histories.shared(branch, *tip).is_some());
                    if world.histories.get(branch).stray && !adopted {
                        return Err(format!("m{} won term {term} with data from a stray timeline", member.0));
                    }
                }
                _ => {}
            }
            Ok(())
        },
    )
}
