//! E22: a member whose data differs is not promoted while a sound one could be.
//!
//! The invariant is checked only in scenarios whose faults leave every running member able to fetch WAL and to serve.

use super::{Fact, Fault, Invariant, REST};
use crate::healing::may_be_promoted;
use crate::node::Node;
use pgfo_events::DataVerdict;

fn is_simple(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::CompareData { .. }
            | Fault::KillHost { .. }
            | Fault::KillPostgres { .. }
            | Fault::LagStandby { .. }
    )
}

pub(super) fn invariant() -> Invariant {
    let says = "a member whose data differs is not promoted while a sound one could be";
    Invariant::new("E22", REST, says, |world, fact| {
        let Fact::Promoted { member, .. } = *fact else { return Ok(()) };
        let differs = |id| world.verdict_on(id) == DataVerdict::Differs;
        if !differs(member) || !world.scenario.faults.iter().all(|timed| is_simple(&timed.fault)) {
            return Ok(());
        }
        let could_win = |node: &&Node| node.powered && may_be_promoted(node) && !differs(node.id);
        world.nodes.iter().find(could_win).map_or(Ok(()), |sound| {
            Err(format!("m{} was promoted although its data differs, and m{} is sound", member.0, sound.id.0))
        })
    })
}
