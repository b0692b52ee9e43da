//! The request for a reload, and its result.

use crate::control::ControlError;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// The result of a reload that was applied. It contains no secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reloaded {
    /// The changed keys, each with its old and new value.
    pub changes: Vec<String>,
    pub warnings: Vec<String>,
}

/// A request for a reload: the channel for its result.
pub(crate) type ReloadRequest = oneshot::Sender<Result<Reloaded, ControlError>>;

/// The name of the readiness check that reports a refused reload.
pub(crate) const REFUSED_RELOAD: &str = "reload";
