//! Answers the requests on the control socket.

mod adoption;
pub(super) mod answers;
mod export;
mod forced_adoption;
mod may_start;
pub(super) mod membership;
pub(super) mod pause;
mod restart;
pub(super) mod switchover;
mod switchover_checks;
