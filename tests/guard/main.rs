//! The guard process.

mod guard_hostile;
mod guard_process;
mod guard_support;
#[path = "../shared/once.rs"]
mod once;
