//! E21: a member that is promoted without a session keeps quorum commit in force. Its commits wait from the first one on, and it
//! never records that it is alone. Only runs with the policy `strict` are checked whose one other fault is a power cut.

use super::{Fact, Fault, Invariant, REST};
use pgfo_events::{Decision, SyncDecision, SyncRule};

pub(super) fn invariant() -> Invariant {
    let mut is_promoted = false;
    let says = "a member that is promoted without a session keeps quorum commit in force";
    Invariant::new("E21", REST, says, move |world, fact| {
        let is_checked = world.scenario.replication.strict
            && matches!(&world.scenario.faults[..], [first, second]
                if matches!((&first.fault, &second.fault), (Fault::SessionlessRecovery { .. }, Fault::PowerCut { .. })));
        match fact {
            Fact::Promoted { member, .. } if is_checked => {
                is_promoted = true;
                let waits = world.node(*member).postgres.as_ref().is_some_and(|p| p.commits.waits);
                waits.then_some(()).ok_or_else(|| format!("the commits on m{} wait for no standby", member.0))
            }
            Fact::Decided {
                member,
                decision: Decision::QuorumCommit(SyncDecision::Proposed { state, .. }),
            } if is_promoted && state.rule == SyncRule::ALONE => Err(format!(
                "m{} recorded that it is alone, although nothing has failed since its promotion",
                member.0
            )),
            _ => Ok(()),
        }
    })
}
