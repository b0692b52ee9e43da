//! The types that all calls share. A call asks a member's daemon about its own host, or asks it to change its own host. It
//! decides nothing about failover, so it is not recorded.

use pgfo_system::control::ControlError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A request that a member's daemon serves. Requests and replies travel as JSON, so a later release may add optional fields.
pub trait Call: Serialize + DeserializeOwned + 'static {
    /// The name under which the request travels. It must never change.
    const NAME: &'static str;
    type Reply: Serialize + DeserializeOwned + 'static;
}

/// Why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum CallError {
    /// The request was not sent.
    #[error("its daemon is unreachable")]
    Unreachable,
    /// The member did nothing.
    #[error("its release of pgfo does not support this request")]
    Unsupported,
    /// The member may or may not have performed the request.
    #[error("its daemon did not respond in time")]
    TimedOut,
    #[error("{0}")]
    Refused(ControlError),
}

/// Returns the release of a member's daemon.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ping {}

impl Call for Ping {
    const NAME: &'static str = "ping";
    type Reply = String;
}
