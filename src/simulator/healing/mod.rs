//! Determines whether a cluster has to heal by itself, and simulates the operator who repairs it otherwise.
//!
//! The judgment uses the simulated WAL, the configuration, the injected faults, and the records that the members have agreed on:
//! rosters, announcements, pauses and synchronous states. It never uses what a member concludes about data.

mod candidates;
mod excuse;
mod operator;
mod past;

pub(crate) use candidates::{Electorate, may_be_promoted};
pub use excuse::Excuse;
pub(crate) use excuse::{excuse, excuse_of_standby, excuse_without_primary, stranded, was_lost_unidentified};
pub(crate) use past::Past;
