//! What became of a connection pooler, which no decision depends on.

use crate::events::foresight::bounded;
use crate::prelude::*;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// What was done to one pooler, or found.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PoolerReport {
    /// Its address.
    pub pooler: String,
    pub deed: PoolerDeed,
    pub took: Nanos,
}

/// What became of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PoolerDeed {
    /// Its clients wait for a switchover.
    Paused {
        /// Whether every transaction had ended in time.
        all: bool,
    },
    /// It was passed over: its clients don't wait for a switchover.
    NotPaused { why: String },
    /// It was led to this member.
    Led {
        /// Whether its clients had waited.
        resumed: bool,
    },
    /// It does not lead to this member, or nobody can tell.
    Lost { why: String },
    /// It leads to this member again, by itself.
    Found,
}

impl PoolerReport {
    /// Returns a report within bounds; it holds no line breaks.
    pub fn new(pooler: &str, deed: PoolerDeed, took: Nanos) -> Self {
        let deed = match deed {
            PoolerDeed::NotPaused { why } => PoolerDeed::NotPaused { why: bounded(&why) },
            PoolerDeed::Lost { why } => PoolerDeed::Lost { why: bounded(&why) },
            other => other,
        };
        Self { pooler: pooler.to_owned(), deed, took }
    }
}
