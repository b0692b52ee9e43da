//! Decides whether clients may be routed to this member as the primary (L13).
//!
//! The daemon derives a [`Route`] from its view and publishes it. The HTTP server and the process that holds the virtual address
//! outlive the daemon, so their copy may be arbitrarily old. They feed each route to a [`PrimaryCheck`], whose answer is safe
//! however many updates it has missed: another member is promoted only after this member's lease has ended, or after its postmaster
//! has exited.

use super::view::MemberView;
use pgfo_events::Term;
use pgfo_events::planted::{Plant, planted};
use pgfo_replay::BootNanos;
use serde::{Deserialize, Serialize};

/// When a member's right to be the primary ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaseEnd {
    /// At this time of the host's boot-time clock, which may have passed.
    At(BootNanos),
    /// No lease is needed, because the cluster is paused (M3) or fencing is off (L10).
    Open,
}

/// A member's right to be the primary of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryLease {
    pub term: Term,
    pub end: LeaseEnd,
}

/// What a daemon knows about its own member's role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Present if this member is the announced primary.
    pub lease: Option<PrimaryLease>,
    /// Whether the running postmaster accepted writes at its last answer. `None` if it has not answered this daemon.
    pub writable: Option<bool>,
}

impl Route {
    pub fn of(view: &MemberView) -> Self {
        let announced = view.announced().filter(|a| a.primary == view.me() && !view.settings.is_shadow());
        Self {
            lease: announced.map(|a| PrimaryLease { term: a.term, end: lease_end(view) }),
            writable: view
                .local
                .answer
                .as_ref()
                .map(|answer| !answer.in_recovery && view.suspended().is_none()),
        }
    }
}

fn lease_end(view: &MemberView) -> LeaseEnd {
    let tenure = view.leadership.tenure;
    if view.pause_protects() || (tenure.is_some() && !view.leases()) {
        return LeaseEnd::Open;
    }
    let lease = view.leadership.lease.filter(|lease| Some(lease.term) == tenure);
    LeaseEnd::At(lease.map_or(BootNanos(0), |lease| lease.until))
}

/// The last route that a subscriber received. `P` identifies one run of a postmaster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryCheck<P> {
    route: Route,
    postmaster: Option<P>,
}

impl<P> Default for PrimaryCheck<P> {
    fn default() -> Self {
        Self { route: Route::default(), postmaster: None }
    }
}

impl<P: Copy + PartialEq> PrimaryCheck<P> {
    /// Applies a route. `postmaster` is the process whose answer the route reflects, if the daemon knows it.
    ///
    /// A daemon that has just started knows less than its predecessor. It has not probed PostgreSQL, and its log may lack the last
    /// renewals of the lease, which are valid all the same (L12). The check therefore keeps what it knows about the same postmaster.
    pub fn update(&mut self, mut route: Route, postmaster: Option<P>) {
        if postmaster.is_none() || postmaster == self.postmaster {
            route.writable = route.writable.filter(|_| postmaster.is_some()).or(self.route.writable);
            if let (Some(new), Some(old)) = (&mut route.lease, self.route.lease)
                && let (LeaseEnd::At(new_end), LeaseEnd::At(old_end)) = (new.end, old.end)
                && new.term == old.term
            {
                new.end = LeaseEnd::At(new_end.max(old_end));
            }
        }
        *self = Self { route, postmaster: postmaster.or(self.postmaster) };
    }

    /// Returns the last postmaster that the daemon named. It may have exited.
    pub const fn postmaster(&self) -> Option<P> {
        self.postmaster
    }

    /// Returns this member's right to be the primary, whether or not it has ended.
    pub const fn lease(&self) -> Option<PrimaryLease> {
        self.route.lease
    }

    /// Returns whether clients may be routed to this member as the primary at `now`. `is_running` is whether the process of
    /// [`Self::postmaster`] is running at that time.
    pub fn is_primary(&self, now: BootNanos, is_running: bool) -> bool {
        let holds_lease = self.route.lease.is_some_and(|lease| match lease.end {
            LeaseEnd::At(end) => now < end || planted(Plant::CheckIgnoresClock),
            LeaseEnd::Open => true,
        });
        let is_running = is_running || planted(Plant::CheckOutlivesPostmaster);
        holds_lease && is_running && self.route.writable == Some(true)
    }
}
