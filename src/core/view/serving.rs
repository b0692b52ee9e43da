//! Whether the local PostgreSQL instance serves as the primary, and whether another member could (I4). An instance that is
//! alive but does not serve has failed. It must never be stopped if no other member can take over.

use super::MemberView;
use crate::{BootNanos, Nanos, Plant, planted};
use pgfo_events::{Heartbeat, MemberId, ProbeReport, Service, SignOfLife, Unelectable};
use serde::{Deserialize, Serialize};

/// A PostgreSQL instance that is alive but does not serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Unserved {
    pub since: BootNanos,
    /// The last observed state.
    pub service: Service,
    /// How long that state may last.
    pub allowed: Nanos,
    /// When the instance finished starting up during this period, and how long the startup was allowed to take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<(BootNanos, Nanos)>,
}

impl Unserved {
    /// Returns when the instance counts as failed.
    pub fn ends(&self) -> BootNanos {
        match self.started {
            // Recovery time does not count against the time allowed for a later failure. The total is still bounded, because
            // an instance that crashes repeatedly would otherwise never be replaced.
            Some((at, whole)) if !self.service.starts_up() => {
                at.plus_nanos(self.allowed.0).min(self.since.plus_nanos(whole.0.max(self.allowed.0)))
            }
            _ => self.since.plus_nanos(self.allowed.0),
        }
    }
}

impl MemberView {
    fn see_service(&mut self, service: Service, allowed: Nanos) {
        let since = self.instance.unserved.map_or(self.now, |u| u.since);
        let has_started = |u: &Unserved| u.service.starts_up() && !service.starts_up();
        let started = self.instance.unserved.and_then(|u| match has_started(&u) {
            true => Some((self.now, u.allowed)),
            false => u.started,
        });
        self.instance.unserved =
            (service != Service::Given).then_some(Unserved { since, service, allowed, started });
    }

    /// A daemon that has just started also watches a standby, whose start says nothing about the primary.
    pub(super) fn see_own_service(&mut self, service: Service, allowed: Nanos) {
        let follows =
            self.leadership.tenure.is_none() && self.primary().is_some_and(|primary| primary != self.me());
        if !follows || self.revision < 9 {
            self.see_service(service, allowed);
        }
    }

    /// Records the sign of life that another member's primary gave instead of an answer. This is only for display, because only
    /// that primary's own daemon can determine more.
    pub(super) fn see_primary(&mut self, report: ProbeReport) {
        match report {
            ProbeReport::Alive(
                sign @ (SignOfLife::StartingUp | SignOfLife::ShuttingDown | SignOfLife::ServerError(_)),
            ) => self.see_service(Service::Refused(sign), self.settings.sign_of_life_max),
            ProbeReport::Answered(_) | ProbeReport::Alive(_) => self.instance.unserved = None,
            ProbeReport::Failed(_) => {}
        }
    }

    /// Returns the unserved state that decisions depend on, which is that of this member's own primary.
    pub(super) fn own_unserved(&self) -> Option<Unserved> {
        self.instance.unserved.filter(|_| self.leadership.tenure.is_some())
    }

    /// Returns whether the last record is the first to show that this member's PostgreSQL, the primary, does not serve.
    pub(crate) fn has_just_stopped_serving(&self) -> bool {
        self.own_unserved().is_some_and(|u| u.since == self.now)
    }

    /// Like [`Self::electable`], but a primary also reports whether its PostgreSQL instance serves, which only its own daemon
    /// can determine.
    pub(super) fn electable_or_not_serving(&self) -> Result<(), Unelectable> {
        match self.electable() {
            Err(Unelectable::Primary) if self.own_unserved().is_some() => Err(Unelectable::PrimaryNotServing),
            other => other,
        }
    }

    /// Returns whether the local instance is the announced primary, is alive, has not served for longer than allowed, and can
    /// be replaced.
    pub fn fails_to_serve(&self) -> bool {
        self.own_unserved().is_some_and(|u| self.now >= u.ends())
            && self.leadership.tenure.is_some_and(|term| term == self.announced_term())
            && self.can_be_replaced()
            && !planted(Plant::AliveIsServing)
    }

    /// Returns whether the other members would elect a new primary if the local instance stopped. That needs a standby that
    /// runs for election automatically, and a quorum that can vote. PostgreSQL is left alone in manual mode, during a pause,
    /// and if either is missing.
    pub fn can_be_replaced(&self) -> bool {
        let is_valid = |m| self.heard_in_term(m).is_some_and(|h| h.electable.is_ok());
        // The other members' last heartbeats may be from before the pause.
        self.pauses.paused.is_none()
            && self.settings.others().any(is_valid)
            && self.is_quorum(|m| self.is_able(m))
    }

    /// Returns how many voters could vote now, as far as this member knows.
    pub fn able_voters(&self) -> usize {
        self.settings.ids().filter(|m| self.votes(*m) && self.is_able(*m)).count()
    }

    /// Returns whether `member` could vote now, as far as this member knows.
    pub fn is_able(&self, member: MemberId) -> bool {
        if member == self.me() {
            self.ability().is_ok()
        } else {
            self.heard_in_term(member).is_some_and(|h| h.able.is_ok())
        }
    }

    /// Returns a member's heartbeat, if that member knows the newest primary.
    fn heard_in_term(&self, member: MemberId) -> Option<&Heartbeat> {
        self.heartbeat(member).filter(|h| h.announced.map(|a| a.term) == Some(self.announced_term()))
    }
}
