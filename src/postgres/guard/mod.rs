//! The guard process, which owns the deadline and the fence (L6, L7). It must never depend on the latency of a log, a lock or a
//! disk.
//!
//! `state` decides, `run` performs the actions, and `fence` fences; the rest is plumbing. One thread runs the loop. A second
//! thread makes the calls that a hung disk could block.

pub mod client;
mod clients;
mod clocks;
mod cost;
pub mod describe;
mod disk;
mod error;
pub mod fence;
pub mod frame;
pub mod identity;
pub mod inline;
mod inotify;
pub mod kept;
pub mod log;
mod orphans;
pub mod place;
pub mod procs;
mod reserve;
mod restore;
mod run;
pub mod seal;
mod serve;
mod signals;
mod spawn;
mod stopped;
mod targets;

pub use client::{GuardClient, GuardEvent, GuardEvents};
pub use cost::SuspensionCost;
pub use error::GuardError;
pub use pgfo_guard::{facts, protocol, state};
pub use place::{LOCK_FILE, SOCKET_FILE};
pub use serve::{ServeOptions, serve};
pub use spawn::spawn;
pub(crate) use targets::{setting, shut_archive, unquoted};
