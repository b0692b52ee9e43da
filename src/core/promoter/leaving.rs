//! The orderly end of a primary's daemon: a quorum pauses, the guard stands down, the process ends (L6,
//! M3), or only the guard stands down, for an operator's pause (M5). It never lets PostgreSQL go on unguarded without a pause
//! that this member holds, too.

use super::{Promoter, decided, guard_said, heard};
use crate::core::{BootNanos, MemberView, Nanos, Plant, planted};
use crate::events::{
    Deadline, Decision, Event, GuardReport, MemberId, Message, Observation, OperatorRequest, PauseId,
};
use crate::prelude::*;
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

/// How long a quorum may take to agree to a pause, in heartbeats.
const PAUSE_HEARTBEATS: u64 = 3;

/// The guard stands down or is lost, which is told, in less; after that, what it said was lost.
const GUARD_ANSWER_MAX: Nanos = Nanos::from_millis(5_000);

/// An orderly end of the primary's daemon that waits for a quorum (L6).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Pausing {
    pub(super) pause: PauseId,
    pub(super) agreed: Vec<MemberId>,
    pub(super) ends_at: BootNanos,
    pub(super) confirmed: bool,
    /// The record of its confirmation, until that is known to be flushed: then the guard is told to stand down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) confirmed_in: Option<Seq>,
    /// Whether the guard was lost until then.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) lost: bool,
    /// An operator asked for the pause, and the daemon stays.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) stays: bool,
    /// The lease was extended after the confirmation, so the guard may have been armed again after it stood down (L12).
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) rearmed: bool,
}

impl Pausing {
    /// L6: what the guard says to a confirmed pause may be lost, too.
    pub(super) fn is_answer_due(&self) -> bool {
        !self.confirmed || self.was_told()
    }

    /// Whether the guard is known to have been told of a confirmed pause.
    fn was_told(&self) -> bool {
        self.confirmed_in.is_none()
    }
}

/// How far the orderly end of this daemon has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Departure {
    pub(super) pausing: Option<Pausing>,
    /// A pause was confirmed for the end of this daemon, and the guard told to stand down: it is not armed
    /// again, unless the daemon stays (L6).
    pub(super) leaving: bool,
}

impl Departure {
    /// L12: whether the order to stand down may still be waiting for the log. The guard fences at its deadline until it
    /// receives that order, so the lease is extended meanwhile.
    pub(super) fn is_flushing(&self) -> bool {
        self.pausing.as_ref().is_some_and(|p| !p.was_told()) && !planted(Plant::StandDownAwaitsDisk)
    }

    pub(super) fn observe(&mut self, l: &MemberView, observation: &Observation) {
        if let Observation::HeartbeatDue { flushed } = observation {
            self.guard_was_told(l, *flushed);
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

    fn guard_was_told(&mut self, l: &MemberView, flushed: Seq) {
        let ends_at = l.after(GUARD_ANSWER_MAX);
        // What is flushed is done a moment later.
        let soon = l.after(l.settings.heartbeat_interval);
        if let Some(p) = self.pausing.as_mut().filter(|p| p.confirmed_in.is_some_and(|seq| seq <= flushed)) {
            p.confirmed_in = None;
            p.ends_at = if p.lost { soon.min(ends_at) } else { ends_at };
        }
    }

    pub(super) fn apply(&mut self, l: &MemberView, seq: Seq, decision: &Decision) {
        let me = l.me();
        match decision {
            Decision::PauseRequested(pause) => {
                let planned = l.planned_pause.as_ref().is_some_and(|p| p.pause == *pause);
                self.pausing = Some(Pausing {
                    stays: planned,
                    pause: *pause,
                    agreed: Vec::new(),
                    ends_at: l.after(Nanos(PAUSE_HEARTBEATS * l.settings.heartbeat_interval.0)),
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
                    // The guard is told behind the flush of this record; until then nothing is due from it.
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
/// order to stand down must not wait for the disk.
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
                let due = self.rearmed_pause().filter(|p| p.was_told());
                out.extend(due.map(|p| decided(Decision::StandDownRepeated(p.pause))));
            }
            _ => {}
        }
        let confirmed = self.departure.pausing.as_ref().is_some_and(|p| p.confirmed);
        let told = confirmed && self.departure.pausing.as_ref().is_some_and(|p| p.was_told());
        let holds = self.departure.pausing.as_ref().is_some_and(|p| self.view.paused == Some(p.pause));
        match guard_said(observation) {
            // Nobody can tell it to stand down: it would stop PostgreSQL. Not before it was to be told: what waits for
            // the disk would then be done after the refusal.
            Some(GuardReport::Lost) if told => self.refuse_stop(out),
            // L12: an extension may have followed that order, so only the answer to the repeated order counts.
            Some(GuardReport::StoodDown) if self.rearmed_pause().is_some() => {}
            Some(GuardReport::StoodDown) if confirmed && (holds || self.view.tenure.is_none()) => {
                out.push(self.ready());
            }
            // It missed the word, or took another's place: it would fence within the operator's pause.
            Some(GuardReport::Present { armed: Some(_) }) if self.departure.pausing.is_none() => {
                if let Some(pause) = self.view.paused.filter(|_| self.view.hands_off()) {
                    begin_again(pause, out);
                }
            }
            Some(GuardReport::StoodDown) if confirmed => self.refuse_stop(out),
            // The daemon stays after all, or was asked for that before: the guard must not stay down.
            Some(GuardReport::StoodDown) => self.arm_anew(out),
            _ => {}
        }
    }

    pub(super) fn answer_leaving(&self, decision: &Decision, out: &mut Vec<Event>) {
        match decision {
            Decision::PauseAgreed(_) => self.confirm_pause(out),
            // The tenure that was to be paused is over: nothing is left to ask for.
            Decision::LeaseReleased { .. } if self.departure.pausing.as_ref().is_some_and(|p| !p.stays) => {
                out.push(decided(Decision::StopAllowed));
            }
            Decision::LeaseReleased { .. } => self.refuse_stop(out),
            // The daemon stays. The guard may have been told to stand down, and have done so though its answer was
            // lost: it is told anew, what was granted meanwhile included.
            Decision::StopRefused { .. } | Decision::PauseNotAgreed { .. } => {
                let told = out.len();
                self.extend(out);
                if out.len() == told {
                    self.arm_anew(out);
                }
            }
            _ => {}
        }
    }

    fn stop(&self, out: &mut Vec<Event>) {
        if self.view.hands_off() && self.departure.pausing.is_none() {
            // M5: its guard has stood down already, whoever is heard now.
            return out.push(decided(Decision::StopAllowed));
        }
        if self.departure.pausing.is_some() || self.departure.leaving {
            // It is under way: one that replaced it would leave the guard down without anybody's asking why.
            return;
        }
        let l = &self.view;
        let runs = l.leases() && l.local.runs != Some(false) && !self.orders.fencing;
        let Some(term) = l.tenure.filter(|_| runs) else { return out.push(decided(Decision::StopAllowed)) };
        // G2: one that was paused in the middle of a switchover would leave nobody to take over.
        if l.log_stalled || !l.registered() || self.starting.returns() {
            // It could not agree itself, and what it asked would be heard when nobody waits any more.
            let needed = l.quorum().needed_u8();
            return out.push(decided(Decision::StopRefused { agreed: Vec::new(), needed }));
        }
        // Within a pause that protects, that one is asked for again: another would take its place before anybody
        // agreed to it.
        let held = l.paused.filter(|p| l.pause_protects() && p.term == term);
        let another = || PauseId { term, number: l.next_pause_number(self.number), primary: l.me() };
        out.push(decided(Decision::PauseRequested(held.unwrap_or_else(another))));
    }

    /// Returns the pause that this member holds and whose guard may have been armed after its first order to stand down.
    fn rearmed_pause(&self) -> Option<&Pausing> {
        self.departure.pausing.as_ref().filter(|p| p.rearmed && self.view.paused == Some(p.pause))
    }

    /// Nothing fences any more.
    fn ready(&self) -> Event {
        let stays = self.departure.pausing.as_ref().filter(|p| p.stays);
        decided(stays.map_or(Decision::StopAllowed, |p| Decision::PauseBegun(p.pause)))
    }

    /// M3: by a quorum, and by this member itself, which else would fence within it when it is back.
    fn confirm_pause(&self, out: &mut Vec<Event>) {
        let Some(p) = self.departure.pausing.as_ref().filter(|p| !p.confirmed) else { return };
        let agreed: Vec<MemberId> = p.agreed.iter().copied().filter(|m| self.view.votes(*m)).collect();
        if self.view.is_quorum(|m| agreed.contains(&m)) && self.view.paused == Some(p.pause) {
            out.push(decided(Decision::PauseConfirmed { pause: p.pause, agreed }));
        }
    }

    /// The daemon stays. Members that agreed wait for nobody: the pause is ended, whether this member holds it or
    /// not; but one for which the guard was told to stand down only once the guard is armed again.
    fn refuse_stop(&self, out: &mut Vec<Event>) {
        let Some(p) = self.departure.pausing.as_ref() else { return };
        let (agreed, needed) = (p.agreed.clone(), self.view.quorum().needed_u8());
        out.push(decided(match p.stays {
            true => Decision::PauseNotAgreed { pause: p.pause, agreed, needed },
            false => Decision::StopRefused { agreed, needed },
        }));
        if self.view.pause_confirmed != Some(p.pause) {
            out.push(decided(Decision::PauseEnded(p.pause)));
        }
    }
}
