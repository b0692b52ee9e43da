//! R4: no automatic action discards more than the configured bound, or WAL of a timeline that no elected primary wrote.

use super::{Fact, Invariant, REST, loses_log};
use crate::events::Decision;
use crate::simulator::postgres::BranchId;
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    // The first timeline, and every timeline that the winner of an election has created.
    let mut elected = BTreeSet::from([BranchId(0)]);
    let mut winners = BTreeSet::new();
    let says = "no automatic action discards more WAL than the configured limit";
    Invariant::new("R4", REST, says, move |world, fact| {
        match fact {
            Fact::Decided { member, decision: Decision::ElectionWon { .. } } => {
                winners.insert(*member);
            }
            Fact::Promoted { member, .. } if winners.contains(member) => {
                elected.extend(world.node(*member).postgres.as_ref().map(|p| p.branch));
            }
            Fact::DiscardedAutomatically { member, branch, bytes } => {
                let max = world.scenario.rejoin_loss_max.unwrap_or(0);
                if *bytes > max {
                    return Err(format!(
                        "m{} discarded {bytes} bytes automatically, but the limit is {max}",
                        member.0
                    ));
                }
                // After a log was lost, the member assumes that the timeline which its standby streams is the winner's.
                if !elected.contains(branch) && !loses_log(world) {
                    return Err(format!("m{} discarded WAL that no elected primary wrote", member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
