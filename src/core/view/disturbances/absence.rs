//! M12: the voters whose daemons are stopping cleanly, and the pause that keeps the primary running without them.

use crate::{BootNanos, MemberView};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, MemberId, Message, Observation, PauseId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Absence {
    /// When this daemon announced its stop.
    announced_at: Option<BootNanos>,
    is_allowed: bool,
    /// The stopping voters that this primary can spare.
    approved: Vec<MemberId>,
    /// The pause that this primary began for absent voters, unless an operator has taken it over since.
    pause: Option<PauseId>,
}

impl Absence {
    pub(super) fn of_next_process(&self) -> Self {
        Self { pause: self.pause, ..Self::default() }
    }
}

impl MemberView {
    pub(super) fn fold_absence(&mut self, event: &Event) {
        let own = &mut self.disturbances.absence;
        match event {
            Event::Decided(Decision::StopAnnounced) => own.announced_at = Some(self.now),
            Event::Decided(Decision::StopAllowed) => own.is_allowed = true,
            Event::Decided(Decision::StopRefused { .. }) => own.announced_at = None,
            Event::Decided(Decision::StopApproved { member }) => own.approved.push(*member),
            Event::Decided(Decision::VotersAwaited(pause)) => own.pause = Some(*pause),
            Event::Decided(Decision::PausePlanned(_)) => own.pause = None,
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::Heartbeat(heard),
                ..
            }) => {
                own.approved.retain(|member| member != from || heard.extensions.is_stopping);
            }
            _ => {}
        }
    }

    pub(crate) fn is_stopping(&self, member: MemberId) -> bool {
        match member == self.me() {
            true => self.disturbances.absence.announced_at.is_some(),
            false => self.heartbeat(member).is_some_and(|heard| heard.extensions.is_stopping),
        }
    }

    /// Returns since when this daemon has waited for the primary to approve its stop.
    pub(crate) fn stop_awaited_since(&self) -> Option<BootNanos> {
        let own = &self.disturbances.absence;
        own.announced_at.filter(|_| !own.is_allowed)
    }

    pub(crate) fn approved_stops(&self) -> &[MemberId] {
        &self.disturbances.absence.approved
    }

    /// Returns whether this primary's planned pause ends by itself once enough voters are back.
    pub fn awaits_voters(&self) -> bool {
        self.pauses
            .planned_pause
            .as_ref()
            .is_some_and(|planned| self.disturbances.absence.pause == Some(planned.pause))
    }
}
