//! H6: a running primary is ended only if a successor would serve sooner, or to prevent a split brain. A run is checked for as long
//! as its faults are disturbances that give no such reason: slow instances, voters that stop cleanly, storage that hangs
//! everywhere, and an outage of all links that is shorter than a suspension.

use super::{Fact, Fault, Invariant, REST, World};
use crate::TimedFault;
use crate::fault::Unserving;
use pgfo_core::Quorum;

pub(super) fn invariant() -> Invariant {
    let mut is_checked = true;
    let says =
        "a running primary is ended only if a successor would serve sooner, or to prevent a split brain";
    Invariant::new("H6", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => is_checked &= is_ridden_out(world, timed.at_ms, &timed.fault),
            Fact::FenceBegan { member, was_writable: true, .. } if is_checked => {
                return Err(format!(
                    "m{} was fenced in a disturbance that no failover could shorten",
                    member.0
                ));
            }
            _ => {}
        }
        Ok(())
    })
}

fn is_ridden_out(world: &World, at_ms: u64, fault: &Fault) -> bool {
    let primary = world.node(world.scenario.primary);
    // Some seeds give a member a shorter lease than a daemon accepts.
    let settings = &primary.settings;
    let is_established = primary.view().is_some_and(|view| view.announced().is_some())
        && settings.lease_duration.0 > 3 * settings.heartbeat_interval.0 + settings.fence_reserve.0;
    is_established
        && match *fault {
            Fault::SlowPostgres { .. } => !world.scenario.slow_is_unreachable,
            // M12: of an even number of voters, those that the lease needs are too few for a pause.
            Fault::StopDaemon { member, .. } => member != primary.id && Quorum::of(settings).voters % 2 == 1,
            Fault::NotServing { how: how @ Unserving::StorageHangs, for_ms, .. } => {
                world.nodes.iter().filter(|node| node.postgres.is_some()).all(|node| {
                    let same = Fault::NotServing { member: node.id, how, for_ms };
                    world.scenario.faults.iter().any(|timed| timed.at_ms == at_ms && timed.fault == same)
                })
            }
            Fault::Split { for_ms, .. } => {
                let scenario = &world.scenario;
                let isolates = |timed: &TimedFault, member| {
                    matches!(&timed.fault, Fault::Split { one, other, for_ms: lasts }
                        if *one == [member] && other.len() + 1 == scenario.members.len() && (timed.at_ms, *lasts) == (at_ms, for_ms))
                };
                scenario.suspend_ms >= Some(for_ms)
                    && scenario
                        .ids()
                        .all(|member| scenario.faults.iter().any(|timed| isolates(timed, member)))
            }
            _ => false,
        }
}
