//! The roles, as pure state machines. They use no clock, randomness, I/O, async code, logging, randomly ordered maps, floats or
//! `unwrap`. Time and randomness arrive as observations.
//!
//! Without `std`, the compiler rejects clocks, files, sockets, the environment, threads, printing and maps with a random order.
#![no_std]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::expect_used, clippy::float_arithmetic))]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod admission;
mod ancestry;
mod assertions;
pub mod choice;
mod data;
mod effects;
mod escalation_tracker;
mod inherit;
mod layout;
mod promoter;
mod quorum;
mod revision;
mod roles;
pub mod routing;
mod shape;
mod states;
mod supervision;
mod view;
mod voter;
mod watch;
mod witness;

pub use ancestry::{Ancestry, Doubt, StoredHistory, term_of_store};
pub use assertions::{Forbidden, assert_allowed, assert_consistent};
pub use data::{DataState, Departure, Origin, Transition, Trust};
pub use effects::{Effect, RejoinJob, Urgency, WalStoreOrder, effects, is_sweep, urgency};
pub use escalation_tracker::EscalationTracker;
#[cfg(feature = "planted-bugs")]
pub use pgfo_events::planted::Planting;
pub use pgfo_events::planted::{PLANTS_BUILT_IN, Plant, planted};
pub use pgfo_replay::{BootNanos, Nanos};
pub use promoter::Promoter;
pub use quorum::{Quorum, kth_largest};
pub use revision::{BASELINE_REVISION, CORE_REVISION, Change, Revision};
pub use roles::{Role, ViewRole, roles};
pub use shape::Shape;
pub use shape::request;
pub use states::States;
pub use supervision::{DEADLINE_AGAIN, Remedy, RestartBudget, catch_panics, panic_message, remedy};
pub(crate) use supervision::{freeze_overdue, report_overdue};
pub use view::instances;
pub use view::reach::{KeepsRole, LocalReach};
pub use view::{
    Adoption, Freeze, Health, Leadership, Lease, Local, LocalData, LocalInstance, LocationLoss, LossRisk,
    MemberView, Membership, NoRestart, Pauses, Peer, PrimaryStatus, Promise, QuorumCommit, RECURRENCE_WINDOW,
    RESTART_WAIT, RoleFailures, TAKEOVER_GAP_MAX, Unserved, Vote, Voting, Winners,
};
pub use voter::Voter;
pub use watch::Watch;
pub use witness::Witness;
