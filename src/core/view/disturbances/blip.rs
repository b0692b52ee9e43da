//! Q14: a primary whose lease renewals fail is itself cut off, so it does not blame its standbys for missing confirmations.

use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::{Decision, Event};
use serde::{Deserialize, Serialize};

/// A link that keeps failing must not hide a lost standby for more than this many units of Q11.
const EXCUSED_UNITS: u64 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Blip {
    renewed_at: Option<BootNanos>,
    /// Until this instant, TCP may still be waiting to retransmit what the last blip has dropped.
    felt_until: BootNanos,
}

impl MemberView {
    pub(super) fn fold_blip(&mut self, event: &Event) {
        match event {
            Event::Decided(Decision::LeaseExtended { .. }) => {
                // TCP doubles its delay, so it can stay silent for as long again as the blip has lasted.
                let until = self
                    .cut_off_for()
                    .map(|gap| self.after(gap).plus_nanos(self.settings.heartbeat_interval.0));
                let blip = &mut self.disturbances.blip;
                *blip = Blip {
                    renewed_at: Some(self.now),
                    felt_until: blip.felt_until.max(until.unwrap_or_default()),
                };
            }
            Event::Decided(Decision::LeaseReleased { .. } | Decision::PauseBegun(_)) => {
                self.disturbances.blip = Blip::default();
            }
            _ => {}
        }
    }

    fn cut_off_for(&self) -> Option<Nanos> {
        let gap = Nanos(self.now.nanos_since(self.disturbances.blip.renewed_at?));
        (gap > self.heartbeat_overdue_after()).then_some(gap)
    }

    /// Returns for how long a connected standby may be stuck now, if a blip can explain that.
    pub(in crate::view) fn patience_in_blip(&self) -> Option<Nanos> {
        let is_felt = self.cut_off_for().is_some() || self.now < self.disturbances.blip.felt_until;
        // This rule would also hide the second bug.
        (is_felt && !planted(Plant::BlipBlamesStandbys) && !planted(Plant::SettingBeforeRecord))
            .then(|| Nanos(EXCUSED_UNITS * self.stall_unit().0))
    }
}
