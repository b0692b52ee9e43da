//! Whose turn it is at a daemon's PostgreSQL: freezing, promoting, following and catching up take turns, and what is begun
//! ends what is under way, of which nobody hears any more. What PostgreSQL was told it does all the same.

use super::postgres::BranchId;
use super::queue::Happening;
use super::world::World;
use crate::core::Nanos;
use crate::events::{Actor, MemberId, Observation, PromotionOutcome, Term};

/// The number of one operation of a daemon's run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn(u32);

/// The operation that is, or was last, under way.
#[derive(Clone, Copy, Debug, Default)]
pub struct Turns {
    current: Turn,
    promotes: Option<Term>,
    /// The term of the last order to promote, of this run or, by the log, of the one before.
    ordered: Option<Term>,
    /// The promotion whose outcome is not known, and the line of history that it was to leave.
    unseen: Option<(Term, BranchId)>,
}

impl Turns {
    /// Those of a new run, whose log has an order to promote without an end that is known.
    pub(super) fn of_run(ordered: Option<Term>) -> Self {
        Self { ordered, ..Self::default() }
    }
}

impl World {
    /// An operation begins; `promotes`: the term of a promotion.
    pub(super) fn begin_turn(&mut self, id: MemberId, promotes: Option<Term>) -> Turn {
        let Some(daemon) = self.node_mut(id).daemon.as_mut() else { return Turn::default() };
        let current = Turn(daemon.turns.current.0 + 1);
        daemon.turns = Turns { current, promotes, ..daemon.turns };
        current
    }

    /// PostgreSQL is told to promote the data that it has. Returns whether the order is a repeated one: it may have been
    /// told before, and where its data stood then nobody knows.
    pub(super) fn note_attempt(&mut self, id: MemberId, term: Term) -> bool {
        let node = self.node_mut(id);
        let (Some(daemon), Some(p)) = (node.daemon.as_mut(), node.postgres.as_ref()) else { return false };
        let repeated = daemon.turns.ordered.replace(term) == Some(term);
        if !repeated {
            daemon.turns.unseen = Some((term, p.branch));
        }
        repeated
    }

    /// The outcome of a promotion is told.
    pub(super) fn promotion_ended(&mut self, id: MemberId, term: Term, outcome: PromotionOutcome) {
        if let Some(daemon) = self.node_mut(id).daemon.as_mut()
            && !matches!(outcome, PromotionOutcome::Unknown { .. })
        {
            daemon.turns.unseen = None;
        }
        let ended = Observation::PromotionCompleted { term, outcome, commands: vec![] };
        self.observe(id, Actor::PostgresController, ended);
    }

    /// Nothing of PostgreSQL is left after a fence: its data tells whether a promotion had begun a line of history.
    pub(super) fn settle_attempt(&mut self, id: MemberId) {
        let node = self.node_mut(id);
        let (Some(daemon), Some(p)) = (node.daemon.as_mut(), node.postgres.as_ref()) else { return };
        if let Some((term, _)) = daemon.turns.unseen.take().filter(|(_, line)| *line == p.branch) {
            let outcome =
                PromotionOutcome::Failed { why: "it was stopped before it left recovery".to_owned() };
            let ended = Observation::PromotionCompleted { term, outcome, commands: vec![] };
            let told = Happening::Observed(Actor::PostgresController, Box::new(ended));
            self.for_daemon(id, Nanos(1_000_000), told);
        }
    }

    /// Whether an operation is still that which is under way, so that its outcome is told.
    pub(super) fn has_turn(&self, id: MemberId, turn: Turn) -> bool {
        self.node(id).daemon.as_ref().is_some_and(|d| d.turns.current == turn)
    }

    /// The tenure of a term is released: its promotion must not outlive it.
    pub(super) fn end_promotion(&mut self, id: MemberId, term: Term) {
        if self.node(id).daemon.as_ref().is_some_and(|d| d.turns.promotes == Some(term)) {
            self.begin_turn(id, None);
        }
    }
}
