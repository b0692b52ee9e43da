//! E20: a promotion without a proof keeps the WAL of the archive and of every member whose daemon runs. Only runs whose faults cannot
//! hide such a copy are checked.

use super::{Fact, Fault, Invariant, REST};
use crate::postgres::BranchId;

pub(super) fn invariant() -> Invariant {
    let says = "a promotion that may lose commits has used every copy within reach";
    Invariant::new("E20", REST, says, |world, fact| {
        let Fact::Promoted { member, at } = fact else { return Ok(()) };
        let scenario = &world.scenario;
        let is_plain = scenario.faults.iter().all(|timed| match timed.fault {
            // A host that has just booted may not be connected yet.
            Fault::KillHost { member, .. } => world.node(member).daemon.is_none(),
            Fault::KillPostgres { .. }
            | Fault::KillPrimary
            | Fault::StopPostgres { .. }
            | Fault::LagStandby { .. }
            | Fault::ArchiveWal
            | Fault::Adopt { .. }
            | Fault::SetPassive { .. }
            | Fault::TakeOver { .. } => true,
            _ => false,
        });
        if !is_plain || scenario.salvage_ms.is_none() || scenario.uses_quorum_commit() || world.promotions > 1
        {
            return Ok(());
        }
        let first = BranchId::default();
        let copies =
            world.nodes.iter().filter(|it| it.daemon.is_some()).filter_map(|it| it.postgres.as_ref());
        let ends = copies.filter(|it| it.branch == first && !it.is_writable()).map(|it| it.lsn);
        match ends.chain(world.salvage.archived.get(&first).copied()).max().filter(|end| end > at) {
            Some(end) => {
                Err(format!("m{} is promoted at {at}, but a copy within reach ends at {end}", member.0))
            }
            None => Ok(()),
        }
    })
}
