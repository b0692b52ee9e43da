//! A record is one event with its stamps, as stored in a log.

use crate::stamp::{BootNanos, Seq, WallNanos};
use serde::{Deserialize, Serialize};

/// Whether a record was observed from outside or decided by a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RecordKind {
    /// A fact from outside; it starts a batch.
    Observation,
    /// A role's conclusion, in response to the record that `cause` names.
    Decision,
}

/// One event of a member's log, with its sequence number and its timestamps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record<E> {
    /// The position in the log's total order.
    pub seq: Seq,
    /// The boot-time clock when the observation of this batch was stamped. The batch's decisions carry the same value.
    pub boot: BootNanos,
    /// Wall clock at the same moment.
    pub wall: WallNanos,
    /// The number of the actor that observed or decided. The application maps the number to a name.
    pub actor: u8,
    /// The record that caused this one, or `None` for an observation.
    pub cause: Option<Seq>,
    /// The event.
    pub event: E,
}

impl<E> Record<E> {
    /// Returns whether this record is an observation or a decision.
    pub const fn kind(&self) -> RecordKind {
        if self.cause.is_some() { RecordKind::Decision } else { RecordKind::Observation }
    }
}
