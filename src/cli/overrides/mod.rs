//! `pgfo replication` and `pgfo timing`: show a setting of all members, and change it for the whole cluster with an override.

mod members;
pub mod replication;
pub mod timing;
