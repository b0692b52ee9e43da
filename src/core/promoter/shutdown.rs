//! The clean shutdown of a primary's daemon: a quorum pauses, the guard disarms, and the process exits (L6, M3). For an
//! operator's pause, the guard disarms and the process stays (M5). PostgreSQL never runs unguarded without a pause that
//! this member holds too.

use super::{Promoter, decided, guard_said, heard};
use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Deadline, Decision, Event, GuardReport, MemberId, Message, Observation, OperatorRequest, PauseId,
};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

/// How long a quorum may take to agree to a pause, in heartbeats.
const PAUSE_HEARTBEATS: u64 = 3;
/// The minimum for that time with quorum commit.
const PAUSE_WITH_SYNC_MIN: Nanos = Nanos::from_millis(3_000);

/// The guard disarms, or is reported lost, in less than this time. After it, the guard's response counts as lost.
const GUARD_ANSWER_MAX: Nanos = Nanos::from_millis(5_000);

/// A clean shutdown of the primary's daemon that waits for a quorum (L6).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Pausing {
    pub(super) pause: PauseId,
    pub(super) agreed: Vec<MemberId>,
    pub(super) ends_at: BootNanos,
    pub(super) confirmed: bool,
    /// The record of the pause's confirmation, until that record is known to be flushed. The guard is ordered to disarm
    /// after the flush.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) confirmed_in: Option<Seq>,
    /// Whether the guard was lost before that flush.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) lost: bool,
    /// An operator requested the pause, and the daemon keeps running.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) stays: bool,
    /// The lease was extended after the confirmation, so the guard may have been armed again after it was disarmed (L12).
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) rearmed: bool,
}

impl Pausing {
    /// L6: the guard's response to a confirmed pause may be lost too.
    pub(super) fn is_answer_due(&self) -> bool {
        !self.confirmed || self.was_notified()
    }

    /// Returns whether the guard is known to have been notified of a confirmed pause.
    fn was_notified(&self) -> bool {
        self.confirmed_in.is_none()
    }
}

/// The progress of this daemon's clean shutdown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Departure {
    pub(super) pausing: Option<Pausing>,
    /// A pause was confirmed for the shutdown of this daemon, and the guard was ordered to disarm. The guard is not armed
    /// again unless the daemon keeps running (L6).
    pub(super) leaving: bool,
}

impl Departure {
    /// L12: whether the order to disarm may still be waiting for the log. The guard fences at its deadline until it
    /// receives that order, so the lease is extended meanwhile.
    pub(super) fn is_flushing(&self) -> bool {
        self.pausing.as_ref().is_some_and(|p| !p.was_notified()) && !planted(Plant::StandDownAwaitsDisk)
    }

    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        if let Observation::HeartbeatDue { flushed } = observation {
            self.guard_was_notified(view, *flushed);
        }
        if let (Observation::OperatorRequested(OperatorRequest::Stop), Some(p)) =
            (observation, &mut self.pausing)
        {
            p.stays = false;
        }
        if let (Some(said), Some(p)) = (guard_said(observation), &mut self.pausing) {
            match said {
                GuardReport::Lost => p.lost |= p.confirmed_in.is_some(),
                GuardReport::Present { .. } => p.lost = false,
                _ => {}
            }
        }
        if let Some((from, Message::PauseAgreed(pause))) = heard(observation) {
            self.agreed_by(from, *pause);
        }
    }

    fn agreed_by(&mut self, member: MemberId, pause: PauseId) {
        if let Some(p) = self.pausing.as_mut().filter(|p| p.pause == pause && !p.agreed.contains(&member)) {
            p.agreed.push(member);
        }
    }

    fn guard_was_notified(&mut self, view: &MemberView, flushed: Seq) {
        let ends_at = view.after(GUARD_ANSWER_MAX);
        // The effects of a flushed record are performed a moment after the flush.
        let soon = view.after(view.settings.heartbeat_interval);
        if let Some(p) = self.pausing.as_mut().filter(|p| p.confirmed_in.is_some_and(|seq| seq <= flushed)) {
            p.confirmed_in = None;
            p.ends_at = if p.lost { soon.min(ends_at) } else { ends_at };
        }
    }

    pub(super) fn apply(&mut self, view: &MemberView, seq: Seq, decision: &Decision) {
        let me = view.me();
        match decision {
            Decision::PauseRequested(pause) => {
                let planned = view.pauses.planned_pause.as_ref().is_some_and(|p| p.pause == *pause);
                // Q6: a synchronous state has to be flushed too, and that takes no less time with short heartbeats.
                let least = if view.sync_state().is_some() { PAUSE_WITH_SYNC_MIN } else { Nanos(0) };
                self.pausing = Some(Pausing {
                    stays: planned,
                    pause: *pause,
                    agreed: Vec::new(),
                    ends_at: view
                        .after(Nanos(PAUSE_HEARTBEATS * view.settings.heartbeat_interval.0).max(least)),
                    confirmed: false,
                    confirmed_in: None,
                    lost: false,
                    rearmed: false,
                });
            }
            Decision::PauseAgreed(pause) => self.agreed_by(me, *pause),
            Decision::PauseConfirmed { .. } => {
                if let Some(p) = &mut self.pausing {
                    p.confirmed = true;
                    // The guard is notified after this record is flushed. No response from it is due before then.
                    p.confirmed_in = Some(seq);
                    self.leaving = true;
                }
            }
            Decision::LeaseExtended { .. } | Decision::StandDownRepeated(_) => {
                if let Some(p) = &mut self.pausing {
                    p.rearmed = self.leaving && matches!(decision, Decision::LeaseExtended { .. });
                }
            }
            Decision::StopAllowed => self.pausing = None,
            Decision::StopRefused { .. }
            | Decision::PauseNotAgreed { .. }
            | Decision::PauseBegun(_)
            | Decision::PauseOver(_) => {
                self.pausing = None;
                self.leaving = false;
            }
            Decision::PauseEnded(pause) if pause.primary == me => self.leaving = false,
            _ => {}
        }
    }
}

/// L12: begins an operator's pause whose confirmation is already flushed. The guard's deadline is no longer extended, so the
/// order to disarm must not wait for the disk.
pub(super) fn begin_again(pause: PauseId, out: &mut Vec<Event>) {
    out.push(decided(Decision::PauseBegun(pause)));
    if !planted(Plant::StandDownAwaitsDisk) {
        out.push(decided(Decision::StandDownRepeated(pause)));
    }
}

impl Promoter {
    pub(super) fn decide_leaving(&self, observation: &Observation, out: &mut Vec<Event>) {
        match observation {
            Observation::OperatorRequested(OperatorRequest::Stop) => self.stop(out),
            Observation::DeadlinePassed(Deadline::PauseEnds)
                if self
                    .departure
                    .pausing
                    .as_ref()
                    .is_some_and(|p| p.is_answer_due() && self.now() >= p.ends_at) =>
            {
                self.refuse_stop(out);
            }
            Observation::MessageReceived { message: Message::PauseAgreed(_), .. } => self.confirm_pause(out),
            Observation::HeartbeatDue { .. } => {
                let due = self.rearmed_pause().filter(|p| p.was_notified());
                out.extend(due.map(|p| decided(Decision::StandDownRepeated(p.pause))));
            }
            _ => {}
        }
        let confirmed = self.departure.pausing.as_ref().is_some_and(|p| p.confirmed);
        let notified = confirmed && self.departure.pausing.as_ref().is_some_and(|p| p.was_notified());
        let holds = self.departure.pausing.as_ref().is_some_and(|p| self.view.pauses.paused == Some(p.pause));
        match guard_said(observation) {
            // The guard cannot be ordered to disarm, so it would stop PostgreSQL. Do not refuse before the order was due
            // to be sent: an order that still waits for the disk would then be performed after the refusal.
            Some(GuardReport::Lost) if notified => self.refuse_stop(out),
            // L12: an extension may have followed that order, so only the answer to the repeated order counts.
            Some(GuardReport::StoodDown) if self.rearmed_pause().is_some() => {}
            Some(GuardReport::StoodDown) if confirmed && (holds || self.view.leadership.tenure.is_none()) => {
                out.push(self.ready());
            }
            // The guard missed the order, or has replaced another guard. It would fence during the operator's pause.
            Some(GuardReport::Present { armed: Some(_) }) if self.departure.pausing.is_none() => {
                if let Some(pause) = self.view.pauses.paused.filter(|_| self.view.hands_off()) {
                    begin_again(pause, out);
                }
            }
            Some(GuardReport::StoodDown) if confirmed => self.refuse_stop(out),
            // The daemon keeps running after all, or the order came from an earlier request. The guard must not stay disarmed.
            Some(GuardReport::StoodDown) => self.rearm_guard(out),
            _ => {}
        }
    }

    pub(super) fn answer_leaving(&self, decision: &Decision, out: &mut Vec<Event>) {
        match decision {
            Decision::PauseAgreed(_) => self.confirm_pause(out),
            // The tenure that was to be paused is over, so no pause is needed.
            Decision::LeaseReleased { .. } if self.departure.pausing.as_ref().is_some_and(|p| !p.stays) => {
                out.push(decided(Decision::StopAllowed));
            }
            Decision::LeaseReleased { .. } => self.refuse_stop(out),
            // The daemon keeps running. The guard may be disarmed although its response was lost. So it is armed again,
            // with a deadline that includes the grants received in the meantime.
            Decision::StopRefused { .. } | Decision::PauseNotAgreed { .. } => {
                let notified = out.len();
                self.extend(out);
                if out.len() == notified {
                    self.rearm_guard(out);
                }
            }
            _ => {}
        }
    }

    pub(super) fn stop(&self, out: &mut Vec<Event>) {
        if self.view.hands_off() && self.departure.pausing.is_none() {
            // M5: the guard is already disarmed, so it does not matter which members are reachable now.
            return out.push(decided(Decision::StopAllowed));
        }
        if self.departure.pausing.is_some() || self.departure.leaving {
            // A pause request is in progress. Replacing it would leave the guard disarmed with no request that accounts for
            // it.
            return;
        }
        let view = &self.view;
        let runs = view.leases() && view.local.runs != Some(false) && !self.orders.fencing;
        let Some(term) = view.leadership.tenure.filter(|_| runs) else {
            return out.extend(self.stop_as_voter().map(decided));
        };
        // G2: a pause in the middle of a switchover would leave no member able to take over.
        if view.health.log_stalled || !view.registered() || self.starting.returns() {
            // This member could not agree to the pause itself, and its request would arrive when it no longer waits for
            // responses.
            let needed = view.quorum().needed_u8();
            return out.push(decided(Decision::StopRefused { agreed: Vec::new(), needed }));
        }
        // If a pause already protects this primary, request the same pause again. A new pause would replace it before any
        // member had agreed to the new one.
        let held = view.pauses.paused.filter(|p| view.pause_protects() && p.term == term);
        let another = || PauseId { term, number: view.next_pause_number(self.number), primary: view.me() };
        out.push(decided(Decision::PauseRequested(held.unwrap_or_else(another))));
    }

    /// Returns the pause that this member holds and whose guard may have been armed after its first order to disarm.
    fn rearmed_pause(&self) -> Option<&Pausing> {
        self.departure.pausing.as_ref().filter(|p| p.rearmed && self.view.pauses.paused == Some(p.pause))
    }

    /// Returns the next decision once the guard can no longer fence.
    fn ready(&self) -> Event {
        let stays = self.departure.pausing.as_ref().filter(|p| p.stays);
        decided(stays.map_or(Decision::StopAllowed, |p| Decision::PauseBegun(p.pause)))
    }

    /// M3: a pause needs the agreement of a quorum and of this member itself. Otherwise this member would fence during the
    /// pause when its daemon returns.
    pub(super) fn confirm_pause(&self, out: &mut Vec<Event>) {
        let Some(p) = self.departure.pausing.as_ref().filter(|p| !p.confirmed && self.sync_allows_pause())
        else {
            return;
        };
        // M5: a fence that is in progress ends the tenure, and with it the pause.
        if p.stays && self.orders.fencing {
            return;
        }
        let agreed: Vec<MemberId> = p.agreed.iter().copied().filter(|m| self.view.votes(*m)).collect();
        if self.view.is_quorum(|m| agreed.contains(&m)) && self.view.pauses.paused == Some(p.pause) {
            out.push(decided(Decision::PauseConfirmed { pause: p.pause, agreed }));
        }
    }

    /// The daemon keeps running. The pause is ended, whether or not this member holds it, so that the members that agreed stop
    /// waiting. A pause for which the guard was ordered to disarm ends only once the guard is armed again.
    fn refuse_stop(&self, out: &mut Vec<Event>) {
        let Some(p) = self.departure.pausing.as_ref() else { return };
        let (agreed, needed) = (p.agreed.clone(), self.view.quorum().needed_u8());
        out.push(decided(match p.stays {
            true => Decision::PauseNotAgreed { pause: p.pause, agreed, needed },
            false => Decision::StopRefused { agreed, needed },
        }));
        if self.view.pauses.pause_confirmed != Some(p.pause) {
            out.push(decided(Decision::PauseEnded(p.pause)));
        }
    }
}
