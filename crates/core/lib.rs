//! The events, the roles and the guard's rules: pure functions without the standard library.
//!
//! Without `std`, the compiler rejects clocks, files, sockets, the environment, threads, printing and maps with a random order. Time and
//! randomness reach the roles as observations.
#![no_std]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::expect_used, clippy::float_arithmetic))]

extern crate alloc;
#[cfg(test)]
extern crate std;

/// The names of the standard prelude that `alloc` provides.
mod prelude {
    pub(crate) use alloc::borrow::ToOwned;
    pub(crate) use alloc::boxed::Box;
    pub(crate) use alloc::string::{String, ToString};
    pub(crate) use alloc::vec::Vec;
    pub(crate) use alloc::{format, vec};
}

#[path = "../../src/core/mod.rs"]
pub mod core;
#[path = "../../src/events/mod.rs"]
pub mod events;
#[path = "../../src/planted.rs"]
pub mod planted;
