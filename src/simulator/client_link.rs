//! Simulates the interfaces of the virtual address. The members have such an address only in a scenario in which an interface fails.

use super::fault::{Fault, TimedFault};
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{ClientAccess, MemberId, Observation, ReachCheck};

impl World {
    pub(super) fn has_virtual_address(&self) -> bool {
        self.scenario.faults.iter().any(|timed| matches!(timed.fault, Fault::ClientLinkDown { .. }))
    }

    /// Returns for how long a member's interface has been down, or `None` if it is up.
    pub(super) fn client_link_down_for(&self, id: MemberId) -> Option<Nanos> {
        let now = self.now();
        let lasted = |timed: &TimedFault| {
            let began = SimNanos::from_millis(timed.at_ms);
            let is_own = matches!(timed.fault, Fault::ClientLinkDown { member, .. } if member == id);
            (is_own && began <= now && now < self.scenario.end_of(timed)).then(|| Nanos(now.since(began).0))
        };
        self.scenario.faults.iter().filter_map(lasted).max()
    }

    /// Reports the state of the interface to the daemon, as `pgfo vip` does.
    pub(super) fn report_client_link(&mut self, id: MemberId) {
        if !self.has_virtual_address() || self.node(id).postgres.is_none() {
            return;
        }
        let access =
            self.client_link_down_for(id).map_or(ClientAccess::Ready, |_| ClientAccess::InterfaceDown);
        self.deliver_when_running(id, Observation::ReachChecked(ReachCheck::Clients(access)));
    }
}
