//! The lock-step loop. It delivers one observation to every machine in a fixed order, and then each resulting decision in turn,
//! until no machine makes another decision. It performs no effects and reads no clock.

use crate::machine::Machine;
use crate::prelude::*;
use crate::record::Record;
use crate::stamp::{BootNanos, Seq, WallNanos};

/// More decisions than this on one observation indicate a bug. The longest real chain has fewer than ten decisions, and a
/// member answers at most a few peers in each.
pub const DECISIONS_MAX: usize = 256;

/// One observation and all decisions that follow from it. A batch is the atomic unit of the log.
///
/// Deliver [`Batch::current`] to each machine in order, pass their decisions to [`Batch::answer`], then call
/// [`Batch::advance`]. Repeat until there is no current record. The caller may call the machines directly or send messages to
/// actors; the result is the same.
#[derive(Clone, Debug)]
pub struct Batch<E> {
    records: Vec<Record<E>>,
    delivered: usize,
}

impl<E> Batch<E> {
    /// Begins a batch with an observation that gets the number `seq`.
    pub fn begin(seq: Seq, boot: BootNanos, wall: WallNanos, actor: u8, observation: E) -> Self {
        Self::begun(vec![Record { seq, boot, wall, actor, cause: None, event: observation }])
    }

    /// Like [`Batch::begin`], but takes a list that contains only the observation.
    ///
    /// # Panics
    /// Panics if the list is not exactly one observation.
    #[inline(always)]
    pub fn begun(records: Vec<Record<E>>) -> Self {
        assert!(
            matches!(&records[..], [only] if only.cause.is_none()),
            "a batch must begin with exactly one observation"
        );
        Self { records, delivered: 0 }
    }

    /// Returns the next record to deliver, or `None` if the batch is complete.
    pub fn current(&self) -> Option<&Record<E>> {
        self.records.get(self.delivered)
    }

    /// Adds one machine's decisions on the current record.
    ///
    /// # Panics
    /// Panics if there is no current record, or if the batch grows beyond [`DECISIONS_MAX`] records. In that case the machines
    /// respond to each other endlessly, which is a bug that must not reach the log.
    pub fn answer(&mut self, actor: u8, decisions: impl IntoIterator<Item = E>) {
        self.add(decisions.into_iter().map(|event| (actor, event)));
    }

    fn add(&mut self, decisions: impl Iterator<Item = (u8, E)>) {
        let (cause, boot, wall) = match self.records.get(self.delivered) {
            Some(r) => (r.seq, r.boot, r.wall),
            None => panic!("cannot add a decision to a complete batch"),
        };
        let mut seq = self.records.last().map_or(cause, |r| r.seq);
        self.records.extend(decisions.map(|(actor, event)| {
            seq = seq.next();
            Record { seq, boot, wall, actor, cause: Some(cause), event }
        }));
        assert!(
            self.records.len() <= DECISIONS_MAX,
            "more than {DECISIONS_MAX} decisions on one observation"
        );
    }

    /// Marks the current record as delivered to every machine.
    pub fn advance(&mut self) {
        self.delivered += 1;
    }

    /// Returns the records so far, the observation first.
    pub fn records(&self) -> &[Record<E>] {
        &self.records
    }

    /// Returns the whole batch.
    ///
    /// # Panics
    /// Panics if a record has not been delivered yet.
    pub fn finish(self) -> Vec<Record<E>> {
        assert!(self.delivered == self.records.len(), "a batch was finished before it was complete");
        self.records
    }
}

/// The decisions on one record, in order, with their actors. It is empty between two steps, and is kept to reuse its
/// allocations.
pub struct Answers<E> {
    decisions: Vec<E>,
    actors: Vec<u8>,
}

impl<E> Default for Answers<E> {
    fn default() -> Self {
        Self { decisions: Vec::new(), actors: Vec::new() }
    }
}

impl<E> Answers<E> {
    /// Collects the decisions that one actor appends.
    pub fn of(&mut self, actor: u8, decide: impl FnOnce(&mut Vec<E>)) {
        decide(&mut self.decisions);
        if self.actors.len() < self.decisions.len() {
            self.actors.resize(self.decisions.len(), actor);
        }
    }
}

/// The machines of one member, which all receive each record.
pub trait Crew {
    /// The event type of the records.
    type Event;

    /// Delivers a record to each machine in delivery order. Each machine first evolves and then decides.
    fn deliver(&mut self, record: &Record<Self::Event>, answers: &mut Answers<Self::Event>);
}

/// Processes one observation to completion and returns the batch.
pub fn step<C: Crew>(
    crew: &mut C,
    answers: &mut Answers<C::Event>,
    mut batch: Batch<C::Event>,
) -> Vec<Record<C::Event>> {
    while let Some(record) = batch.current() {
        crew.deliver(record, answers);
        if !answers.decisions.is_empty() {
            batch.add(answers.actors.drain(..).zip(answers.decisions.drain(..)));
        }
        batch.advance();
    }
    batch.finish()
}

/// A machine and the actor number its decisions carry.
#[derive(Clone)]
pub struct Seat<M: ?Sized> {
    /// The actor number in the records.
    pub actor: u8,
    /// The machine.
    pub machine: Box<M>,
}

/// The machines of one member, stepped without actors. Recovery, audit and simulation use it.
pub struct Ensemble<M: Machine + ?Sized> {
    seats: Vec<Seat<M>>,
    answers: Answers<M::Event>,
}

impl<M: Machine + ?Sized> Crew for Vec<Seat<M>> {
    type Event = M::Event;

    fn deliver(&mut self, record: &Record<M::Event>, answers: &mut Answers<M::Event>) {
        for seat in self {
            seat.machine.evolve(record);
            answers.of(seat.actor, |decisions| seat.machine.decide(record, decisions));
        }
    }
}

impl<M: Machine + Clone> Clone for Ensemble<M> {
    fn clone(&self) -> Self {
        Self::new(self.seats.clone())
    }
}

impl<M: Machine + ?Sized> Ensemble<M> {
    /// Creates an ensemble. The order of the seats is the delivery order.
    pub fn new(seats: Vec<Seat<M>>) -> Self {
        Self { seats, answers: Answers::default() }
    }

    /// Returns the seats in order, to step them one by one.
    pub(crate) fn seats_mut(&mut self) -> &mut [Seat<M>] {
        &mut self.seats
    }

    /// Folds a record into every machine, except the one whose actor number is in `without`.
    pub fn evolve(&mut self, record: &Record<M::Event>, without: Option<u8>) {
        for seat in &mut self.seats {
            if Some(seat.actor) != without {
                seat.machine.evolve(record);
            }
        }
    }

    /// Processes one observation to completion and returns the batch.
    #[must_use]
    pub fn step(&mut self, batch: Batch<M::Event>) -> Vec<Record<M::Event>> {
        step(&mut self.seats, &mut self.answers, batch)
    }

    /// Returns every deadline that any machine waits for.
    pub fn deadlines(&self) -> Vec<(M::Deadline, BootNanos)> {
        let mut all = Vec::new();
        self.deadlines_into(&mut all);
        all
    }

    /// Like [`Ensemble::deadlines`], but appends the deadlines to `all`.
    pub fn deadlines_into(&self, all: &mut Vec<(M::Deadline, BootNanos)>) {
        for seat in &self.seats {
            seat.machine.deadlines(all);
        }
    }
}
