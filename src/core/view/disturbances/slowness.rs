//! D5: a primary that accepts a connection and answers it too late is slow, and not down, for as long as it commits.

use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::{
    Decision, Event, Lsn, MemberId, Message, Observation, ProbeFailure, ProbeKind, ProbeReport, Service,
};
use serde::{Deserialize, Serialize};

/// A primary hangs if it has neither answered nor committed for this many units of Q11.
const HUNG_UNITS: u64 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Slowness {
    /// The first and the last time at which this member found the primary slow.
    slow: Option<(BootNanos, BootNanos)>,
    /// Since when the primary has answered none of this member's probes in time.
    unanswered_since: Option<BootNanos>,
    /// The furthest position that the primary is known to have written in this term.
    streamed: Option<Lsn>,
    /// When that position last advanced, or the local primary completed a test commit.
    progress_at: Option<BootNanos>,
    /// When a new session last completed a test commit.
    proven_at: Option<BootNanos>,
    storage_hangs: bool,
    storage_recovered_at: Option<BootNanos>,
}

impl Slowness {
    pub(super) const fn forget_pace(&mut self) {
        (self.slow, self.unanswered_since, self.streamed, self.progress_at) = (None, None, None, None);
    }
}

impl MemberView {
    pub(super) fn fold_slowness(&mut self, event: &Event) {
        let (now, own) = (self.now, &mut self.disturbances.slowness);
        match event {
            Event::Observed(Observation::StorageChecked { hangs }) => {
                own.storage_recovered_at = own.storage_hangs.then_some(now);
                own.storage_hangs = *hangs;
            }
            Event::Observed(Observation::ServiceSeen { service: Service::Given, .. }) => {
                (own.progress_at, own.proven_at) = (Some(now), Some(now))
            }
            Event::Observed(Observation::ProbeCompleted { target, kind, report, took, .. }) => {
                if self.primary() == Some(*target) {
                    self.see_pace(*target, *kind, *report, *took);
                }
                // The primary's own position keeps a standby that only catches up from counting as progress.
                if let ProbeReport::Answered(answer) = report {
                    self.see_streamed(answer.received.filter(|_| answer.streaming || !answer.in_recovery));
                }
            }
            Event::Observed(Observation::MessageReceived { message: Message::Heartbeat(heard), .. })
                if heard.announced.as_ref() == self.winners.history.last() =>
            {
                let received = heard.postgres.filter(|it| it.streaming).and_then(|it| it.received);
                self.see_streamed(received.or(heard.extensions.sync.stored.map(|(_, end)| end)));
            }
            Event::Decided(Decision::PrimaryAnnounced(_) | Decision::AnnouncementAdopted(_)) => {
                own.forget_pace()
            }
            _ => {}
        }
    }

    fn see_pace(&mut self, primary: MemberId, kind: ProbeKind, report: ProbeReport, took: Nanos) {
        let is_unanswered = report == ProbeReport::Failed(ProbeFailure::Unanswered);
        let has_failed = matches!(report, ProbeReport::Failed(_)) && !is_unanswered;
        // A local login is cheaper than the other members' logins, so it may be slow without timing out.
        let is_late = primary == self.me()
            && kind != ProbeKind::Heartbeat
            && took.0 > self.settings.heartbeat_interval.0 / 10;
        let (now, was_slow, own) = (self.now, self.finds_primary_slow(), &mut self.disturbances.slowness);
        own.unanswered_since = is_unanswered.then(|| own.unanswered_since.unwrap_or(now));
        if has_failed {
            own.slow = None;
        } else if is_unanswered || is_late {
            own.slow = Some((own.slow.filter(|_| was_slow).map_or(now, |(first, _)| first), now));
        }
    }

    fn see_streamed(&mut self, position: Option<Lsn>) {
        let own = &mut self.disturbances.slowness;
        if position > own.streamed && core::mem::replace(&mut own.streamed, position).is_some() {
            own.progress_at = Some(self.now);
        }
    }

    /// Returns whether this member's own probes have lately found the primary slow.
    pub fn finds_primary_slow(&self) -> bool {
        self.is_within(self.disturbances.slowness.slow.map(|(_, last)| last), self.stall_unit())
    }

    pub(crate) fn has_just_found_primary_slow(&self) -> bool {
        self.disturbances.slowness.slow.is_some_and(|(first, _)| first == self.now)
    }

    /// Returns for how long the primary has answered none of this member's probes in time.
    pub fn primary_unanswered_for(&self) -> Option<Nanos> {
        self.disturbances.slowness.unanswered_since.map(|since| Nanos(self.now.nanos_since(since)))
    }

    /// Returns whether a primary that has left a probe unanswered is alive.
    pub(crate) fn is_only_slow(&self, primary: MemberId) -> bool {
        if planted(Plant::SlowIsDead) {
            return false;
        }
        if primary == self.me() {
            return !self.primary_hangs() || !self.can_be_replaced_by(|member| self.could_be_adopted(member));
        }
        // Otherwise the fault is on the way to the primary, for example a link that drops large packets.
        self.heartbeat(primary).is_some_and(|heard| {
            let is_alive = !heard.verdict.is_down() && heard.postgres.is_some_and(|it| it.alive);
            is_alive
                && (heard.extensions.primary_is_slow
                    || self.responds(primary) && self.primary_commits(self.stall_unit()))
        })
    }

    /// Returns whether the local primary, whose probes go unanswered, has stopped committing or completes no login at all.
    pub fn primary_hangs(&self) -> bool {
        let own = &self.disturbances.slowness;
        let commits = self
            .is_within(own.unanswered_since.max(own.progress_at), Nanos(HUNG_UNITS * self.stall_unit().0));
        let admits = self.is_within(own.unanswered_since.max(own.proven_at), self.settings.sign_of_life_max);
        self.primary() == Some(self.me()) && own.unanswered_since.is_some() && !(commits && admits)
    }

    pub(in crate::view) fn primary_commits(&self, within: Nanos) -> bool {
        self.is_within(self.disturbances.slowness.progress_at, within)
    }

    pub const fn storage_hangs(&self) -> bool {
        self.disturbances.slowness.storage_hangs
    }

    /// Returns whether a member's storage hangs or has just recovered. Storage that the members share does not recover for all
    /// of them at the same instant.
    pub fn has_stalled_storage(&self, member: MemberId) -> bool {
        if member != self.me() {
            return self.heartbeat(member).is_some_and(|heard| heard.extensions.storage_stalls);
        }
        let recovered_at = self.disturbances.slowness.storage_recovered_at;
        (self.storage_hangs() || self.is_within(recovered_at, self.stall_unit()))
            && !planted(Plant::StalledStandbySucceeds)
    }
}
