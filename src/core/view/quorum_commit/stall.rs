//! Q11: if all synchronous standbys stall at once although they are healthy, the primary is the likely cause. It then keeps the
//! second copy for a while, because no standby could take over from a primary that dies after it has given that copy up.

use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Heartbeat, Lsn, MemberId, SyncObstacle, SyncRule, SyncState, Verdict};

/// The unit of the waits in this module is one lease, and at least this long.
const UNIT_MIN: Nanos = Nanos::from_millis(3_000);
/// Under the strict policy, the primary is fenced after a stall of this many units.
const FENCE_UNITS: u64 = 3;
/// A primary that the other voters cannot query waits this many units for them to take over.
const TAKEOVER_UNITS: u64 = 6;
/// The longest wait, the fence and the election together take at most this many units.
const REPLACEMENT_UNITS: u64 = 10;

/// A stall of all synchronous standbys.
struct Stall {
    /// The number of stalled members that are healthy. Two members rarely stall at once for reasons of their own.
    healthy: u64,
    lasted_units: u64,
}

impl MemberView {
    fn stall(&self, state: &SyncState) -> Option<Stall> {
        if planted(Plant::StallEndsWaiting) {
            return None;
        }
        let listed = self.listed_rule()?;
        let stuck_since = |member: &MemberId| {
            let progress = self.quorum_commit.standbys.progress.get(member)?;
            let is_connected = progress.flushed > Some(Lsn(0));
            progress.stuck_since.filter(|_| is_connected && self.is_healthy_standby(*member))
        };
        let stalls: Vec<BootNanos> = listed.standbys().iter().filter_map(stuck_since).collect();
        let is_disconnected = |member: &MemberId| {
            self.quorum_commit.standbys.progress.get(member).is_some_and(|it| it.flushed.is_none())
        };
        if !self.confirming_standbys(state).iter().all(is_disconnected) {
            return None;
        }
        let since = stalls.iter().max()?;
        let lasted_units = self.now.nanos_since(*since) / self.stall_unit().0;
        Some(Stall { healthy: stalls.len() as u64, lasted_units })
    }

    pub(in crate::view) fn stall_unit(&self) -> Nanos {
        self.settings.lease_duration.max(UNIT_MIN)
    }

    /// Returns how long commits can wait on a primary before a standby that is ready has replaced it.
    pub(in crate::view) fn replacement_max(&self) -> Nanos {
        Nanos(REPLACEMENT_UNITS * self.stall_unit().0)
    }

    /// Returns whether a member's daemon has just responded, and knows no reason why the member should not confirm commits.
    fn is_healthy_standby(&self, member: MemberId) -> bool {
        self.heartbeat(member).filter(|_| self.responds(member) && !self.is_leaving_sync(member)).is_some_and(
            |heartbeat| {
                matches!(heartbeat.extensions.sync.obstacle, None | Some(SyncObstacle::MayHaveGoneBack))
                    && heartbeat.postgres.is_none_or(|postgres| postgres.alive)
                    && !heartbeat.extensions.replays_late
            },
        )
    }

    /// Returns the present setting while the primary keeps it for a stall: one unit for one member, and two units for more.
    pub fn rule_kept_for_stall(&self, state: &SyncState) -> Option<&SyncRule> {
        let stall = self.stall(state).filter(|_| self.sync_count_min(state) == 0)?;
        self.listed_rule().filter(|_| stall.lasted_units < stall.healthy.min(2))
    }

    /// Returns whether this primary has lost all its standbys, and the other voters are about to replace it because they cannot query
    /// it. As the only copy, it would be the only member that can win, although clients probably cannot reach it either.
    pub(super) fn awaits_takeover(&self, state: &SyncState) -> bool {
        if planted(Plant::UnreachablePrimaryGoesAlone) {
            return false;
        }
        let cannot_query = |member| {
            self.responds(member)
                && self.heartbeat(member).is_some_and(|heard| {
                    // D5: a primary that is slow for its own daemon too is not replaced.
                    matches!(heard.verdict, Verdict::Suspect | Verdict::Unreachable)
                        || heard.extensions.primary_is_slow && !self.finds_primary_slow()
                })
        };
        let stuck = self.quorum_commit.standbys.progress.values().filter_map(|it| it.stuck_since);
        state.rule.count() > 0
            && self.is_quorum(cannot_query)
            && !self.is_pausing()
            && self.can_be_replaced()
            && stuck
                .max()
                .is_none_or(|since| self.now.nanos_since(since) < TAKEOVER_UNITS * self.stall_unit().0)
    }

    /// Returns whether the primary's heartbeat shows that it is about to give up the second copy.
    pub(crate) fn is_losing_standbys(&self, primary: &Heartbeat) -> bool {
        let sync = &primary.extensions.sync;
        sync.waiting > 0
            && sync.confirming.is_empty()
            && self.sync_state().is_some_and(|state| !state.policy.strict && state.rule.count() > 0)
    }

    /// Returns whether only an election can release the waiting commits, and another member could win it.
    pub(crate) fn stalls_replication(&self) -> bool {
        let Some(state) = self.sync_state().filter(|state| state.primary == self.me()) else { return false };
        self.sync_count_min(state) > 0
            && self.quorum_commit.setting.report.as_ref().is_some_and(|report| report.waiting > 0)
            && self.stall(state).is_some_and(|stall| stall.healthy >= 2 && stall.lasted_units >= FENCE_UNITS)
            && self.leadership.tenure == Some(self.announced_term())
            && !self.is_pausing()
            && self.can_be_replaced()
    }
}
