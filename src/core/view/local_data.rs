//! The part of the view that holds the timeline history and the WAL of the local data directory.

use super::claim::Claim;
use super::replay::Backlog;
use crate::{BootNanos, DataState};
use pgfo_events::{DataVerdict, Lsn, Term};
use pgfo_replay::WallNanos;

/// The timeline history and the WAL of the local data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalData {
    /// Where the data came from, and whether it can be trusted.
    pub state: DataState,
    /// The winner to which this member last attached the local PostgreSQL instance. The instance's newer timelines come from
    /// that winner (E3).
    pub attached: Option<Term>,
    /// When a WAL receiver was last known to have run until a freeze stopped it. Only in that case does the receiver's source
    /// identify the timeline history of the frozen data (E3).
    pub streamed_until_frozen: Option<BootNanos>,
    /// Whether the last record reported a completed freeze.
    pub just_frozen: bool,
    /// The end of the WAL of a killed or crashed PostgreSQL instance, read when it was last found stopped.
    pub left_at: Option<Lsn>,
    /// The latest commit timestamp that an elected primary can have written into the local WAL (R4).
    pub elected_until: Option<WallNanos>,
    /// The local WAL position that was last seen while an elected primary certainly wrote that WAL (R4).
    pub elected_lsn: Option<Lsn>,
    /// The replay of the local standby, while it has received WAL that it has not replayed (E5).
    pub backlog: Option<Backlog>,
    pub claim: Claim,
    /// The number of the primary's failover slots of which the local instance has no usable copy (E5).
    pub missing_slots: u32,
    /// The result of the comparison with the primary's data. Only an observation changes it (E22).
    pub verdict: DataVerdict,
}
