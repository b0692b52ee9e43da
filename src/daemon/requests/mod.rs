//! Answers the requests on the control socket.

mod acknowledge;
mod adoption;
pub(super) mod adoption_loss;
pub(super) mod answers;
pub(super) mod commands;
pub(crate) mod exclusion;
mod export;
pub(super) mod feed;
mod follower;
mod forced_adoption;
mod goal;
pub(super) mod locations;
mod may_start;
pub(super) mod membership;
pub(crate) mod new_session;
pub(super) mod pause;
mod pending;
pub(super) mod registry;
pub(crate) mod rejoin;
pub(crate) mod restart;
mod socket;
pub(super) mod switchover;
mod switchover_checks;
pub(super) mod switchover_facts;
pub(super) mod wal_survey;
