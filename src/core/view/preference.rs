//! Ranks this member's location (E5). Each member computes its own rank and sends it in its heartbeats. WAL positions take
//! precedence over locations and priorities.

use super::MemberView;
use pgfo_events::{MemberId, Preference};

impl MemberView {
    /// Returns this member's preference as the next primary.
    pub fn preference(&self) -> Preference {
        Preference::new(self.settings.priority, self.location_rank())
    }

    /// Returns the preference of a peer that reported `priority`. The rank of its location comes from its last heartbeat.
    pub(crate) fn peer_preference(&self, member: MemberId, priority: u32) -> Preference {
        let heartbeat = self.peer(member).and_then(|peer| peer.heartbeat.as_ref());
        Preference::new(priority, heartbeat.map_or(0, |h| h.extensions.location_rank))
    }

    /// Returns the rank of this member's location; a higher rank is preferred. The order of `failover.locations` applies if it
    /// is set. Otherwise the primary's location has rank 1. If all members are in one location, only the priority counts.
    pub(crate) fn location_rank(&self) -> u32 {
        let settings = &self.settings;
        let Some(own) = settings.location(self.me()) else { return 0 };
        let is_here = |member| settings.location(member) == Some(own);
        if !settings.has_postgres() || settings.ids().all(|m| is_here(m) || self.has_left(m)) {
            return 0;
        }
        let preferred = &settings.extensions.preferred_locations;
        if preferred.is_empty() {
            return u32::from(self.primary().is_some_and(is_here));
        }
        let mut ranked = (1..).zip(preferred.iter().rev());
        ranked.find(|(_, location)| *location == own).map_or(0, |(rank, _)| rank)
    }
}
