//! The building blocks of a deterministic simulation: true time and host clocks, a totally ordered queue, keyed draws, hashes
//! of runs and states, and shrinking. This module knows nothing about the simulated system and reads no real clock.

mod draw;
mod queue;
mod shrink;
mod state_hash;
mod time;
mod trace;

pub use draw::{Draw, Draws, Keyed};
pub use queue::Queue;
pub use shrink::{Shrunk, shrink};
pub use state_hash::StateHash;
pub use time::{HostClock, SimNanos};
pub use trace::TraceHash;
