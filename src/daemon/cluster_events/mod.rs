//! Derives the events that an operator cares about from the event log, for the hooks and for `pgfo events`.

pub(crate) mod derive;
pub(crate) mod feed;
pub mod history;
pub(crate) mod serve;

#[cfg(test)]
mod tests;
