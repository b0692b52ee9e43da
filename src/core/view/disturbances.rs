//! The part of the view that keeps pgfo from making a disturbance worse. Each rule has a module of its own.

mod absence;
mod blip;
mod frozen_host;
mod recurrence;
mod slowness;
mod suspension;

use super::MemberView;
use crate::{BootNanos, Nanos};
use pgfo_events::{Event, MemberId, Observation};
pub use recurrence::RECURRENCE_WINDOW;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disturbances {
    blip: blip::Blip,
    slowness: slowness::Slowness,
    absence: absence::Absence,
    recurrence: recurrence::Recurrence,
    #[serde(skip_serializing_if = "crate::layout::is_default")]
    suspension: suspension::Suspension,
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen_host: Option<frozen_host::FrozenHost>,
}

impl MemberView {
    /// Folds a record that the rest of the view has folded already.
    pub(super) fn fold_disturbances(&mut self, event: &Event) {
        if let Event::Observed(Observation::ProcessStarted(_)) = event {
            let absence = self.disturbances.absence.of_next_process();
            let frozen_host = self.disturbances.frozen_host;
            self.disturbances = Disturbances { absence, frozen_host, ..Disturbances::default() };
        } else {
            self.fold_blip(event);
            self.fold_slowness(event);
            self.fold_absence(event);
            self.fold_recurrence(event);
            self.fold_suspension(event);
        }
    }

    /// Returns whether a member has missed no heartbeat. A lost host's last heartbeat counts as recent for longer than that.
    pub(crate) fn responds(&self, member: MemberId) -> bool {
        self.is_within(self.peer(member).map(|peer| peer.heard_at), self.heartbeat_overdue_after())
    }

    fn heartbeat_overdue_after(&self) -> Nanos {
        Nanos(self.settings.heartbeat_interval.0 * 3 / 2)
    }

    fn is_within(&self, at: Option<BootNanos>, span: Nanos) -> bool {
        at.is_some_and(|at| self.now.nanos_since(at) <= span.0)
    }
}
