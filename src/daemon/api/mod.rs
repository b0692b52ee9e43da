//! The responses of the daemon. `--json` prints them, so their keys are stable.

pub mod adoption;
pub mod membership;
pub(super) mod rejoin;
pub mod status;
pub mod switchover;
