//! Simulates the death of a guard: alone, as with its current unit, or together with a PostgreSQL instance whose unit is bound
//! to it.

use super::delays::{GUARD_FOUND, GUARD_RESTART};
use super::queue::{Event, Happening, Run};
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, Fencing, GuardReport, MemberId, Observation};

/// The interval of the daemon's readiness checks.
const CHECK_INTERVAL: Nanos = Nanos::from_millis(5_000);

impl World {
    /// L6: PostgreSQL keeps running, and the next guard takes over the deadline.
    pub(super) fn kill_guard(&mut self, id: MemberId) {
        let now = self.now();
        let run = self.fresh();
        let node = self.node_mut(id);
        let has_one = node.powered && node.postgres.is_some() && node.settings.fencing == Fencing::Guard;
        if !has_one || node.guard.gone {
            return;
        }
        let (boot, asked, reached) = (node.boot(now), node.guard.asked, node.guard.reached);
        node.guard.die(run, boot);
        self.log_line(|_| format!("m{} guard was killed", id.0));
        if reached {
            self.for_daemon(id, Nanos(100_000), Happening::GuardReplied(GuardReport::Lost));
        }
        if asked {
            // A daemon whose fence request gets no response performs the same fence without the guard.
            self.for_daemon(id, Nanos(5_000_000), Happening::FencesAlone);
        }
        let back = self.takes_us(id, GUARD_RESTART.0, GUARD_RESTART.1);
        self.queue.after(back, Event::GuardReturns(id, run));
    }

    /// Restarts the guard as systemd would.
    pub(super) fn guard_returns(&mut self, id: MemberId, run: Run) {
        let now = self.now();
        let node = self.node_mut(id);
        if node.guard.run != run || !node.guard.gone {
            return;
        }
        let (boot, reserve) = (node.boot(now), node.settings.fence_reserve);
        node.guard.come_back(boot, reserve);
        self.log_line(|w| format!("m{} guard restarted with deadline {:?}", id.0, w.node(id).guard.armed()));
        match self.node(id).guard.armed().filter(|(_, until)| until.0.saturating_sub(reserve.0) <= boot.0) {
            Some((_, until)) => self.guard_deadline(id, run, until),
            None => self.await_deadline(id),
        }
        let found = self.takes_us(id, GUARD_FOUND.0, GUARD_FOUND.1);
        self.for_daemon(id, found, Happening::GuardFound);
    }

    /// Connects the daemon to the guard that replaced the lost one.
    pub(super) fn guard_found(&mut self, id: MemberId) {
        let guard = &mut self.node_mut(id).guard;
        if !guard.gone && !std::mem::replace(&mut guard.reached, true) {
            self.deliver_guard_reports(id);
        }
    }

    /// A request to the former guard may fail after the next one was found. The readiness checks correct that report.
    pub(super) fn check_guard(&mut self, id: MemberId) {
        let node = self.node(id);
        let Some(view) = node.view().filter(|view| view.leadership.tenure.is_none()) else { return };
        let is_due =
            view.health.unguarded_since.is_some_and(|since| view.now.nanos_since(since) >= CHECK_INTERVAL.0);
        if is_due && node.guard.reached && node.postgres.is_some() && node.settings.fencing == Fencing::Guard
        {
            let present = GuardReport::Present { armed: node.guard.armed() };
            self.observe(id, Actor::PostgresController, Observation::GuardReported(present));
        }
    }

    /// Delivers the reports that a guard sends to a newly connected daemon.
    pub(super) fn deliver_guard_reports(&mut self, id: MemberId) {
        let armed = self.node(id).guard.armed();
        let reported = |report| Observation::GuardReported(report);
        self.observe(id, Actor::PostgresController, reported(GuardReport::Present { armed }));
        if let Some(term) = self.node(id).guard.fenced() {
            self.observe(id, Actor::PostgresController, reported(GuardReport::Fenced { term }));
        }
    }

    /// Kills a guard to whose unit PostgreSQL's unit is bound. Both stop, both are restarted, and the deadline is lost.
    pub(super) fn kill_bound_guard(&mut self, id: MemberId) {
        let now = self.now();
        let fresh = self.fresh();
        let node = self.node_mut(id);
        let asked = node.guard.fencing;
        node.guard.restart(fresh);
        let Some(run) = node.postgres.as_ref().map(|p| p.run) else { return };
        self.for_daemon(id, Nanos(100_000), Happening::GuardReplied(GuardReport::Lost));
        self.postgres_killed(id, run);
        if asked {
            // A daemon whose fence request gets no response performs the same fence without the guard.
            let took = Nanos(5_000_000);
            self.for_daemon(id, took, Happening::FenceEnded(Box::new(Self::fenced(0, took))));
        }
        self.queue_start(id, now.plus(Nanos::from_millis(1_000)));
        let present = GuardReport::Present { armed: None };
        self.for_daemon(id, Nanos::from_millis(1_000), Happening::GuardReplied(present));
    }
}
