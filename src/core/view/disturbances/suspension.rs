//! L14: the suspension of the local primary, and the contact with the voters on which its resumption depends.

use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::{Decision, Event, GuardReport, MemberId, Message, Observation, Refusal, Term};
use serde::{Deserialize, Serialize};

/// The minimum time for which links may still be coming back one after the other.
const RECONNECTION_MIN: Nanos = Nanos::from_millis(1_500);

/// A suspension of the local primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Suspended {
    pub term: Term,
    pub since: BootNanos,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Suspension {
    current: Option<Suspended>,
    /// When this member last heard a blocking set.
    contact_at: Option<BootNanos>,
    /// When it heard one again after an interruption.
    reconnected_at: Option<BootNanos>,
    /// Whether a voter has refused a renewal since the last one, because a quorum considers the primary down.
    is_held_down: bool,
}

impl MemberView {
    pub(super) fn fold_suspension(&mut self, event: &Event) {
        let own = &mut self.disturbances.suspension;
        match event {
            Event::Observed(Observation::GuardReported(GuardReport::Suspended { term, since })) => {
                own.current = self.leadership.tenure.map(|_| Suspended { term: *term, since: *since });
            }
            Event::Observed(Observation::GuardReported(GuardReport::Resumed { since, .. }))
                if own.current.is_some_and(|current| current.since == *since) =>
            {
                own.current = None;
                // D4: no standby could confirm anything meanwhile.
                self.health.awake_since = self.now;
            }
            Event::Observed(Observation::MessageReceived { message, .. }) => match message {
                Message::Heartbeat(_) => self.see_contact(),
                Message::LeaseRefused(_, Refusal::QuorumHoldsDown { .. }) => own.is_held_down = true,
                _ => {}
            },
            Event::Decided(Decision::LeaseExtended { .. }) => own.is_held_down = false,
            Event::Decided(Decision::FenceOrdered { .. } | Decision::LeaseReleased { .. }) => {
                own.current = None
            }
            _ => {}
        }
        // A suspended instance answers nothing, which is no fault of its own.
        if self.suspended().is_some() {
            (self.instance.unserved, self.local.session_failure) = (None, None);
            self.disturbances.slowness.forget_pace();
        }
    }

    fn see_contact(&mut self) {
        if self.hears_blocking_set() {
            let last = self.disturbances.suspension.contact_at.replace(self.now);
            if last.is_some()
                && !self.is_within(last, self.heartbeat_overdue_after())
                && !self.has_just_waited()
            {
                self.disturbances.suspension.reconnected_at = Some(self.now);
            }
        }
    }

    /// A standby waits for its primary after a reconnection. If the heartbeats of a voter were always late, as with a longer interval on that
    /// member, each would begin a new wait, and no election would take place. A primary that was heard since is awaited again.
    fn has_just_waited(&self) -> bool {
        if planted(Plant::LateHeartbeatsDelayForever) {
            return false;
        }
        let reconnected_at = self.disturbances.suspension.reconnected_at;
        let heard_at = self.primary().and_then(|primary| Some(self.peer(primary)?.heard_at));
        self.leadership.tenure.is_none()
            && heard_at < reconnected_at
            && self.is_within(reconnected_at, Nanos(2 * self.reconnection_time().0))
    }

    fn hears_blocking_set(&self) -> bool {
        self.is_blocking(|member| member == self.me() || self.responds(member))
    }

    fn reconnection_time(&self) -> Nanos {
        self.heartbeat_overdue_after().max(RECONNECTION_MIN)
    }

    pub const fn suspended(&self) -> Option<Suspended> {
        self.disturbances.suspension.current
    }

    /// R4: returns whether the event ends the suspension. Its record is flushed, unlike the heartbeats of the new lease.
    pub(in crate::view) fn is_resumption(&self, event: &Event) -> bool {
        let Event::Observed(Observation::GuardReported(GuardReport::Resumed { since, .. })) = event else {
            return false;
        };
        self.suspended().is_some_and(|current| current.since == *since)
    }

    /// Returns whether a member is known to have a suspended primary.
    pub fn is_suspended(&self, member: MemberId) -> bool {
        match member == self.me() {
            true => self.suspended().is_some(),
            false => self.heartbeat(member).is_some_and(|heard| heard.extensions.is_suspended),
        }
    }

    /// Returns whether the local primary is suspended, and grants could reach it. Otherwise its requests would only delay an
    /// election.
    pub(crate) fn can_resume(&self) -> bool {
        self.suspended().is_some() && self.hears_blocking_set()
    }

    pub(crate) fn has_just_reconnected(&self) -> bool {
        self.disturbances.suspension.reconnected_at == Some(self.now)
    }

    /// Returns whether the voters that the suspended primary hears have had the time to grant its lease. Those that could not
    /// reach PostgreSQL although the network worked have ended the lease on purpose.
    pub(crate) fn is_denied_resumption(&self) -> bool {
        let own = &self.disturbances.suspension;
        let asked_since = own.current.map(|current| current.since).filter(|_| !own.is_held_down);
        self.can_resume()
            && !self.is_within(asked_since.max(own.reconnected_at), Nanos(2 * self.reconnection_time().0))
    }

    /// Returns the primary, if this member was cut off itself until a moment ago and that primary is still unreachable or suspended.
    pub(crate) fn primary_in_same_outage(&self) -> Option<MemberId> {
        let may_resume = self.settings.extensions.suspend_max.0 > 0
            && self.voting.released < self.announced_term()
            && self.is_within(self.disturbances.suspension.reconnected_at, self.reconnection_time());
        self.primary().filter(|primary| {
            may_resume && *primary != self.me() && (!self.responds(*primary) || self.is_suspended(*primary))
        })
    }
}
