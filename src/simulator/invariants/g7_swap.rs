//! G7: the failover from a primary in a passive location, as in a swap, loses none of its WAL. Q3 covers quorum commit. Only runs
//! whose faults leave the data and the event logs intact are checked.

use super::{Fact, Fault, Invariant, REST};
use pgfo_events::{Decision, MemberId};

pub(super) fn invariant() -> Invariant {
    let mut last: Option<MemberId> = None;
    Invariant::new("G7", REST, "a link that fails during a swap costs no commit", move |world, fact| {
        let Fact::Decided { member, decision: Decision::PrimaryAnnounced(_) } = fact else { return Ok(()) };
        let Some(former) = last.replace(*member).filter(|_| !world.scenario.uses_quorum_commit()) else {
            return Ok(());
        };
        let is_plain = world.scenario.faults.iter().all(|timed| {
            matches!(
                timed.fault,
                Fault::SetPassive { .. }
                    | Fault::SwitchOver { .. }
                    | Fault::Split { .. }
                    | Fault::KillHost { .. }
            )
        });
        let is_passive = world
            .node(*member)
            .kept
            .as_ref()
            .is_some_and(|list| list.is_passive(&list.members[usize::from(former.0)]));
        let both = world.node(former).postgres.as_ref().zip(world.node(*member).postgres.as_ref());
        match both.filter(|_| is_plain && is_passive) {
            Some((old, new)) if world.histories.shared(old.branch, new.branch) < Some(old.lsn) => {
                Err(format!("m{} lacks the WAL of m{} up to {}", member.0, former.0, old.lsn))
            }
            _ => Ok(()),
        }
    })
}
