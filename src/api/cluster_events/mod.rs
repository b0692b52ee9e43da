//! Derives the events that an operator cares about from the event log, for the hooks and for `pgfo events`.

pub mod derive;
pub mod history;
