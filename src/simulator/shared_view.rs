//! Runs the four roles of a simulated member over one shared view. In a daemon, each role keeps its own copy, so that a failing
//! role cannot affect the others. The copies are equal as long as no role fails, so the simulator folds one view and lends it
//! to each role in turn. After a failure, the roles are separated, and each keeps its own view from then on, as in a daemon.
//! S11 derives the decisions again with four views.

use pgfo_core::{
    EscalationTracker, Forbidden, MemberView, Promoter, Role, ViewRole, Voter, Witness, assert_allowed,
};
use pgfo_events::{Actor, Deadline, Event, Record, Settings};
use pgfo_replay::{Answers, BootNanos, Crew, Failures as _, Machine, Seq, fold_batch};

/// The roles and the view that they share. The content of a role's own view slot is never read until the roles are separated.
#[derive(Clone, Debug)]
pub struct Team {
    /// The sequencer's view. It includes every record, because the sequencer fails on none.
    view: Box<MemberView>,
    /// Whether each role has its own view in its own slot.
    parted: bool,
    /// The first decision that a daemon would have refused to store.
    pub(super) forbidden: Option<Forbidden>,
    pub escalation_tracker: EscalationTracker,
    pub voter: Voter,
    pub promoter: Promoter,
    pub witness: Witness,
}

/// Lends the view to a role for the duration of `with`.
#[inline(always)]
fn lend<R: ViewRole, T>(view: &mut Box<MemberView>, role: &mut R, with: impl FnOnce(&mut R) -> T) -> T {
    std::mem::swap(view, role.view_slot());
    let result = with(role);
    std::mem::swap(view, role.view_slot());
    result
}

/// Delivers a record that is already folded into the view.
#[inline(always)]
fn deliver_to<R: ViewRole>(
    (actor, role): (Actor, &mut R),
    view: &mut Box<MemberView>,
    record: &Record,
    answers: &mut Answers<Event>,
) {
    lend(view, role, |role| {
        role.evolve_own(record);
        answers.of(actor.number(), |decisions| role.decide(record, decisions));
    });
}

impl Team {
    /// Creates the roles of a member with an empty log.
    pub fn new(settings: &Settings) -> Self {
        Self {
            view: Box::new(MemberView::new(settings.clone())),
            parted: false,
            forbidden: None,
            escalation_tracker: EscalationTracker::new(settings.clone()),
            voter: Voter::new(settings.clone()),
            promoter: Promoter::new(settings.clone()),
            witness: Witness::new(settings.clone()),
        }
    }

    /// Returns the member's view.
    pub fn view(&self) -> &MemberView {
        &self.view
    }

    /// Returns the promoter's view. It contains less than the member's view if the promoter failed on a record.
    pub fn promoter_view(&self) -> &MemberView {
        if self.parted { self.promoter.view() } else { &self.view }
    }

    /// Returns the promoter's current activity, which does not depend on a view.
    pub fn activity(&self) -> &'static str {
        self.promoter.activity()
    }

    /// Folds whole batches of records without making decisions. Each role skips the records on which the log shows that it
    /// failed.
    pub fn fold(&mut self, records: &[Record]) {
        let mut rest = records;
        while !rest.is_empty() {
            let more = rest.iter().skip(1).take_while(|r| r.cause.is_some()).count();
            let (batch, after) = rest.split_at(1 + more);
            if self.parted || batch.iter().any(|r| r.event.failed_actor().is_some()) {
                self.part();
                batch.iter().for_each(|record| self.view.evolve(record));
                for actor in Actor::ROLES {
                    fold_batch(self.role_mut(actor), actor.number(), batch, &[]);
                }
            } else {
                batch.iter().for_each(|record| self.evolve(record));
            }
            rest = after;
        }
    }

    /// Gives each role its own view permanently.
    pub fn part(&mut self) {
        if !std::mem::replace(&mut self.parted, true) {
            self.escalation_tracker.view_slot().clone_from(&self.view);
            self.voter.view_slot().clone_from(&self.view);
            self.promoter.view_slot().clone_from(&self.view);
            self.witness.view_slot().clone_from(&self.view);
        }
    }

    /// Returns a role that is separated from the others, as the shell of a daemon's role holds it.
    pub fn role_mut(&mut self, actor: Actor) -> &mut Role {
        match actor {
            Actor::EscalationTracker => &mut self.escalation_tracker,
            Actor::Voter => &mut self.voter,
            Actor::Promoter => &mut self.promoter,
            _ => &mut self.witness,
        }
    }

    /// Folds a record into the sequencer's view only, not into the roles.
    pub fn evolve_view(&mut self, record: &Record) {
        self.view.evolve(record);
    }

    /// Replaces a role with a rebuilt one. The role is rebuilt from `before`, the fold of the log up to this batch, and from
    /// `records` of this batch except those in `failed`.
    pub fn rebuild(&mut self, actor: Actor, mut before: Self, records: &[Record], failed: &[Seq]) {
        before.part();
        fold_batch(before.role_mut(actor), actor.number(), records, failed);
        match actor {
            Actor::EscalationTracker => self.escalation_tracker = before.escalation_tracker,
            Actor::Voter => self.voter = before.voter,
            Actor::Promoter => self.promoter = before.promoter,
            _ => self.witness = before.witness,
        }
    }

    fn evolve(&mut self, record: &Record) {
        self.view.evolve(record);
        lend(&mut self.view, &mut self.escalation_tracker, |r| r.evolve_own(record));
        lend(&mut self.view, &mut self.voter, |r| r.evolve_own(record));
        lend(&mut self.view, &mut self.promoter, |r| r.evolve_own(record));
        lend(&mut self.view, &mut self.witness, |r| r.evolve_own(record));
    }

    /// Appends every deadline that any role waits for.
    pub fn deadlines_into(&mut self, all: &mut Vec<(Deadline, BootNanos)>) {
        if self.parted {
            return Actor::ROLES.into_iter().for_each(|actor| self.role_mut(actor).deadlines(all));
        }
        lend(&mut self.view, &mut self.escalation_tracker, |r| r.deadlines(all));
        lend(&mut self.view, &mut self.voter, |r| r.deadlines(all));
        lend(&mut self.view, &mut self.promoter, |r| r.deadlines(all));
        lend(&mut self.view, &mut self.witness, |r| r.deadlines(all));
    }

    /// Describes the first role whose folded state differs from its live state, with both states. Returns `None` if no role
    /// differs.
    pub fn difference(mut folded: Self, mut live: Self) -> Option<String> {
        fn said<R: PartialEq + std::fmt::Debug>(folded: &R, live: &R) -> Option<String> {
            (folded != live).then(|| format!("folded {folded:?}\nlive   {live:?}"))
        }
        folded.part();
        live.part();
        said(&folded.view, &live.view)
            .or_else(|| said(&folded.escalation_tracker, &live.escalation_tracker))
            .or_else(|| said(&folded.voter, &live.voter))
            .or_else(|| said(&folded.promoter, &live.promoter))
            .or_else(|| said(&folded.witness, &live.witness))
    }
}

impl Crew for Team {
    type Event = Event;

    fn deliver(&mut self, record: &Record, answers: &mut Answers<Event>) {
        if let Event::Decided(decision) = &record.event
            && let Err(why) = assert_allowed(&self.view, decision)
        {
            self.forbidden.get_or_insert(why);
        }
        self.view.evolve(record);
        if self.parted {
            for actor in Actor::ROLES {
                let role = self.role_mut(actor);
                role.evolve(record);
                answers.of(actor.number(), |decisions| role.decide(record, decisions));
            }
            return;
        }
        let view = &mut self.view;
        deliver_to((Actor::EscalationTracker, &mut self.escalation_tracker), view, record, answers);
        deliver_to((Actor::Voter, &mut self.voter), view, record, answers);
        deliver_to((Actor::Promoter, &mut self.promoter), view, record, answers);
        deliver_to((Actor::Witness, &mut self.witness), view, record, answers);
    }
}
