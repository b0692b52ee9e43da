//! A machine is a state that evolves with events and makes decisions on them. It performs no effects.

use crate::prelude::*;
use crate::record::Record;
use crate::stamp::BootNanos;

/// A deterministic machine that receives records in order.
///
/// `evolve` folds a record into the state. `decide` responds to the record, using only the state and the record. The two are
/// separate on purpose: recovery runs only `evolve`, and an audit runs `decide` again.
pub trait Machine {
    /// The event type of the records.
    type Event;
    /// The finite set of deadlines this machine may wait for.
    type Deadline;

    /// Folds one record into the state. Its behavior for old events must never change.
    fn evolve(&mut self, record: &Record<Self::Event>);

    /// Appends the decisions on a record that was just folded. They must depend only on the state and the record.
    fn decide(&self, record: &Record<Self::Event>, decisions: &mut Vec<Self::Event>);

    /// Appends every deadline that this machine currently waits for, with its time. A deadline that fires early, late or twice
    /// is a no-op.
    fn deadlines(&self, deadlines: &mut Vec<(Self::Deadline, BootNanos)>);
}
