//! Whether the local PostgreSQL serves as the primary, and whether somebody else could (I4). One that lives and does not
//! serve has failed; it must never be stopped where nobody takes over.

use super::MemberView;
use crate::core::{BootNanos, Nanos, Plant, planted};
use crate::events::{Heartbeat, MemberId, ProbeReport, Service, SignOfLife, Unelectable};
use serde::{Deserialize, Serialize};

/// A PostgreSQL that lives without serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Unserved {
    pub since: BootNanos,
    /// How it was seen last.
    pub service: Service,
    /// How long that may go on.
    pub allowed: Nanos,
    /// When it had started up within that time, and how long it was allowed to take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<(BootNanos, Nanos)>,
}

impl Unserved {
    /// Returns when it counts as failed.
    pub fn ends(&self) -> BootNanos {
        match self.started {
            // What recovery took is no part of the time that it may fail for afterwards; together they are bounded, or one that
            // crashes again and again would go on for ever.
            Some((at, whole)) if !self.service.starts_up() => {
                at.plus_nanos(self.allowed.0).min(self.since.plus_nanos(whole.0.max(self.allowed.0)))
            }
            _ => self.since.plus_nanos(self.allowed.0),
        }
    }
}

impl MemberView {
    pub(super) fn see_service(&mut self, service: Service, allowed: Nanos) {
        let since = self.unserved.map_or(self.now, |u| u.since);
        let has_started = |u: &Unserved| u.service.starts_up() && !service.starts_up();
        let started = self.unserved.and_then(|u| match has_started(&u) {
            true => Some((self.now, u.allowed)),
            false => u.started,
        });
        self.unserved = (service != Service::Given).then_some(Unserved { since, service, allowed, started });
    }

    /// What another's primary says instead of an answer: for people, since only the daemon beside it can tell more.
    pub(super) fn see_primary(&mut self, report: ProbeReport) {
        match report {
            ProbeReport::Alive(
                sign @ (SignOfLife::StartingUp | SignOfLife::ShuttingDown | SignOfLife::ServerError(_)),
            ) => self.see_service(Service::Refused(sign), self.settings.sign_of_life_max),
            ProbeReport::Answered(_) | ProbeReport::Alive(_) => self.unserved = None,
            ProbeReport::Failed(_) => {}
        }
    }

    /// What decisions depend on.
    pub(super) fn own_unserved(&self) -> Option<Unserved> {
        self.unserved.filter(|_| self.tenure.is_some())
    }

    /// Returns whether the last record is the first to show that this member's PostgreSQL, the primary, does not serve.
    pub(in crate::core) fn has_just_stopped_serving(&self) -> bool {
        self.own_unserved().is_some_and(|u| u.since == self.now)
    }

    /// As [`Self::electable`]; a primary adds whether its PostgreSQL serves, which only its own daemon can tell.
    pub(super) fn electable_or_not_serving(&self) -> Result<(), Unelectable> {
        match self.electable() {
            Err(Unelectable::Primary) if self.own_unserved().is_some() => Err(Unelectable::PrimaryNotServing),
            other => other,
        }
    }

    /// Returns whether the announced primary is this member's PostgreSQL, which lives, has not served for longer than it may,
    /// and can be replaced.
    pub fn fails_to_serve(&self) -> bool {
        self.own_unserved().is_some_and(|u| self.now >= u.ends())
            && self.tenure.is_some_and(|term| term == self.announced_term())
            && self.can_be_replaced()
            && !planted(Plant::AliveIsServing)
    }

    /// Returns whether the other members would elect one of them if this one's PostgreSQL ended: a standby that stands by
    /// itself, and a quorum that can vote. In manual mode, within a pause and without either, PostgreSQL is left alone.
    pub fn can_be_replaced(&self) -> bool {
        let stands = |m| self.heard_in_term(m).is_some_and(|h| h.electable.is_ok());
        // What the others told last may be from before the pause.
        self.paused.is_none() && self.settings.others().any(stands) && self.is_quorum(|m| self.is_able(m))
    }

    /// Returns how many could vote now, as far as this member knows.
    pub fn able_voters(&self) -> usize {
        self.settings.ids().filter(|m| self.votes(*m) && self.is_able(*m)).count()
    }

    /// Returns whether a member could vote now, as far as this one knows.
    pub fn is_able(&self, member: MemberId) -> bool {
        if member == self.me() {
            self.ability().is_ok()
        } else {
            self.heard_in_term(member).is_some_and(|h| h.able.is_ok())
        }
    }

    /// Returns what a member says that knows the newest primary.
    fn heard_in_term(&self, member: MemberId) -> Option<&Heartbeat> {
        self.heartbeat(member).filter(|h| h.announced.map(|a| a.term) == Some(self.announced_term()))
    }
}
