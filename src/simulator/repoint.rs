//! Simulates pointing a standby at another upstream (M11). This module makes no decisions.

use super::dispatcher::POLL;
use super::operation_slot::Turn;
use super::postgres::Process;
use super::queue::Happening;
use super::time::SimNanos;
use super::world::World;
use pgfo_events::{FollowOutcome, MemberId, Observation, RepointOutcome};

impl World {
    pub(super) fn repoint(&mut self, id: MemberId, upstream: MemberId) {
        let Some(p) = &self.node(id).postgres else { return };
        let outcome = if p.process != Process::Up || !p.in_recovery || p.held || p.freezes {
            RepointOutcome::Skipped
        } else if p.upstream == Some(upstream) {
            RepointOutcome::Unchanged
        } else {
            let (turn, started) = (self.begin_turn(id, None), self.now());
            self.point_at(id, upstream);
            return self.for_daemon(id, POLL, Happening::RepointPoll { turn, upstream, started });
        };
        self.deliver_when_running(id, Observation::RepointCompleted { upstream, outcome });
    }

    pub(super) fn repoint_poll(&mut self, id: MemberId, turn: Turn, upstream: MemberId, started: SimNanos) {
        let late = self.now().since(started) > self.node(id).settings.follow_timeout;
        let Some(p) = &self.node(id).postgres else { return };
        let outcome = if p.receiver.is_some_and(|r| r.source == upstream && !r.loops) {
            FollowOutcome::Streaming { timeline: self.histories.get(p.branch).timeline, lsn: Some(p.lsn) }
        } else if late || !p.lives() {
            FollowOutcome::Failed { why: "streaming did not start in time".to_owned() }
        } else {
            return self.for_daemon(id, POLL, Happening::RepointPoll { turn, upstream, started });
        };
        let outcome = RepointOutcome::Attempted(outcome);
        self.deliver_when_running(id, Observation::RepointCompleted { upstream, outcome });
    }
}
