//! Simulates the primary's side of a switchover. Its PostgreSQL instance is stopped cleanly, and every streaming standby has
//! all of its WAL by then. This module makes no decisions.

use super::draw::Domain;
use super::fault::Unserving;
use super::postgres::{Postgres, Process};
use super::queue::{Event, Happening, Run};
use super::serving::Unserved;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::{BootNanos, Nanos};
use pgfo_events::{Actor, MemberId, Observation, SwitchoverFailure};

/// The delay of an immediate response to the stop request.
const ANSWERS: Nanos = Nanos::from_millis(5);
/// The range of durations, in microseconds, for ending sessions, writing the checkpoint and stopping the WAL senders.
const STOPS_US: (u64, u64) = (20_000, 400_000);
/// The number of switchovers out of 1000 that are abandoned before the stop.
const GOES_ON_PERMILLE: u64 = 100;
/// The number of stops out of 1000 that hang. The daemon waits `HANGS_MAX` for them.
const HANGS_PERMILLE: u64 = 100;
const HANGS_MAX: Nanos = Nanos::from_millis(3_000);

impl World {
    pub(super) fn prepare_switchover(&mut self, id: MemberId, drain: Nanos) {
        let writes = self.takes_us(id, STOPS_US.0, STOPS_US.1);
        let seen = if self.goes_wrong(id, GOES_ON_PERMILLE) {
            let why = "a checkpoint did not complete".to_owned();
            Observation::SwitchoverFailed(SwitchoverFailure::GoesOn { why })
        } else {
            Observation::SwitchoverPrepared
        };
        let after = Nanos(drain.0.saturating_add(writes.0));
        self.for_daemon(id, after, Happening::Observed(Actor::PostgresController, Box::new(seen)));
    }

    pub(super) fn switch_over(&mut self, id: MemberId, until: BootNanos) {
        let stops = self.takes_us(id, STOPS_US.0, STOPS_US.1);
        let in_time = self.node(id).boot(self.now()) < until;
        let leads = |p: &&Postgres| in_time && p.process == Process::Up && !p.in_recovery;
        match self.node(id).postgres.as_ref().filter(leads).map(|p| p.run) {
            Some(run) => self.queue.after(stops, Event::PostgresStopped(id, run)),
            None => {
                let why = "the deadline has passed, or the instance is no longer a primary".to_owned();
                let failed = Box::new(Observation::SwitchoverFailed(SwitchoverFailure::GoesOn { why }));
                self.for_daemon(id, ANSWERS, Happening::Observed(Actor::PostgresController, failed));
            }
        }
    }

    /// Returns the earliest time at which PostgreSQL can exit: each streaming standby must have received all WAL or lost its
    /// connection.
    fn receivers_hold_until(&self, id: MemberId) -> SimNanos {
        let now = self.now();
        let holds = |other: MemberId| {
            let p = self.node(other).postgres.as_ref()?;
            let streams = p.receiver.is_some_and(|r| r.source == id && !r.loops) && p.process == Process::Up;
            let silent = !self.network.streams(now, other, id) || !self.node(other).runs(now);
            let until = if silent { now.plus(HANGS_MAX) } else { p.lags_until };
            streams.then_some(until)
        };
        self.scenario.ids().filter_map(holds).max().unwrap_or(now)
    }

    pub(super) fn postgres_stopped(&mut self, id: MemberId, run: Run) {
        let now = self.now();
        let stopping = |p: &&Postgres| p.run == run && p.process == Process::Up;
        let Some(last) = self.node(id).postgres.as_ref().filter(stopping).map(|p| (p.branch, p.lsn)) else {
            return;
        };
        let (held_until, hangs_at) = (self.receivers_hold_until(id), now.plus(HANGS_MAX));
        if held_until >= hangs_at {
            return self.hangs(
                id,
                run,
                Unserving::NoSessions,
                "a standby does not receive the remaining WAL",
            );
        }
        if held_until > now {
            return self.queue.at(held_until, Event::PostgresStopped(id, run));
        }
        for other in self.scenario.ids() {
            let streams = |p: &&mut Postgres| p.receiver.is_some_and(|r| r.source == id && !r.loops);
            if let Some(p) = self.node_mut(other).postgres.as_mut().filter(streams)
                && now >= p.full_until
                && !p.is_halted(now)
            {
                (p.branch, p.lsn, p.torn) = (last.0, last.1, 0);
            }
        }
        if self.goes_wrong(id, HANGS_PERMILLE) {
            return self.hangs(id, run, Unserving::StopHangs, "the archiver did not exit");
        }
        self.at_postgres(id, |p| {
            // The data is sealed before PostgreSQL exits, because the service manager may restart it at once.
            p.signal = true;
            p.stopped_until = now.plus(Nanos::from_millis(1));
        });
        self.postgres_killed(id, run);
        // The exit has assigned a new run number.
        self.at_postgres(id, |p| p.stopped_cleanly = Some(p.run));
    }

    fn goes_wrong(&mut self, id: MemberId, permille: u64) -> bool {
        let number = self.fresh();
        self.has_mishaps && self.draws.draw(Domain::Postgres, &[u64::from(id.0), number]).happens(permille)
    }

    fn hangs(&mut self, id: MemberId, run: Run, how: Unserving, why: &str) {
        let until = self.now().plus(Nanos(HANGS_MAX.0 * 2));
        self.at_postgres(id, |p| {
            p.signal = true;
            p.unserved = Some(Unserved { how, until, run });
        });
        let failed =
            Box::new(Observation::SwitchoverFailed(SwitchoverFailure::Hangs { why: why.to_owned() }));
        self.for_daemon(id, HANGS_MAX, Happening::Observed(Actor::PostgresController, failed));
    }
}
