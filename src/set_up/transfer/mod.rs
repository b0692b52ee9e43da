//! Transfers the primary's configuration to another member, for `pgfo join`, `pgfo clone` and `pgfo config sync`.
//!
//! A [`Snapshot`] describes the configuration of one member. A [`Plan`] holds the edits that give a [`Target`] the same
//! configuration, and [`apply`] performs them or leaves everything as it was.

mod apply;
mod logins;
mod plan;
mod requirements;
pub mod sections;
mod server;
mod snapshot;
mod target;
mod values;

pub use apply::{Running, apply, backup_directory};
pub use logins::{Login, needed_logins};
pub use plan::{Difference, LeftOut, Plan, Purpose, RuleChange, ValueChange};
pub use server::Server;
pub use snapshot::Snapshot;
pub use target::{AutoConf, Target};
