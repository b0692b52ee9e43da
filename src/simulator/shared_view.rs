//! The four roles of a simulated member over one view. In a daemon each role keeps its own copy, so that one that
//! fails takes nothing with it; while none fails the copies are equal, and here one is folded and lent to each role
//! in turn. Once one failed, they part: each keeps its own from then on, as in a daemon. S11 derives the decisions
//! again with four views.

use crate::core::{
    EscalationTracker, Forbidden, MemberView, Promoter, Role, ViewRole, Voter, Witness, assert_allowed,
};
use crate::events::{Actor, Deadline, Event, Record, Settings};
use pgfo_replay::{Answers, BootNanos, Crew, Failures as _, Machine, Seq, fold_batch};

/// The roles and the view that they share. What lies in a role's own slot meanwhile is never read, until they part.
#[derive(Clone, Debug)]
pub struct Team {
    /// What the sequencer knows: it fails on nothing.
    view: Box<MemberView>,
    /// Each role has its view in its own slot.
    parted: bool,
    /// The first decision that a daemon would not have stored.
    pub(super) forbidden: Option<Forbidden>,
    pub(super) escalation_tracker: EscalationTracker,
    pub(super) voter: Voter,
    pub(super) promoter: Promoter,
    pub(super) witness: Witness,
}

/// Lends the view to a role for as long as `with` takes.
#[inline(always)]
fn lend<R: ViewRole, T>(view: &mut Box<MemberView>, role: &mut R, with: impl FnOnce(&mut R) -> T) -> T {
    std::mem::swap(view, role.view_slot());
    let result = with(role);
    std::mem::swap(view, role.view_slot());
    result
}

/// Delivers a record that is in the view already.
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
    /// Makes the roles of a member without history.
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

    /// Returns what the member knows.
    pub fn view(&self) -> &MemberView {
        &self.view
    }

    /// Returns what the promoter knows: less than the member, where it failed on a record.
    pub fn promoter_view(&self) -> &MemberView {
        if self.parted { self.promoter.view() } else { &self.view }
    }

    /// Returns what the promoter is about; it needs no view for that.
    pub fn activity(&self) -> &'static str {
        self.promoter.activity()
    }

    /// Folds records, deciding nothing: whole batches. What a role is recorded to have failed on is left out for it.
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

    /// Gives each role a view of its own, for good.
    pub fn part(&mut self) {
        if !std::mem::replace(&mut self.parted, true) {
            self.escalation_tracker.view_slot().clone_from(&self.view);
            self.voter.view_slot().clone_from(&self.view);
            self.promoter.view_slot().clone_from(&self.view);
            self.witness.view_slot().clone_from(&self.view);
        }
    }

    /// Returns a role that has parted from the others, as the shell of a daemon's role has it.
    pub fn role_mut(&mut self, actor: Actor) -> &mut Role {
        match actor {
            Actor::EscalationTracker => &mut self.escalation_tracker,
            Actor::Voter => &mut self.voter,
            Actor::Promoter => &mut self.promoter,
            _ => &mut self.witness,
        }
    }

    /// Folds a record into what the sequencer knows, the roles aside.
    pub fn evolve_view(&mut self, record: &Record) {
        self.view.evolve(record);
    }

    /// Puts a role that was folded anew into its place: from a fold of the log up to this batch, and from these
    /// records of it, some left out.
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

    /// Returns the first role in which what was folded differs from what lived, both in words; `None` if none does.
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
