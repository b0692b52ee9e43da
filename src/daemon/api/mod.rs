//! The daemon's API: the handle that adapters call, and its responses. `--json` prints the responses, so their keys are stable.

pub mod adoption;
pub(super) mod handle;
pub mod membership;
pub(super) mod rejoin;
pub mod status;
pub mod switchover;
