//! Answers the requests on the control socket.

mod adoption;
pub(super) mod answers;
mod forced_adoption;
mod membership;
mod pause;
mod restart;
mod status;
mod switchover;
mod switchover_checks;
