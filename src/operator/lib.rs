//! What an operator may do, and is advised to do. The daemon and the simulator both call these functions, with a member's view and
//! the [`Facts`] that the view lacks. The roles keep their own safety checks, and never depend on this crate.
//!
//! - [`check`] accepts or refuses a command.
//! - [`diagnose`] finds what needs an operator. It advises only commands that [`check`] accepts (V8).
//! - [`forecast`] predicts the outcome of a failover (V9).
//! - [`successors`] ranks the standbys for every purpose.
#![no_std]
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::float_arithmetic)]

extern crate alloc;

mod action;
mod adoptable;
mod check;
mod diagnosis;
mod facts;
mod forecast;
mod member_change;
pub mod members;
mod proof;
mod ranking;
mod refusal;
mod remedy;
mod switchover;

pub use action::{Action, Adoption};
pub use check::{Answers, Checked, Query, check};
pub use diagnosis::{Diagnosis, Problem, being_promoted, diagnose, may_elect};
pub use facts::{Facts, Unproven};
pub use forecast::{Blocker, PlannedWork, forecast};
pub use member_change::{NoChange, may_change_members};
pub use proof::{Unprovable, Unusable, awaited, provable, unusable, would_await};
pub use ranking::{Purpose, successors, survivors};
pub use refusal::{Gap, NoRejoin, Refusal};
pub use remedy::{Advice, Remedy};
pub use switchover::{Candidates, primary_to_switch};
