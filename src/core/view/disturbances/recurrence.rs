//! E19: a fault that has struck the primary on two hosts follows the role, so another failover would not remove it.

use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Decision, Event, FenceReason, MemberId, Observation, PrimaryFault, Service, StartOutcome, Verdict,
};
use serde::{Deserialize, Serialize};

/// A fault is forgotten once it has not struck for this long.
pub const RECURRENCE_WINDOW: Nanos = Nanos::from_millis(600_000);
/// A crashed primary that needs longer than this to come back is replaced all the same.
const RETURN_MAX: Nanos = Nanos::from_millis(20_000);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Recurrence {
    /// The last fault that ended a tenure of this member, and when.
    last: Option<(PrimaryFault, BootNanos)>,
    /// When the postmaster of this primary exited, until it is elected again.
    exited_at: Option<BootNanos>,
    /// Whether the other members are to wait for this primary after a crash. It is decided beforehand, so that they know it
    /// when the election begins.
    keeps_role: bool,
}

impl MemberView {
    pub(super) fn fold_recurrence(&mut self, event: &Event) {
        let mut own = self.disturbances.recurrence;
        match event {
            Event::Observed(Observation::HeartbeatDue { .. }) => {
                own.last = own.last.filter(|(fault, at)| {
                    self.is_within(Some(*at), RECURRENCE_WINDOW) || self.still_strikes(*fault)
                });
                if own.exited_at.is_some() {
                    own.keeps_role &= self.is_within(own.exited_at, RETURN_MAX);
                } else {
                    let may_return = self.is_writable()
                        && self.settings.automatic
                        && self.needs_naming().is_none()
                        && !self.data_differs(self.me());
                    own.keeps_role = may_return && self.follows_primary(PrimaryFault::Crash);
                }
            }
            Event::Decided(Decision::FenceOrdered { term, why })
                if self.leadership.tenure == Some(*term)
                    && *term == self.announced_term()
                    && own.exited_at.is_none() =>
            {
                let stalls = self.primary_unanswered_for().is_some()
                    || self.own_unserved().is_some_and(|it| it.service == Service::NoCommit);
                match why {
                    FenceReason::PostmasterGone | FenceReason::GuardDecided => own.exited_at = Some(self.now),
                    FenceReason::NotServing | FenceReason::HungAndQuorumAgrees if stalls => {
                        own.last = Some((PrimaryFault::Stall, self.now));
                    }
                    _ => {}
                }
                own.keeps_role &= own.exited_at.is_some();
            }
            Event::Observed(Observation::ShutdownChecked { clean_shutdown: false }) => {
                own.last = own.exited_at.map(|at| (PrimaryFault::Crash, at)).or(own.last);
            }
            Event::Observed(Observation::ShutdownChecked { clean_shutdown: true })
            | Event::Decided(Decision::ElectionWon { .. }) => {
                (own.exited_at, own.keeps_role) = (None, false);
            }
            Event::Observed(Observation::StartCompleted { outcome }) => {
                own.keeps_role &= *outcome == StartOutcome::Runs
            }
            _ => return,
        }
        self.disturbances.recurrence = own;
    }

    /// A former primary remembers its fault for as long as the same fault keeps striking the present one.
    fn still_strikes(&self, fault: PrimaryFault) -> bool {
        self.primary()
            .is_some_and(|primary| primary != self.me() && self.primary_fault_of(primary) == Some(fault))
    }

    /// Returns the fault that has lately ended a member's tenure.
    pub fn primary_fault_of(&self, member: MemberId) -> Option<PrimaryFault> {
        match member == self.me() {
            true => self.disturbances.recurrence.last.map(|(fault, _)| fault),
            false => self.heartbeat(member)?.extensions.primary_fault,
        }
    }

    /// Returns the members whose tenure this fault has lately ended.
    pub fn struck_by(&self, fault: PrimaryFault) -> Vec<MemberId> {
        self.settings.ids().filter(|member| self.primary_fault_of(*member) == Some(fault)).collect()
    }

    pub fn follows_primary(&self, fault: PrimaryFault) -> bool {
        self.struck_by(fault).len() >= 2 && !planted(Plant::FaultMovesPrimary)
    }

    /// Returns whether this member is the announced primary, and is to be elected again after a crash.
    pub(crate) fn keeps_role(&self) -> bool {
        self.disturbances.recurrence.keeps_role && self.primary() == Some(self.me())
    }

    /// Returns the crashed primary for which this member waits. A lost host confirms nothing, so no member waits for it.
    pub(crate) fn returning_primary(&self) -> Option<MemberId> {
        let returns =
            |primary: &MemberId| self.heartbeat(*primary).is_some_and(|heard| heard.extensions.keeps_role);
        self.primary().filter(|_| self.primary_status.verdict == Verdict::ConfirmedDown).filter(returns)
    }
}
