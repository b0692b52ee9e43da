//! What a rejoin asks the daemon, and the timing of its reports.

use super::call::{Access, Call};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A rejoin that sends no report for this long has exited or is unreachable.
pub const SILENCE_MAX: Duration = Duration::from_nanos(pgfo_events::rejoin::SILENCE_MAX.0);

/// Asks a daemon whether its own member may rejoin. The command runs that rejoin itself.
#[derive(Debug, Serialize, Deserialize)]
pub struct MayRejoin {
    pub rebuild: bool,
}

impl Call for MayRejoin {
    const NAME: &'static str = "may-rejoin";
    const ACCESS: Access = Access::Open;
    /// The refusal of a rewind, if the old data must be kept (R8). Only the command knows whether it needs one.
    type Reply = Option<String>;
}
