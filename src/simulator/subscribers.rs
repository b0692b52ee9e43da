//! The processes that route clients to a member: its HTTP server and the holder of its virtual address (L13). They outlive the
//! daemon, and have no influence on the simulated world.

use super::node::Node;
use super::time::SimNanos;
use super::visibility::Sight;
use pgfo_core::routing::{LeaseEnd, PrimaryCheck, Route};

/// A check that identifies a postmaster by its start time.
pub(super) type Check = PrimaryCheck<i64>;

/// The best and the worst case of a member's subscribers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Subscribers {
    /// Receives every route.
    pub(super) prompt: Check,
    /// Misses every route that would make it fail earlier. It passes whenever a subscriber with any older route could.
    pub(super) stale: Check,
    /// The last postmaster with which `prompt` has passed.
    passed_with: Option<i64>,
    /// The last postmaster with which `prompt` has passed and then failed.
    failed_with: Option<i64>,
    /// Whether `prompt` has passed again after that, which means that its clients were disconnected needlessly.
    flapped: bool,
}

impl Subscribers {
    /// Returns whether the primary check failed for a while although the member remained the primary. That is correct if its lease
    /// had ended, and must not happen during planned work.
    pub const fn flapped(&self) -> bool {
        self.flapped
    }
}

impl Node {
    /// Returns whether a check passes on this host now.
    pub(super) fn passes(&self, check: &Check, now: SimNanos) -> bool {
        let is_open = check.lease().is_some_and(|lease| lease.end == LeaseEnd::Open);
        let postgres = self.postgres.as_ref().filter(|p| p.lives() && !(is_open && p.suspended));
        let is_running = |started| postgres.is_some_and(|p| p.started == started);
        check.is_primary(self.boot(now), check.postmaster().is_some_and(is_running))
    }

    /// Publishes the daemon's route, as `daemon/routing.rs` does.
    #[inline]
    pub(super) fn publish(&mut self, now: SimNanos) {
        let is_primary = self.view().is_some_and(|view| view.primary() == Some(self.id));
        if is_primary || self.subscribers.prompt.lease().is_some() {
            self.update_subscribers(now);
        }
    }

    fn update_subscribers(&mut self, now: SimNanos) {
        let (Some(view), Some(postgres)) = (self.view(), &self.postgres) else { return };
        let route = Route::of(view);
        // The daemon takes the postmaster of its data directory for the one that answered, unless it started later.
        let is_found = |started| match self.sight {
            Sight::Whole => postgres.lives() && postgres.started == started,
            Sight::OtherCluster => postgres.lives(),
            _ => false,
        };
        let answer = view.local.answer.as_ref().filter(|answer| is_found(answer.postmaster_started));
        let postmaster = answer.filter(|_| !view.is_unidentified()).map(|_| postgres.started);

        let mut all = self.subscribers;
        // A check only ever fails by itself, so it has passed throughout if it passes just before an update.
        let passed = self.passes(&all.prompt, now);
        all.prompt.update(route, postmaster);
        let passes = self.passes(&all.prompt, now);
        if !passed || !passes {
            all.failed_with = all.passed_with;
        }
        if passes {
            all.passed_with = all.prompt.postmaster();
            all.flapped |= all.failed_with == all.passed_with;
            let end = |check: &Check| match check.lease().map(|lease| lease.end) {
                Some(LeaseEnd::At(end)) => end.0,
                Some(LeaseEnd::Open) => u64::MAX,
                None => 0,
            };
            if all.stale.postmaster() != all.passed_with || end(&all.prompt) >= end(&all.stale) {
                all.stale = all.prompt;
            }
        }
        self.subscribers = all;
    }
}
