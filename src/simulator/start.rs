//! Simulates a daemon that restarts its PostgreSQL instance, as the real actor does. This module makes no decisions.

use super::postgres::{Postgres, Process};
use super::queue::{Event, Happening};
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, Lsn, MemberId, Observation, StartOutcome};

/// The time until two checks have found the same state.
const REMAINS_REPORTED_AFTER: Nanos = Nanos::from_millis(400);
/// The time for asking how the instance may start, and for running the command.
const STARTS: Nanos = Nanos::from_millis(50);
/// The time for which the command waits until the instance responds.
const STARTED: Nanos = Nanos::from_millis(2_200);

impl World {
    /// Reports the systemd unit of the postmaster, which the actor that monitors the postmaster determines once.
    pub(super) fn report_unit(&mut self, id: MemberId) {
        if self.scenario.postgres_unit {
            let unit = Some("postgresql.service".to_owned());
            self.observe(id, Actor::PostgresController, Observation::PostmasterUnit { unit });
        }
    }

    /// Reports how PostgreSQL was stopped, as the actor that monitors the postmaster does. An instance that the operator
    /// stopped is left for the operator to start.
    pub(super) fn report_remains(&mut self, id: MemberId) {
        if !self.scenario.started_by_pgfo {
            return;
        }
        let now = self.now();
        let Some(p) = &self.node(id).postgres else { return };
        let clean_shutdown = p.was_stopped_cleanly(now);
        self.for_daemon(id, REMAINS_REPORTED_AFTER, Happening::RemainsRead { clean_shutdown, end: p.lsn });
    }

    /// The daemon reads the end of the WAL after its second check, so it sees what the backends wrote after the postmaster's exit.
    pub(super) fn read_remains(&mut self, id: MemberId, clean_shutdown: bool, end: Lsn) {
        let stopped = self.node(id).postgres.as_ref().filter(|p| !p.lives());
        let end = Some(stopped.map_or(end, |p| p.lsn));
        self.observe(id, Actor::PostgresController, Observation::PostgresLeft { clean_shutdown, end });
    }

    /// E19: reports whether the announced primary, which has just been fenced, was shut down cleanly.
    pub(super) fn report_shutdown(&mut self, id: MemberId) {
        let node = self.node(id);
        if let Some(p) =
            node.postgres.as_ref().filter(|_| node.view().is_some_and(|view| view.primary() == Some(id)))
        {
            let clean_shutdown = p.was_stopped_cleanly(self.now());
            self.observe(id, Actor::PostgresController, Observation::ShutdownChecked { clean_shutdown });
        }
    }

    /// Stops PostgreSQL cleanly for a restart. The component that is responsible for the instance then starts it.
    pub(super) fn restart_cleanly(&mut self, id: MemberId) {
        let up = |p: &&Postgres| p.process == Process::Up;
        let Some(run) = self.node(id).postgres.as_ref().filter(up).map(|p| p.run) else { return };
        self.postgres_killed(id, run);
        // The exit has assigned a new run number.
        self.at_postgres(id, |p| p.stopped_cleanly = Some(p.run));
    }

    pub(super) fn start_again(&mut self, id: MemberId) {
        let now = self.now();
        let why = || "PostgreSQL failed to start".to_owned();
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
