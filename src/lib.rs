//! pgfo: automatic failover for PostgreSQL streaming replication, with a log that proves why.
//!
//! Arrows run one way: `bin → cli → actors → core → events`, with `pgfo-replay` at the ground. The laboratory stands apart: only the
//! commands that rehearse and measure need it.

pub mod actors;
pub mod allocator;
pub mod analysis;
pub mod cli;
pub mod config;
pub mod control;
pub mod control_file;
pub mod core;
pub mod detection;
pub mod events;
pub mod guard;
pub mod import;
pub mod lab;
pub mod log;
pub mod names;
pub mod os;
pub mod peer;
pub mod planted;
pub mod pooler;
pub mod postgres;
pub mod rejoin;
pub mod restore_command;
pub mod retention;
pub mod runbook;
pub mod set_up;
pub mod story;
pub mod tcp;
pub mod text;
