//! The guard's rules and messages (L6, L7). The guard process and the simulator run the same state machine.

pub mod facts;
pub mod protocol;
pub mod state;
pub mod text;
