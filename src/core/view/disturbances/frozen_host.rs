//! R4: the time for which the primary's host was frozen. When it wakes up, PostgreSQL can commit for an instant before the guard runs.

use crate::{MemberView, Nanos};
use pgfo_events::loss::Interval;
use pgfo_events::{Event, Observation, Record};
use pgfo_replay::WallNanos;
use serde::{Deserialize, Serialize};

/// On a host that was frozen, PostgreSQL commits no further than this from the instant at which the daemon wakes up.
const WAKING_MAX: Nanos = Nanos::from_millis(2_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FrozenHost {
    /// The last time for which a running daemon recorded nothing or PostgreSQL was suspended, from a valid lease until after its end.
    stalled: Interval,
    /// The longest interval without a commit. It shows that PostgreSQL stood still too.
    gap: Option<Interval>,
}

impl MemberView {
    /// Folds a record while the view still has the time of the previous one.
    pub(in crate::view) fn fold_frozen_host(&mut self, record: &Record) {
        if let Some(until) = self.data.elected_until.filter(|until| *until < record.wall)
            && !matches!(record.event, Event::Observed(Observation::ProcessStarted(_)))
            && self.leases()
            && (self.lease_is_valid() || self.is_resumption(&record.event))
        {
            let from = WallNanos(until.0.saturating_sub_unsigned(self.settings.elected_margin().0));
            let stalled = Interval { from, to: record.wall };
            self.disturbances.frozen_host = Some(FrozenHost { stalled, gap: None });
        }
        if let Event::Observed(Observation::CommitGapMeasured(gap)) = record.event
            && let Some(frozen) = &mut self.disturbances.frozen_host
        {
            frozen.gap = Some(gap);
        }
    }

    /// Returns whether those of the commits that came after the lease were all written when the host woke up, or `None` unless the
    /// last one came between the end of the lease and that time.
    pub(in crate::view) fn was_written_on_waking(&self, commits: Interval) -> Option<bool> {
        let stalled = self.disturbances.frozen_host?.stalled;
        let leased_until =
            WallNanos(stalled.from.0.saturating_add_unsigned(self.settings.elected_margin().0));
        let waking = WallNanos(stalled.to.0.saturating_sub_unsigned(WAKING_MAX.0));
        if commits.to <= leased_until || commits.to.0 > stalled.to.0.saturating_add_unsigned(WAKING_MAX.0) {
            return None;
        }
        let unleased = Interval { from: leased_until, to: waking };
        Some(
            commits.from >= waking
                || commits.to >= waking && self.frozen_during(unleased) == unleased.length(),
        )
    }

    /// Returns for how much of this time both the daemon and PostgreSQL stood still.
    pub(in crate::view) fn frozen_during(&self, time: Interval) -> Nanos {
        let frozen = self.disturbances.frozen_host.and_then(|it| Some(it.gap?.overlap(it.stalled)));
        frozen.map_or(Nanos(0), |frozen| frozen.overlap(time).length())
    }
}
