//! Q14: a primary that is cut off for less than its lease keeps its second copy. Only the first fault of a run is checked.

use super::{Fact, Fault, Invariant, REST};
use pgfo_core::Quorum;
use pgfo_events::{Decision, SyncDecision};

pub(super) fn invariant() -> Invariant {
    let (mut faults, mut has_copies, mut is_checked) = (0, false, false);
    let says = "a primary that is cut off for less than its lease keeps its second copy";
    Invariant::new("Q14", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => {
                faults += 1;
                let primary = world.node(world.scenario.primary);
                let isolates = matches!(&timed.fault, Fault::Split { one, other, .. } if one == &[primary.id] && other.len() + 1 == world.nodes.len());
                let needs_grants = Quorum::of(&primary.settings).blocking() > 1
                    && primary.view().is_some_and(pgfo_core::MemberView::leases);
                let is_short =
                    world.scenario.end_of(timed).since(world.now()) < primary.settings.lease_duration;
                is_checked = faults == 1 && is_short && has_copies && isolates && needs_grants;
            }
            // The lease may have been renewed a heartbeat before the fault, and then ends before the fault does.
            Fact::FenceBegan { .. } | Fact::Decided { decision: Decision::ElectionWon { .. }, .. } => {
                is_checked = false
            }
            Fact::Decided {
                member,
                decision: Decision::QuorumCommit(SyncDecision::Proposed { state, .. }),
            } => {
                has_copies = state.rule.count() > 0;
                if is_checked && !has_copies {
                    return Err(format!("m{} goes on alone, although its standbys are healthy", member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
