//! The state changes of a connection pooler. No decision depends on them.

use crate::prelude::*;
use crate::readiness::bounded;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// An action on one pooler, or an observation of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PoolerReport {
    /// The pooler's address.
    pub pooler: String,
    #[serde(rename = "deed")]
    pub action: PoolerAction,
    pub took: Nanos,
}

/// What happened to the pooler.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PoolerAction {
    /// The pooler paused its clients for a switchover.
    Paused {
        /// Whether every transaction finished in time.
        all: bool,
    },
    /// The pooler was skipped, so its clients are not paused for the switchover.
    NotPaused { why: String },
    /// The pooler was redirected to this member.
    Led {
        /// Whether its clients had been paused.
        resumed: bool,
    },
    /// The pooler does not point to this member, or its target could not be determined.
    Lost { why: String },
    /// The pooler points to this member again, without any action by pgfo.
    Found,
}

impl PoolerReport {
    /// Returns a report whose text is limited in length and contains no line breaks.
    pub fn new(pooler: &str, action: PoolerAction, took: Nanos) -> Self {
        let action = match action {
            PoolerAction::NotPaused { why } => PoolerAction::NotPaused { why: bounded(&why) },
            PoolerAction::Lost { why } => PoolerAction::Lost { why: bounded(&why) },
            other => other,
        };
        Self { pooler: pooler.to_owned(), action, took }
    }
}
