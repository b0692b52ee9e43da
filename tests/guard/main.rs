//! The guard process.

mod guard_hostile;
mod guard_process;
mod guard_sessions;
mod guard_support;
mod guard_suspension;
#[path = "../shared/once.rs"]
mod once;
