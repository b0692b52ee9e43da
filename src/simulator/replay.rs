//! Simulates the replay that precedes a promotion (E18). This module makes no decisions.

use super::dispatcher::POLL;
use super::operation_slot::Turn;
use super::postgres::Process;
use super::queue::Happening;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, Lsn, MemberId, Observation, ReplayOutcome, Term};

impl World {
    pub(super) fn replay(&mut self, id: MemberId, term: Term, until: Lsn) {
        let turn = self.begin_turn(id, Some(term));
        self.for_daemon(id, Nanos::from_millis(1), Happening::ReplayPoll { turn, term, until });
    }

    pub(super) fn replay_poll(&mut self, id: MemberId, turn: Turn, term: Term, until: Lsn) {
        let Some(p) = &self.node(id).postgres else { return };
        let answer = p.answer(&self.histories);
        let outcome = match answer.replayed.filter(|_| p.process == Process::Up) {
            None => ReplayOutcome::Unknown { why: "PostgreSQL is not running as a standby".to_owned() },
            Some(at) if at >= until => ReplayOutcome::Reached,
            Some(at) if answer.waits_for_wal => ReplayOutcome::Stopped { at },
            Some(_) => return self.for_daemon(id, POLL, Happening::ReplayPoll { turn, term, until }),
        };
        self.observe(id, Actor::PostgresController, Observation::ReplayCompleted { term, outcome });
    }
}
