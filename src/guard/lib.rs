//! The guard's rules and messages (L6, L7), as a pure state machine. `pgfo-postgres` runs it in the guard process.
#![no_std]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::expect_used, clippy::float_arithmetic))]

pub mod facts;
pub mod protocol;
pub mod state;
pub mod text;
