//! Switchover (G1 to G6): the primary names its successor and has its PostgreSQL instance stopped cleanly. The rest is an
//! ordinary election, except that the successor runs first.

use super::{Promoter, decided};
use crate::view::{SWITCHOVER_MAX, Stop};
use crate::{Change, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    DataVerdict, Decision, Event, FenceReason, MemberId, NoSwitchover, Observation, OperatorRequest,
    ProbeReport, RequestAnswer, RequestEnvelope, RequestRefusal, Switchover, SwitchoverFailure, WentOn,
};

/// The shutdown takes longer if a standby lags, because the remaining WAL is sent to it first.
const STOP_MAX: Nanos = Nanos::from_millis(180_000);

impl Promoter {
    pub(super) fn decide_switchover(&self, observation: &Observation, out: &mut Vec<Event>) {
        match observation {
            Observation::SwitchoverFailed(failure) if self.is_under_way() => {
                let term = self.view.announced_term();
                match failure {
                    SwitchoverFailure::GoesOn { why } => {
                        let why = WentOn::Failed(why.clone());
                        out.push(decided(Decision::SwitchoverGivenUp { term, why }));
                    }
                    // G5: PostgreSQL may already have ended its sessions. Another member takes over, or this member does after
                    // the fence.
                    SwitchoverFailure::Hangs { .. } => self.fence(term, FenceReason::SwitchedOver, out),
                }
            }
            Observation::SwitchoverPrepared if self.is_under_way() => self.confirm_switchover(out),
            Observation::HeartbeatDue { .. } => self.switch_over_if_unreachable(out),
            Observation::PeerConnected { member, .. } => {
                if let Some(switchover) = self.view.switchover_in_progress() {
                    out.push(decided(Decision::SwitchoverNoticeSent { to: *member, switchover }));
                }
            }
            Observation::SwitchoverProgressed => {
                if let Some(switchover) = self.view.switchover_in_progress() {
                    let notice = |to| decided(Decision::SwitchoverNoticeSent { to, switchover });
                    out.extend(self.view.settings.others().map(notice));
                }
            }
            // An instance that was ordered to stop would not answer.
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(answer), .. }
                if *target == self.view.me() && !answer.in_recovery && self.is_left_behind() =>
            {
                let why = "pgfo ended before it had told PostgreSQL to stop".to_owned();
                let (term, why) = (self.view.announced_term(), WentOn::Failed(why));
                out.push(decided(Decision::SwitchoverGivenUp { term, why }));
            }
            _ => {}
        }
    }

    /// G6: clients cannot finish their transactions through an interface that is down, so the switchover does not wait for them.
    fn switch_over_if_unreachable(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        if let Some(down_for) = view.unreachable_for()
            && view.successor().is_none()
            && self.can_switch_over().is_ok()
            && let Ok(to) = view.reachable_successor()
            && !planted(Plant::UnreachablePrimaryStays)
        {
            let switchover = Switchover { term: view.announced_term(), to, length_max: SWITCHOVER_MAX };
            out.push(decided(Decision::SwitchoverNeeded { to, down_for }));
            out.push(decided(Decision::SwitchoverOrdered { switchover, drain: Nanos(0) }));
        }
    }

    /// G1, G8: checks again, because much may have changed since the request.
    fn confirm_switchover(&self, out: &mut Vec<Event>) {
        let (view, term) = (&self.view, self.view.announced_term());
        let Some(begun) = &view.leadership.begun_switchover else { return };
        let (to, is_accepted) = (begun.to, begun.accepted == DataVerdict::Differs);
        if let Some(why) = view.needless_switchover(to) {
            return out
                .push(decided(Decision::SwitchoverGivenUp { term, why: WentOn::Failed(why.to_owned()) }));
        }
        let allowed = self.can_switch_over().and_then(|()| view.can_take_over(to, true));
        out.push(decided(match allowed.and_then(|()| view.require_sound(to, is_accepted)) {
            Ok(()) => Decision::SwitchoverConfirmed(Switchover { term, to, length_max: STOP_MAX }),
            Err(why) => Decision::SwitchoverGivenUp { term, why: WentOn::Forbidden(why) },
        }));
    }

    /// G1: a request applies only to the primary of the term that its origin knew.
    pub(super) fn switch_over(
        &self,
        request: &RequestEnvelope,
        to: Option<MemberId>,
        drain: Nanos,
        out: &mut Vec<Event>,
    ) -> RequestAnswer {
        let term = self.view.announced_term();
        let allowed =
            if request.term == term { self.can_switch_over() } else { Err(NoSwitchover::NotPrimary) };
        let is_accepted = matches!(request.command, OperatorRequest::SwitchOverWithDifference { .. });
        let sound = |to| self.view.require_sound(to, is_accepted).map(|()| to);
        match allowed.and_then(|()| self.view.successor_for(to)).and_then(sound) {
            Ok(to) => {
                let length_max = Nanos(SWITCHOVER_MAX.0.saturating_add(drain.0));
                let switchover = Switchover { term, to, length_max };
                out.push(decided(Decision::SwitchoverOrdered { switchover, drain }));
                Ok(())
            }
            Err(why) => {
                let to = Some(request.origin).filter(|origin| *origin != self.view.me());
                out.push(decided(Decision::SwitchoverRefused { why, to }));
                Err(RequestRefusal::Switchover(why))
            }
        }
    }

    /// G1: only the lease holder may switch over, and only while no other operation that stops its PostgreSQL instance is in
    /// progress.
    fn can_switch_over(&self) -> Result<(), NoSwitchover> {
        let view = &self.view;
        let leads = view.leadership.tenure == Some(view.announced_term());
        if !leads || !view.is_writable() || view.is_unidentified() || view.leases() && !view.lease_is_valid()
        {
            return Err(NoSwitchover::NotPrimary);
        }
        if self.orders.fencing || self.departure.leaving || self.departure.pausing.is_some() {
            return Err(NoSwitchover::Ending);
        }
        if view.health.log_stalled {
            return Err(NoSwitchover::LogStalled);
        }
        if !view.is_quorum(|m| view.is_able(m)) {
            let able = u8::try_from(view.able_voters()).unwrap_or(u8::MAX);
            return Err(NoSwitchover::TooFewCanVote { able, needed: view.quorum().needed_u8() });
        }
        Ok(())
    }

    /// Returns whether a switchover of the local primary was ordered and has not been cancelled. Its reports count however late
    /// they arrive.
    fn is_under_way(&self) -> bool {
        let view = &self.view;
        let goes_on = view.leadership.begun_switchover.as_ref().is_some_and(|g| g.given_up.is_none());
        goes_on && view.primary() == Some(view.me()) && view.leadership.tenure.is_some()
    }

    /// Returns whether the previous process had ordered the shutdown.
    fn is_left_behind(&self) -> bool {
        let stop = self.view.leadership.begun_switchover.as_ref().map(|g| g.stop);
        stop == Some(Stop::OrderedBefore) && self.is_under_way()
    }

    /// Returns whether a switchover is in progress that ends this member's tenure.
    pub(super) fn is_switching_over(&self) -> bool {
        let view = &self.view;
        view.successor().is_some() && view.leadership.tenure == Some(view.announced_term())
    }

    /// Returns whether the operator named this member, for an adoption or as the target of a switchover.
    pub(super) fn is_named(&self) -> bool {
        self.candidate.tries.named || self.is_successor()
    }

    pub(super) fn is_successor(&self) -> bool {
        self.view.successor() == Some(self.view.me())
    }

    /// G4: returns how long this member lets the successor run first. After that, the best placed member takes over.
    pub(super) fn successor_head_start(&self) -> Nanos {
        // Q3: the successor cannot yield to an unannounced winner, and each of its attempts would restart the wait.
        if self.view.unannounced_promotion().is_some() && self.view.applies(Change::WinnerGivesNoHeadStart) {
            return Nanos(0);
        }
        match self.view.successor() {
            // The successor yielded, or asked this member to run for election.
            _ if self.candidate.tries.preferred => Nanos(0),
            Some(to) if to != self.view.me() && !planted(Plant::SuccessorPassedOver) => {
                self.settings().retry_interval
            }
            _ => Nanos(0),
        }
    }
}
