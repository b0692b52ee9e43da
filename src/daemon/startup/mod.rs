//! Checks the host, starts the parts of a member and stops them.

pub(super) mod assemble;
mod background;
mod handlers;
mod link;
mod members;
mod parts;
pub mod preflight;
mod recovery;
mod retiming;
mod shadow;
mod shutdown;
mod signals;
mod start_timeout;
