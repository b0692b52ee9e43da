//! A deterministic engine for event-sourced machines.
//!
//! This crate contains the lock-step loop, the record and its stamps, recovery, audit, and the building blocks of a simulation.
//! It must not know what the machines decide about. It uses no PostgreSQL, network, clock, randomness or I/O.
#![no_std]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::expect_used, clippy::float_arithmetic))]

extern crate alloc;
#[cfg(test)]
extern crate std;

/// The names of the standard prelude that `alloc` provides.
mod prelude {
    pub(crate) use alloc::boxed::Box;
    pub(crate) use alloc::vec;
    pub(crate) use alloc::vec::Vec;
}

mod audit;
mod lockstep;
mod machine;
mod record;
mod recover;
pub mod simulation;
mod stamp;
mod what_if;

pub use audit::{Auditor, Divergence, Failures};
pub use lockstep::{Answers, Batch, Crew, DECISIONS_MAX, Ensemble, Seat, step};
pub use machine::Machine;
pub use record::Record;
pub use recover::fold_batch;
pub use stamp::{BootNanos, Nanos, Seq, WallNanos};
pub use what_if::{Difference, Instead, Terms, TimedDecision, WhatIf};
