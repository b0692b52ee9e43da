//! The values that the preferences compare (E5).

use crate::{Plant, planted};
use pgfo_events::{DataVerdict, Lsn, Preference, Term, Timeline};

/// Replay backlogs that differ by no more than one WAL segment count as equal.
const BACKLOG_GAP_MAX: u64 = 16 * 1024 * 1024;

/// What makes a member a better or a worse primary, apart from its WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Merit {
    /// The last term in which the member won and then failed to serve clients, or 0.
    pub failed_in: Term,
    /// Whether the member won that term in the current series of elections, so that `failed_in` counts more than `data` (E22).
    pub failed_as_successor: bool,
    pub data: DataVerdict,
    pub is_in_maintenance: bool,
    /// Whether clients or the other members have trouble reaching the member (G6).
    pub is_hard_to_reach: bool,
    pub preference: Preference,
    /// The number of failover slots of which the member has no usable copy.
    pub missing_slots: u32,
    pub replay: Option<ReplayState>,
}

/// How far a standby has replayed the WAL that it has received (E5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayState {
    pub timeline: Option<Timeline>,
    pub replayed: Lsn,
    pub backlog_bytes: u64,
    /// Whether the standby has not replayed WAL that it received several seconds ago.
    pub is_late: bool,
}

impl Merit {
    /// E5: returns whether this member would finish its replay noticeably sooner than the other one.
    pub(super) fn replays_sooner(&self, other: &Self) -> bool {
        let Some((own, theirs)) = self.replay.zip(other.replay) else { return false };
        // Heartbeats differ in age, so the backlogs are compared, and the positions only have to agree with the result.
        let is_slower = theirs.backlog_bytes > own.backlog_bytes.saturating_add(BACKLOG_GAP_MAX)
            || theirs.is_late && !own.is_late;
        own.timeline == theirs.timeline
            && own.replayed > theirs.replayed
            && is_slower
            && !planted(Plant::BacklogIgnored)
    }
}
