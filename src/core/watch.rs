//! The PostgreSQL instance to probe and follow, which is the newest winner's. The I/O actors keep this state; it does not
//! belong to a role.

use crate::{Plant, planted};
use pgfo_events::{Announcement, MemberId};

/// The newest winner that an actor was notified of. Announcements arrive in any order, because a member that missed some
/// receives them after the newest.
#[derive(Clone, Debug, Default)]
pub struct Watch(Option<Announcement>);

impl Watch {
    /// Begins with the newest winner in the log.
    pub const fn new(winner: Option<Announcement>) -> Self {
        Self(winner)
    }

    /// Switches to a winner, unless a newer one is already watched. Returns whether it switched.
    pub fn turn_to(&mut self, winner: Announcement) -> bool {
        let newer = self.0.is_none_or(|watched| watched.term < winner.term) || planted(Plant::WatchesAsTold);
        if newer {
            self.0 = Some(winner);
        }
        newer
    }

    pub fn primary(&self) -> Option<MemberId> {
        self.0.map(|winner| winner.primary)
    }

    pub const fn winner(&self) -> Option<&Announcement> {
        self.0.as_ref()
    }
}
