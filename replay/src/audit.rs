//! The audit runs `decide` again over a recorded log and compares the results. It builds the state from the recorded events and
//! uses the derived events only for the comparison, so it can continue after a difference.

use crate::lockstep::Ensemble;
use crate::machine::Machine;
use crate::prelude::*;
use crate::record::Record;
use crate::recover::fold_batch;
use crate::stamp::Seq;
use alloc::collections::VecDeque;

/// A place where the recorded decision and the derived one differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence<E> {
    /// The record at which the decisions differ. For a missing decision, this is the record that it should have preceded.
    pub seq: Seq,
    /// The record that caused the decision.
    pub cause: Seq,
    /// The recorded decision and its actor, or `None` if the log has no decision here.
    pub recorded: Option<(u8, E)>,
    /// The decision that the machines make now and its actor, or `None` if they make no decision here.
    pub derived: Option<(u8, E)>,
}

/// Lets the audit recognize an event that records a machine's failure on a record.
pub trait Failures {
    /// Returns the actor that failed on the record that caused this event, if this event records a failure.
    fn failed_actor(&self) -> Option<u8>;
}

/// Feeds a recorded log, batch by batch, through an ensemble.
pub struct Auditor<M: Machine + ?Sized> {
    ensemble: Ensemble<M>,
    expected: VecDeque<(u8, Seq, M::Event)>,
}

impl<M> Auditor<M>
where
    M: Machine + ?Sized,
    M::Event: Clone + PartialEq + Failures,
{
    /// Creates an auditor. The machines must be in their state before the first record.
    pub fn new(ensemble: Ensemble<M>) -> Self {
        Self { ensemble, expected: VecDeque::new() }
    }

    /// Folds one whole batch without checking its decisions.
    pub fn fold(&mut self, batch: &[Record<M::Event>]) {
        for seat in self.ensemble.seats_mut() {
            fold_batch(seat.machine.as_mut(), seat.actor, batch, &[]);
        }
    }

    /// Checks one whole batch, which is an observation and the decisions on it, and appends the differences to `found`.
    ///
    /// If the log says that a machine failed on a record, the machine skips that record, as it did when its state was rebuilt.
    pub fn check(&mut self, batch: &[Record<M::Event>], found: &mut Vec<Divergence<M::Event>>) {
        self.expected.clear();
        let mut decisions = Vec::new();
        let failures: Vec<(u8, Seq)> =
            batch.iter().filter_map(|r| Some((r.event.failed_actor()?, r.cause?))).collect();
        for record in batch {
            if let Some(cause) = record.cause {
                self.compare(record, cause, found);
            }
            for seat in self.ensemble.seats_mut() {
                if failures.contains(&(seat.actor, record.seq)) {
                    let actor = seat.actor;
                    let reported = batch.iter().find(|r| {
                        r.cause == Some(record.seq)
                            && r.actor == actor
                            && r.event.failed_actor() == Some(actor)
                    });
                    if let Some(reported) = reported {
                        self.expected.push_back((actor, record.seq, reported.event.clone()));
                    }
                    // A recorded decision is a fact even if the machine failed on it. Only the machine's response is missing.
                    if record.cause.is_some() {
                        seat.machine.evolve(record);
                    }
                    continue;
                }
                seat.machine.evolve(record);
                seat.machine.decide(record, &mut decisions);
                self.expected.extend(decisions.drain(..).map(|d| (seat.actor, record.seq, d)));
            }
        }
        let after = batch.last().map_or(Seq(0), |r| r.seq.next());
        for (actor, cause, event) in self.expected.drain(..) {
            found.push(Divergence { seq: after, cause, recorded: None, derived: Some((actor, event)) });
        }
    }

    fn compare(&mut self, record: &Record<M::Event>, cause: Seq, found: &mut Vec<Divergence<M::Event>>) {
        match self.expected.pop_front() {
            Some((actor, derived_cause, event))
                if actor == record.actor && derived_cause == cause && event == record.event => {}
            derived => found.push(Divergence {
                seq: record.seq,
                cause,
                recorded: Some((record.actor, record.event.clone())),
                derived: derived.map(|(actor, _, event)| (actor, event)),
            }),
        }
    }
}
