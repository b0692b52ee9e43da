//! Tracks the current operation of a daemon on its PostgreSQL instance. Freezing, promoting, following and catching up exclude
//! each other. A new operation cancels the current one, whose outcome is then never reported. PostgreSQL still carries out an
//! order that it has already received.

use super::postgres::BranchId;
use super::queue::Happening;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, MemberId, Observation, PromotionOutcome, Term};

/// The number of one operation of a daemon's run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn(u32);

/// The current or most recent operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Turns {
    current: Turn,
    promotes: Option<Term>,
    /// The term of the last order to promote, in this run or, according to the log, in the previous run.
    ordered: Option<Term>,
    /// The promotion whose outcome is unknown, and the branch that it would fork from.
    unseen: Option<(Term, BranchId)>,
}

impl Turns {
    /// Returns the state for a new run. `ordered` is the term of an order to promote whose outcome the log does not contain.
    pub(super) fn of_run(ordered: Option<Term>) -> Self {
        Self { ordered, ..Self::default() }
    }
}

impl World {
    /// Begins an operation. For a promotion, `promotes` is its term.
    pub(super) fn begin_turn(&mut self, id: MemberId, promotes: Option<Term>) -> Turn {
        let Some(daemon) = self.node_mut(id).daemon.as_mut() else { return Turn::default() };
        let current = Turn(daemon.turns.current.0 + 1);
        daemon.turns = Turns { current, promotes, ..daemon.turns };
        current
    }

    /// Records that PostgreSQL is ordered to promote its current data. Returns whether the order is a repetition. In that case
    /// PostgreSQL may already have received it, and the position of its data at that time is unknown.
    pub(super) fn note_attempt(&mut self, id: MemberId, term: Term) -> bool {
        let node = self.node_mut(id);
        let (Some(daemon), Some(p)) = (node.daemon.as_mut(), node.postgres.as_ref()) else { return false };
        let repeated = daemon.turns.ordered.replace(term) == Some(term);
        if !repeated {
            daemon.turns.unseen = Some((term, p.branch));
        }
        repeated
    }

    /// Reports the outcome of a promotion.
    pub(super) fn promotion_ended(&mut self, id: MemberId, term: Term, outcome: PromotionOutcome) {
        if let Some(daemon) = self.node_mut(id).daemon.as_mut()
            && !matches!(outcome, PromotionOutcome::Unknown { .. })
        {
            daemon.turns.unseen = None;
        }
        let ended = Observation::PromotionCompleted { term, outcome, commands: vec![] };
        self.observe(id, Actor::PostgresController, ended);
    }

    /// Resolves a promotion with an unknown outcome after a complete fence. The data shows whether the promotion had created a
    /// new branch.
    pub(super) fn settle_attempt(&mut self, id: MemberId) {
        let node = self.node_mut(id);
        let (Some(daemon), Some(p)) = (node.daemon.as_mut(), node.postgres.as_ref()) else { return };
        if let Some((term, _)) = daemon.turns.unseen.take().filter(|(_, line)| *line == p.branch) {
            let outcome =
                PromotionOutcome::Failed { why: "PostgreSQL was stopped before it left recovery".to_owned() };
            let ended = Observation::PromotionCompleted { term, outcome, commands: vec![] };
            let reported = Happening::Observed(Actor::PostgresController, Box::new(ended));
            self.for_daemon(id, Nanos(1_000_000), reported);
        }
    }

    /// Returns whether an operation is still the current one, so that its outcome is reported.
    pub(super) fn has_turn(&self, id: MemberId, turn: Turn) -> bool {
        self.node(id).daemon.as_ref().is_some_and(|d| d.turns.current == turn)
    }

    /// Cancels the promotion of a term whose tenure is released, because the promotion must not outlive the tenure.
    pub(super) fn end_promotion(&mut self, id: MemberId, term: Term) {
        if self.node(id).daemon.as_ref().is_some_and(|d| d.turns.promotes == Some(term)) {
            self.begin_turn(id, None);
        }
    }
}
