//! Models the cluster as a transition system that can be explored in every order: the states, the possible actions in each
//! state, and their results. The members run the same roles as in production, stepped by the same loop. This module does not
//! search the state space itself. It checks invariants under the names that they have in docs/protocol.md.
//!
//! The network is a set from which delivery removes no message, so each message may be lost, duplicated, reordered and delayed
//! without bound. All other durations are negligible compared with the lease, so any deadline except those of leases may fire
//! at any moment. Leases use a shared clock that advances in steps.

mod actions;
mod bounds;
mod commits;
mod dispatcher;
mod judge;
mod member;
mod moves;
mod prelude;
mod promises;
mod reduce;
mod state;
mod steps;

pub use actions::{Action, Mishap};
pub use bounds::{Bounds, Start};
pub use commits::SyncMishap;
pub use judge::{INVARIANTS, LOST, Marks, PASSING, REFUSED, RESTARTED, RESUMED, UNREGISTERED};
pub use state::{Envelope, Ghosts, Host, State};
pub use steps::ClusterModel;
