//! Simulates the result of the comparison of a member's data. The pages themselves are not simulated.

use super::world::World;
use pgfo_events::{DataVerdict, MemberId, Observation};

impl World {
    pub(super) fn compare_data(&mut self, id: MemberId, verdict: DataVerdict) {
        if self.verdict_on(id) != verdict {
            self.at_postgres(id, |p| p.verdict = verdict);
            self.deliver_when_running(id, Observation::DataCompared { verdict });
        }
    }

    /// Reports the verdict to a daemon that has started, unless its log has it.
    pub(super) fn report_verdict(&mut self, id: MemberId) {
        let verdict = self.verdict_on(id);
        if self.node(id).view().is_some_and(|view| view.data.verdict != verdict) {
            self.deliver_when_running(id, Observation::DataCompared { verdict });
        }
    }

    pub(super) fn verdict_on(&self, id: MemberId) -> DataVerdict {
        self.node(id).postgres.as_ref().map(|p| p.verdict).unwrap_or_default()
    }
}
