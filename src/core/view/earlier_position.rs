//! The primary's position a moment ago. Heartbeats of different members have different ages, so only a standby that lacks this
//! earlier position is really behind. `pgfo status` uses it; no decision depends on it.

use super::MemberView;
use crate::BootNanos;
use pgfo_events::{Lsn, Term};
use serde::{Deserialize, Serialize};

/// The number of heartbeat intervals between samples. A standby's position is up to two intervals old when it arrives.
const SAMPLE_INTERVALS: u64 = 3;

/// The last two samples of the primary's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimarySamples {
    term: Term,
    taken_at: BootNanos,
    last: Lsn,
    before: Option<Lsn>,
}

impl MemberView {
    pub(super) fn sample_primary(&mut self) {
        let Some((term, last)) = self.primary_status.primary_lsn else {
            return;
        };
        let samples = self.primary_status.primary_samples.filter(|s| s.term == term);
        let interval = SAMPLE_INTERVALS * self.settings.heartbeat_interval.0;
        if samples.is_none_or(|s| self.now.nanos_since(s.taken_at) >= interval) {
            let before = samples.map(|s| s.last);
            self.primary_status.primary_samples =
                Some(PrimarySamples { term, taken_at: self.now, last, before });
        }
    }

    /// Returns a position that the announced primary had reached at least three heartbeat intervals ago.
    pub fn earlier_primary_lsn(&self) -> Option<Lsn> {
        self.primary_status.primary_samples.filter(|s| s.term == self.announced_term())?.before
    }
}
