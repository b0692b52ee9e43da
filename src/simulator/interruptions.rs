//! Aims faults at the steps of a failover, which are too short for faults at random times to hit them repeatedly.

use super::fault::{Blow, Fault, Moment, TimedFault};
use super::queue::Event;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::MemberId;

impl World {
    /// Lets the oldest `Interrupt` that waits for this moment strike `member`. The blow becomes an ordinary fault of the scenario,
    /// so the invariants need not know that it was aimed.
    pub(super) fn reach_moment(&mut self, reached: Moment, member: MemberId) {
        let due = self.interruptions.iter().enumerate().find_map(|(i, timed)| match timed.fault {
            Fault::Interrupt { moment, blow, after_ms, lasts_ms, .. }
                if moment == reached && self.now() < self.scenario.end_of(timed) =>
            {
                Some((i, blow, after_ms, lasts_ms))
            }
            _ => None,
        });
        let Some((i, blow, after_ms, for_ms)) = due else { return };
        self.interruptions.remove(i);
        let other = self.scenario.ids().filter(|it| *it != member).collect();
        let fault = match blow {
            Blow::Isolate => Fault::Split { one: vec![member], other, for_ms },
            Blow::KillHost => Fault::KillHost { member, for_ms },
            Blow::FreezeHost => Fault::FreezeHost { member, for_ms },
            Blow::KillDaemon => Fault::KillDaemon { member, for_ms },
            Blow::KillPostgres => Fault::KillPostgres { member },
            Blow::KillPrimary => Fault::KillPrimary,
        };
        self.queue.after(Nanos::from_millis(after_ms), Event::FaultBegins(self.scenario.faults.len()));
        self.scenario.faults.push(TimedFault { at_ms: self.now().0.div_ceil(1_000_000) + after_ms, fault });
    }
}
