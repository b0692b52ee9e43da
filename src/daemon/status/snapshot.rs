//! The view that the sequencer last published, evaluated against the clock. Time passes even if the sequencer hangs, so a
//! lease can end and the view can become stale without any record.

use crate::health::instances::{is_primary, is_unidentified};
use pgfo_api::status::HealthFault;
use pgfo_core::{BootNanos, MemberView, Nanos};
use pgfo_events::MemberId;
use pgfo_system::runbook::Heading;

/// Every heartbeat adds a record. A view without a record for more than this many intervals is stale.
const STALE_AFTER_INTERVALS: u64 = 3;
/// If the primary's heartbeats are missing for more than this many intervals, the end of its lease is unknown.
const LEASE_KNOWN_FOR_INTERVALS: u64 = 2;

/// This member's knowledge at the moment of reading.
pub(super) struct Snapshot {
    /// The view, with `now` set to the moment of reading.
    pub(super) view: MemberView,
    /// The time since the last record.
    age: Nanos,
    /// When the primary's lease ends, if that is known and the primary is fenced then.
    lease_end: Option<BootNanos>,
}

impl Snapshot {
    pub(super) fn new(mut view: MemberView, now: BootNanos) -> Self {
        // The lease is read before the clock advances, because the heartbeat that reports it may be too old by now.
        let (age, lease_end) = (Nanos(now.nanos_since(view.now)), lease_end(&view));
        view.now = now;
        Self { view, age, lease_end }
    }

    pub(super) fn is_stale(&self) -> bool {
        self.age.0 > STALE_AFTER_INTERVALS * self.view.settings.heartbeat_interval.0
    }

    /// Returns the primary, unless it is down, its lease has ended, or the snapshot is too old to know.
    pub(super) fn primary(&self) -> Option<MemberId> {
        let is_current = !self.is_stale() && self.lease_end.is_none_or(|end| self.view.now < end);
        self.view.primary().filter(|primary| is_current && is_primary(&self.view, *primary))
    }

    /// Returns the fault of a stale snapshot.
    pub(super) fn fault(&self) -> Option<HealthFault> {
        self.is_stale().then(|| {
            let what = format!(
                "the daemon of {} has processed no event for {} and does not know the current primary; run `pgfo status` on \
                 another member, and restart this daemon if it does not recover",
                self.view.settings.name(self.view.me()),
                self.age
            );
            HealthFault::new(Heading::DaemonTrouble, what)
        })
    }
}

/// Returns when the lease of the announced primary ends. Returns `None` if that is unknown, or if the primary keeps running
/// without a lease: without fencing (L10), in shadow mode, during a pause (M3), or while no fence could find it (I2).
fn lease_end(view: &MemberView) -> Option<BootNanos> {
    let primary = view.primary()?;
    if !view.leases() || view.settings.is_shadow() || is_unidentified(view, primary) {
        return None;
    }
    if primary != view.me() {
        // A primary that is cut off only from this member renews its lease with the grants of the other voters.
        let silence = view.now.nanos_since(view.peer(primary)?.heard_at);
        let is_known = silence <= LEASE_KNOWN_FOR_INTERVALS * view.settings.heartbeat_interval.0;
        return reported_lease_end(view, primary).filter(|_| is_known && view.pause_known().is_none());
    }
    let held = view.leadership.lease.filter(|_| view.lease_is_valid());
    let is_fenced = !view.pause_protects() && view.sees_its_postgres();
    is_fenced.then(|| held.map_or(view.now, |lease| lease.until))
}

/// Returns when the lease of another member ends, according to its last heartbeat.
pub(super) fn reported_lease_end(view: &MemberView, member: MemberId) -> Option<BootNanos> {
    Some(view.peer(member)?.heard_at.plus_nanos(view.heartbeat(member)?.lease_left?.0))
}
