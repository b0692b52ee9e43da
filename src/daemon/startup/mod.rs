//! Checks the host, starts the parts of a member and stops them.

pub(super) mod assemble;
mod background;
mod handlers;
mod link;
mod parts;
pub mod preflight;
mod recovery;
mod retiming;
mod shutdown;
mod signals;

use crate::exit::Exit;

/// How the daemon's main loop ended.
pub(crate) enum Ended {
    With(Exit),
    /// The member list changed, so the daemon has to restart.
    ToRestart,
}
