//! S12: queues and logs are bounded.

use super::{AT_END, Invariant};
use pgfo_core::Nanos;

/// The average number of records that a member may write per second and peer: heartbeats, probes and grants.
const RECORDS_PER_S_AND_MEMBER: u64 = 40;

/// The maximum number of winners that a member may keep.
const HISTORY_MAX: usize = 64;

pub(super) fn invariant() -> Invariant {
    Invariant::new("S12", AT_END, "queues and logs are bounded", |world, _| {
        let scenario_s = Nanos::from_millis(world.scenario.timings.heartbeat_ms);
        let shortest = world.nodes.iter().map(|n| n.settings.heartbeat_interval).fold(scenario_s, Nanos::min);
        let heartbeats = world.now().0 / shortest.0.max(1_000_000) + 60;
        let bound = heartbeats * RECORDS_PER_S_AND_MEMBER * world.nodes.len() as u64;
        for node in &world.nodes {
            let records = node.log.records.len() as u64;
            if records > bound {
                return Err(format!("m{} wrote {records} records, but the limit is {bound}", node.id.0));
            }
            if node.view().is_some_and(|view| view.winners.history.len() > HISTORY_MAX) {
                return Err(format!("m{} keeps more than {HISTORY_MAX} winners", node.id.0));
            }
            let waiting = node.daemon.as_ref().map_or(0, |d| d.waiting.len());
            if waiting > 1_000 {
                return Err(format!("m{} has {waiting} pending effects", node.id.0));
            }
        }
        Ok(())
    })
}
