//! A simulated daemon starts its PostgreSQL again, as the product's hand does. It decides nothing.

use super::postgres::{Postgres, Process};
use super::queue::{Event, Happening};
use super::world::World;
use crate::core::Nanos;
use crate::events::{Actor, MemberId, Observation, StartOutcome};

/// Two looks find the same.
const LEFT_TOLD: Nanos = Nanos::from_millis(400);
/// The question how it may start, and the command.
const STARTS: Nanos = Nanos::from_millis(50);
/// The command waits until it answers.
const STARTED: Nanos = Nanos::from_millis(2_200);

impl World {
    /// The actor that watches the postmaster looks once whose service it is.
    pub(super) fn tell_unit(&mut self, id: MemberId) {
        if self.scenario.postgres_unit {
            let unit = Some("postgresql.service".to_owned());
            self.observe(id, Actor::PostgresController, Observation::PostmasterUnit { unit });
        }
    }

    /// The actor that watches the postmaster tells how it was left. What the operator stopped he starts himself.
    pub(super) fn tell_left(&mut self, id: MemberId) {
        if !self.scenario.started_by_pgfo {
            return;
        }
        let now = self.now();
        let Some(p) = &self.node(id).postgres else { return };
        let in_order = now < p.stopped_until || p.ended_in_order == Some(p.run);
        let left = Box::new(Observation::PostgresLeft { in_order, end: Some(p.lsn) });
        self.for_daemon(id, LEFT_TOLD, Happening::Observed(Actor::PostgresController, left));
    }

    /// Stopped in order, and by whoever has to start it.
    pub(super) fn restart_in_order(&mut self, id: MemberId) {
        let up = |p: &&Postgres| p.process == Process::Up;
        let Some(run) = self.node(id).postgres.as_ref().filter(up).map(|p| p.run) else { return };
        self.postgres_killed(id, run);
        // Its end has begun another run.
        self.at_postgres(id, |p| p.ended_in_order = Some(p.run));
    }

    pub(super) fn start_again(&mut self, id: MemberId) {
        let now = self.now();
        let why = || "it does not start".to_owned();
        let outcome = match self.node(id).start_fails {
            Some((true, until)) if now < until => StartOutcome::Touched { why: why() },
            Some((false, until)) if now < until => StartOutcome::Failed { why: why() },
            _ => {
                self.queue.after(STARTS, Event::StartPostgres(id));
                StartOutcome::Runs
            }
        };
        let done = Box::new(Observation::StartCompleted { outcome });
        self.for_daemon(id, STARTED, Happening::Observed(Actor::PostgresController, done));
    }
}
