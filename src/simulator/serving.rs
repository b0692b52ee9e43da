//! Simulates a PostgreSQL instance that runs but does not serve clients, and the reports that its daemon receives about that
//! (I4). This module makes no decisions.

use super::fault::Unserving;
use super::postgres::{Postgres, Process};
use super::queue::Run;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, MemberId, Observation, Service, SessionFailure, SignOfLife};

/// `escalation.not_serving_max`.
pub(super) const NOT_SERVING_MAX: Nanos = Nanos::from_millis(10_000);
/// `escalation.recovery_max`.
const RECOVERY_MAX: Nanos = Nanos::from_millis(300_000);
/// `undefined_file`: the data directory or the shared memory is gone.
const SQLSTATE: [u8; 5] = *b"58P01";
pub(super) const UNDEFINED_FILE: SignOfLife = SignOfLife::ServerError(SQLSTATE);

/// A fault that prevents one run of a PostgreSQL instance from serving clients, and the end of that fault.
#[derive(Clone, Copy, Debug)]
pub struct Unserved {
    pub(super) how: Unserving,
    pub(super) until: SimNanos,
    pub(super) run: Run,
}

impl Postgres {
    /// Returns how the running instance fails to serve clients, if it does.
    pub fn unserving(&self, now: SimNanos) -> Option<Unserving> {
        let applies =
            |how| self.is_writable() || how == Unserving::MemoryRemoved && self.process == Process::Up;
        match self.affliction(now).filter(|how| applies(*how))? {
            Unserving::StorageHangs => Some(Unserving::NoCommits),
            how => Some(how),
        }
    }

    /// Returns the fault of the running instance, even if it has no effect on clients.
    fn affliction(&self, now: SimNanos) -> Option<Unserving> {
        self.unserved.filter(|u| u.run == self.run && now < u.until).map(|u| u.how)
    }
}

impl World {
    /// Opens a new session on a primary or a standby.
    fn check_session(&mut self, id: MemberId) {
        let node = self.node(id);
        let Some(p) = &node.postgres else { return };
        let how = p.unserving(self.now());
        let failure =
            matches!(how, Some(Unserving::NoSessions | Unserving::MemoryRemoved)).then_some(SessionFailure {
                sqlstate: SQLSTATE,
                postmaster_started: p.started,
                restart_helps: how == Some(Unserving::MemoryRemoved) && self.scenario.started_by_pgfo,
                allowed: NOT_SERVING_MAX,
            });
        if failure.is_some()
            || node.view().is_some_and(|view| view.refuses_sessions() && view.sessionless().is_none())
        {
            self.observe(id, Actor::HeartbeatProber, Observation::SessionChecked(failure));
        }
    }

    /// Checks whether the primary serves clients, as the daemon does whenever something looks wrong. The check reports each
    /// failure, and reports once when service is restored.
    pub(super) fn check_service(&mut self, id: MemberId) {
        self.check_session(id);
        let (now, node) = (self.now(), self.node(id));
        let is_slow = node.view().is_some_and(|view| view.primary_unanswered_for().is_some());
        let hangs = node.postgres.as_ref().and_then(|p| p.affliction(now)) == Some(Unserving::StorageHangs);
        if node.view().is_some_and(|view| view.storage_hangs() != hangs) {
            self.observe(id, Actor::HeartbeatProber, Observation::StorageChecked { hangs });
        }
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        let (service, allowed) = match p.unserving(now) {
            Some(Unserving::StopHangs) => (Service::Stopped, Nanos(0)),
            Some(Unserving::MemoryRemoved) if p.in_recovery => return,
            Some(Unserving::NoSessions | Unserving::MemoryRemoved) => {
                (Service::Refused(UNDEFINED_FILE), NOT_SERVING_MAX)
            }
            Some(_) => (Service::NoCommit, NOT_SERVING_MAX),
            None if p.process == Process::Starting && !p.signal => {
                (Service::Refused(SignOfLife::StartingUp), RECOVERY_MAX)
            }
            None if p.unserved_reported || is_slow && p.is_writable() => (Service::Given, Nanos(0)),
            None => return,
        };
        p.unserved_reported = service != Service::Given;
        self.observe(id, Actor::HeartbeatProber, Observation::ServiceSeen { service, allowed });
    }
}
