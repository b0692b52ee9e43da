//! Checks the host, starts the parts of a member and stops them.

pub(super) mod assemble;
pub mod preflight;
mod shutdown;
