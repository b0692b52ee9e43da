//! Simulates the guard's suspension of a primary whose lease has ended (L14).

use super::fact::Fact;
use super::queue::Happening;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::MemberId;
use pgfo_replay::BootNanos;

/// The time in which a report of the guard reaches the daemon.
const REPORT_DELAY: Nanos = Nanos(200_000);

impl World {
    /// Stops the primary, because the guard can no longer rely on its deadline.
    pub(super) fn suspend_or_fence(&mut self, id: MemberId) {
        let (now, is_blind) = (self.now(), self.fences_blindly(id));
        let node = self.node_mut(id);
        let boot = node.boot(now);
        let may = node.settings.extensions.suspend_max.0 > 0
            && !is_blind
            && node.daemon.is_some()
            && node.guard.reached
            && node.guard.armed().is_some_and(|(_, until)| boot < until);
        let postgres =
            node.postgres.as_mut().filter(|p| may && p.is_writable() && !p.signal && !p.is_halted(now));
        let Some((p, report)) = postgres.and_then(|p| Some((p, node.guard.suspend(boot)?))) else {
            return self.fence(id, true);
        };
        (p.suspended, p.signal) = (true, true);
        self.fact(Fact::WritabilityChanged);
        self.log_line(|_| format!("m{} PostgreSQL is SUSPENDED", id.0));
        self.for_daemon(id, REPORT_DELAY, Happening::GuardReplied(report));
        self.await_deadline(id);
    }

    pub(super) fn keep_suspended(&mut self, id: MemberId, until: BootNanos) {
        self.node_mut(id).guard.keep_suspended(until);
        self.await_deadline(id);
    }

    pub(super) fn resume_suspended(&mut self, id: MemberId, since: BootNanos, until: BootNanos) {
        let now = self.now();
        let node = self.node_mut(id);
        let needed = node.boot(now).plus_nanos(node.settings.fence_reserve.0);
        let Some(report) = node.guard.resume(since, needed, until) else { return };
        self.at_postgres(id, |p| (p.suspended, p.signal) = (false, false));
        self.fact(Fact::WritabilityChanged);
        self.log_line(|_| format!("m{} PostgreSQL is RESUMED", id.0));
        self.for_daemon(id, REPORT_DELAY, Happening::GuardReplied(report));
        self.await_deadline(id);
    }

    /// Fences a suspended primary, because its daemon or its postmaster has exited, or its host was stalled.
    pub(super) fn doubt_suspension(&mut self, id: MemberId) {
        if self.node(id).powered && self.node(id).guard.suspended().is_some() {
            self.fence(id, true);
        }
    }
}
