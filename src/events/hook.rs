//! The record of one run of a hook. No decision depends on it.

use crate::prelude::*;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// One run of a command in `[hooks]`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HookRun {
    /// The command's key in `[hooks]`.
    pub hook: String,
    /// The name of the event that the command received.
    pub event: String,
    pub end: HookEnd,
    pub took: Nanos,
    /// The end of the command's standard output and standard error.
    pub output: String,
}

/// How a hook's command ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HookEnd {
    /// The command exited with this code.
    Exited(i32),
    /// This signal terminated the command.
    Signalled(i32),
    /// The command was killed at its deadline. Its effect is unknown.
    TimedOut,
    /// The command was not started, for this reason.
    NotStarted(String),
}
