//! A pause requested by an operator (M5). The primary asks the voters for it, and ends it when it expires or the operator
//! resumes.

use super::shutdown::begin_again;
use super::{Promoter, decided};
use crate::{Plant, planted};
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{
    Decision, Event, MemberId, Message, Observation, PauseId, PauseRequest, PlannedPause, RequestAnswer,
    RequestRefusal, Verdict,
};
use pgfo_replay::WallNanos;

/// The operator may have started PostgreSQL just before resuming. Such a start is detected within this many heartbeats.
const STARTS_HEARTBEATS: u64 = 2;
/// A pause ends this many heartbeats after it expires, whatever the state of PostgreSQL, so that a hanging instance can be
/// replaced.
const SETTLES_HEARTBEATS: u64 = 5;

impl Promoter {
    pub(super) fn decide_planned_pause(
        &self,
        observation: &Observation,
        now: WallNanos,
        out: &mut Vec<Event>,
    ) {
        let view = &self.view;
        if view.primary() != Some(view.me()) {
            return;
        }
        match observation {
            // A primary that receives the claim that it is gone is evidently still running.
            Observation::MessageReceived { message: Message::PauseDeclaredOver(pause), .. } => {
                self.resume(*pause, now, out)
            }
            Observation::HeartbeatDue { .. } => self.keep_planned_pause(now, out),
            // M8: the data cannot be sealed, so the tenure is never released. The guard keeps PostgreSQL down, as outside a pause.
            Observation::FenceCompleted(outcome) if outcome.nothing_left && !outcome.sealed => {
                let is_over = view.pause_protects()
                    && view.pauses.planned_pause.is_none()
                    && self.departure.pausing.is_none();
                let is_down = view.local.runs == Some(false) && view.sees_its_postgres() && view.leases();
                out.extend(
                    view.pauses
                        .paused
                        .filter(|_| is_over && is_down)
                        .map(|p| decided(Decision::PauseEnded(p))),
                );
            }
            Observation::PeerConnected { member, .. } if view.hands_off() => {
                out.extend(view.pauses.planned_pause.as_ref().map(|planned| {
                    decided(Decision::PauseNoticeSent { to: *member, planned: Arc::clone(planned) })
                }));
            }
            _ => {}
        }
    }

    pub(super) fn answer_planned_pause(&self, decision: &Decision, now: WallNanos, out: &mut Vec<Event>) {
        match decision {
            Decision::PrimaryAnnounced(_) => self.keep_planned_pause(now, out),
            // Without leases there is no guard to wait for, at the start of the pause or at its end.
            Decision::PauseConfirmed { pause, .. } if !self.view.leases() => {
                out.push(decided(Decision::PauseBegun(*pause)));
            }
            Decision::PauseOver(pause) if !self.view.leases() => {
                out.push(decided(Decision::PauseEnded(*pause)));
            }
            // Renewals continued during the pause, so a lease is available immediately. If nothing runs that the lease could
            // guard, the next probe of PostgreSQL ends the tenure.
            Decision::PauseOver(_) if !self.is_vain() => self.extend(out),
            _ => {}
        }
    }

    /// `resumed` is the last pause that the origin of the request knew to have ended.
    pub(super) fn plan_pause(
        &self,
        request: &PauseRequest,
        resumed: Option<PauseId>,
        now: WallNanos,
        out: &mut Vec<Event>,
    ) -> Result<PauseId, RequestRefusal> {
        self.may_pause()?;
        // A delayed request may arrive after the end of the pause that it was for.
        if resumed < self.view.pauses.resumed {
            return Err(RequestRefusal::Outdated);
        }
        let lasts = i64::try_from(request.lasts.0).unwrap_or(i64::MAX);
        Ok(self.begin_pause(now, WallNanos(now.0.saturating_add(lasts)), &request.by, &request.why, out))
    }

    pub(super) fn may_pause(&self) -> RequestAnswer {
        let view = &self.view;
        if view.primary() != Some(view.me()) || view.leadership.tenure != Some(view.announced_term()) {
            return Err(RequestRefusal::NotPrimary);
        }
        if view.local.runs == Some(false) && !view.pause_protects() || view.suspended().is_some() {
            return Err(RequestRefusal::PostgresDown);
        }
        if self.is_switching_over() || self.orders.fencing || self.departure.pausing.is_some() {
            return Err(RequestRefusal::Busy);
        }
        Ok(())
    }

    pub(super) fn begin_pause(
        &self,
        since: WallNanos,
        until: WallNanos,
        by: &str,
        why: &str,
        out: &mut Vec<Event>,
    ) -> PauseId {
        let view = &self.view;
        // A pause that still protects the primary is extended. A new pause would replace it before any member had agreed to
        // the new one.
        let held = view.pauses.paused.filter(|_| view.pause_protects());
        let number = view.next_pause_number(self.number);
        let pause = held.unwrap_or(PauseId { term: view.announced_term(), number, primary: view.me() });
        let (by, why) = (by.to_owned(), why.to_owned());
        out.push(decided(Decision::PausePlanned(Arc::new(PlannedPause { pause, since, until, by, why }))));
        if held.is_none() {
            out.push(decided(Decision::PauseRequested(pause)));
        } else if !view.hands_off() {
            // The guard may already have been armed for the lease that was to follow the pause.
            begin_again(pause, out);
        }
        pause
    }

    pub(super) fn resume_on_request(
        &self,
        pause: PauseId,
        now: WallNanos,
        out: &mut Vec<Event>,
    ) -> RequestAnswer {
        if self.view.hands_off() && self.has_changed_data() {
            return Err(RequestRefusal::DataChanged);
        }
        self.resume(pause, now, out);
        Ok(())
    }

    fn has_changed_data(&self) -> bool {
        self.view.adoption.changed.is_some() && self.view.answer().is_some()
    }

    /// The operator resumes, so the pause expires now.
    pub(super) fn resume(&self, pause: PauseId, now: WallNanos, out: &mut Vec<Event>) {
        let view = &self.view;
        let planned = view.pauses.planned_pause.as_ref().filter(|p| view.hands_off() && p.pause == pause);
        match planned {
            // O3: the end of the pause would fence the changed data.
            Some(_) if self.has_changed_data() => {}
            Some(_) if self.is_settled() => out.push(decided(Decision::PauseOver(pause))),
            Some(planned) if view.planned_pause_over_for(now).is_none() => {
                out.push(decided(Decision::PausePlanned(Arc::new(PlannedPause {
                    since: now,
                    until: now,
                    ..(**planned).clone()
                }))));
                self.keep_purpose(pause, out);
            }
            // The log that held the pause is lost, and no process of the primary that it protected is left.
            None if pause.primary == view.me()
                && view.pauses.resumed < Some(pause)
                && view.leadership.tenure.is_none()
                && view.primary_status.verdict == Verdict::ConfirmedDown =>
            {
                out.push(decided(Decision::PauseEnded(pause)));
            }
            _ => {}
        }
    }

    fn keep_planned_pause(&self, now: WallNanos, out: &mut Vec<Event>) {
        let view = &self.view;
        let begins = self.departure.pausing.is_some();
        let Some(planned) =
            view.pauses.planned_pause.as_ref().filter(|p| !begins && p.pause.primary == view.me())
        else {
            return;
        };
        // M7: PostgreSQL may still be running unguarded. The release after the fence ends the pause.
        if view.is_copy()
            && view.leadership.tenure.is_some()
            && view.pauses.pause_confirmed == Some(planned.pause)
        {
            return;
        }
        if view.hands_off() {
            if self.review_absence(now, out) {
                return;
            }
            let starts = self.starting.restarts() || !self.is_vain();
            let heartbeats = if starts { SETTLES_HEARTBEATS } else { STARTS_HEARTBEATS };
            let patience = heartbeats * self.settings().heartbeat_interval.0;
            match view.planned_pause_over_for(now) {
                Some(_) if self.starting.restarts() && planted(Plant::RestartProlongsPause) => {}
                _ if self.has_restart_failed() => out.push(decided(Decision::PauseOver(planned.pause))),
                Some(over) if self.is_settled() || over.0 >= patience => {
                    out.push(decided(Decision::PauseOver(planned.pause)));
                }
                Some(_) => {}
                None => self.notify_of_pause(planned, out),
            }
        } else if planned.pause.term < view.announced_term() && view.planned_pause_over_for(now).is_none() {
            // E9: the primary was re-elected in the meantime, which ends the pause agreed in the previous term.
            if self.may_pause().is_ok() && view.awaits_voters() {
                self.await_voters(now, out);
            } else if self.may_pause().is_ok() {
                let pause = self.begin_pause(now, planned.until, &planned.by, &planned.why, out);
                self.keep_purpose(pause, out);
            }
        } else {
            // The process that requested the pause exited before a quorum agreed.
            out.push(decided(Decision::PauseEnded(planned.pause)));
        }
    }

    /// Gives the pause that was just planned the purpose of the plan that it replaces.
    fn keep_purpose(&self, pause: PauseId, out: &mut Vec<Event>) {
        out.extend(self.view.pauses.is_for_restart.then(|| decided(Decision::RestartAwaited(pause))));
    }

    /// M8: a pause that was begun for a restart has no purpose once PostgreSQL has failed to start. The command that would end it
    /// may have been interrupted.
    fn has_restart_failed(&self) -> bool {
        let view = &self.view;
        view.pauses.is_for_restart && view.local.runs == Some(false) && view.instance.start_trouble.is_some()
    }

    /// M1: a member whose log was registered during the pause does not know of the pause, and could elect another primary.
    fn notify_of_pause(&self, planned: &Arc<PlannedPause>, out: &mut Vec<Event>) {
        let view = &self.view;
        let missed = |m: &MemberId| {
            let registered =
                view.peer(*m).and_then(|p| p.process).is_some_and(|p| view.peer_registered(*m, &p));
            registered
                && view.votes(*m)
                && view.heartbeat(*m).is_some_and(|h| h.paused != Some(planned.pause))
        };
        out.extend(
            view.settings
                .others()
                .filter(missed)
                .map(|to| decided(Decision::PauseNoticeSent { to, planned: Arc::clone(planned) })),
        );
    }

    /// Returns whether this primary has a quorum's consent, so that it may register logs (M1). The consent is its lease, or its
    /// voters' promises during an operator's pause. A primary that a pause protects is never fenced. So a quorum must hold that
    /// pause; otherwise members whose logs do not know of it could elect another primary.
    pub(super) fn leads_on(&self) -> bool {
        let view = &self.view;
        let holds = |m| m == view.me() || view.heartbeat(m).is_some_and(|h| h.paused == view.pauses.paused);
        let led = view.lease_is_valid() || view.hands_off() && self.granted_until() > self.now();
        led && (!view.pause_protects() || view.is_quorum(holds))
    }

    /// Returns whether all members have seen the current state of PostgreSQL. Otherwise a primary that was just restarted would
    /// be replaced.
    fn is_settled(&self) -> bool {
        let view = &self.view;
        view.is_writable() && view.holders_of_down().is_empty()
    }
}
