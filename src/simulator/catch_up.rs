//! Simulates a standby that streams missing WAL from another standby or a WAL store, and is then frozen again (E7). This module makes no
//! decisions.

use super::dispatcher::POLL;
use super::operation_slot::Turn;
use super::queue::Happening;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, FollowOutcome, Lsn, MemberId, Observation, Term};

/// The maximum duration of a catch-up.
const CATCH_UP_MAX: Nanos = Nanos::from_millis(10_000);

impl World {
    pub(super) fn catch_up(&mut self, id: MemberId, term: Term, from: MemberId, until: Lsn) {
        let turn = self.begin_turn(id, None);
        self.reach_damage(id);
        if self.node(from).postgres.as_ref().is_some_and(|source| source.damage.is_none()) {
            self.point_at(id, from);
        }
        let started = self.now();
        self.for_daemon(id, POLL, Happening::CatchUpPoll { turn, term, from, until, started });
    }

    pub(super) fn catch_up_poll(
        &mut self,
        id: MemberId,
        turn: Turn,
        of: (Term, MemberId, Lsn),
        started: SimNanos,
    ) {
        let (term, from, until) = of;
        let late = self.now().since(started) > CATCH_UP_MAX;
        let timeline = |w: &Self, b| w.histories.get(b).timeline;
        self.import_wal(id, from);
        let Some(p) = &self.node(id).postgres else { return };
        // A real timeline begins with a record, so a replay that is stuck at its fork has not reached its end.
        let is_on_later_timeline = self
            .node(from)
            .postgres
            .as_ref()
            .is_some_and(|source| timeline(self, source.branch) > timeline(self, p.branch));
        let is_stuck_at_fork = is_on_later_timeline && p.damage.is_some() && p.intact_until() == until;
        let outcome = if p.intact_until() >= until && !is_stuck_at_fork {
            FollowOutcome::Streaming { timeline: timeline(self, p.branch), lsn: Some(p.lsn) }
        } else if late || !p.lives() {
            FollowOutcome::Failed { why: "the standby did not catch up in time".to_owned() }
        } else {
            let again = Happening::CatchUpPoll { turn, term, from, until, started };
            return self.for_daemon(id, POLL, again);
        };
        if let Some(p) = self.node_mut(id).postgres.as_mut() {
            p.held = true;
            p.receiver = None;
        }
        let observed = Observation::CatchUpCompleted { term, outcome };
        self.observe(id, Actor::PostgresController, observed);
    }

    /// Q9, E18: a standby that cannot stream replays the WAL that its daemon fetches from the source's daemon.
    fn import_wal(&mut self, id: MemberId, from: MemberId) {
        self.repair_wal(id, from);
        let Some((branch, lsn)) = self.importable(id, from) else { return };
        self.at_postgres(id, |p| {
            if p.receiver.is_none() && p.damage.is_none() {
                (p.branch, p.lsn, p.torn) = (branch, lsn, 0);
            }
        });
    }
}
