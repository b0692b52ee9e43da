//! `pgfo replication`, `pgfo timing` and `pgfo set`: show settings of all members, and change them for the whole cluster with an override.

pub(crate) mod access;
mod members;
pub mod replication;
pub mod set;
pub mod timing;
