//! The daemon's API: the handle that adapters call, and its responses. `--json` prints the responses, so their keys are stable.

pub mod adoption;
pub mod assessment;
pub(crate) mod awaited;
pub mod call;
pub mod check;
pub mod comparison;
pub mod credentials;
pub mod details;
pub(super) mod handle;
pub mod incidents;
pub mod member_state;
pub mod membership;
pub mod monitoring;
pub mod rejoin;
pub mod reload;
pub mod requests;
pub mod restart;
pub mod routing;
pub mod set_settings;
pub mod status;
pub mod switchover;
pub mod sync;
pub mod timelines;
pub mod trial;
pub mod vip;
