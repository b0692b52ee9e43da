//! A record is one event with its stamps, as stored in a log.

use crate::stamp::{BootNanos, Seq, WallNanos};
use serde::{Deserialize, Serialize};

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
