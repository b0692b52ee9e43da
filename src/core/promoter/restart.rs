//! Restarting the local PostgreSQL instance at the operator's request, for settings that require a restart. `starting` is
//! responsible for bringing it back up.

use super::candidate::Phase;
use super::{Promoter, decided};
use pgfo_events::prelude::*;
use pgfo_events::{Answer, Decision, Event, RequestAnswer, RequestRefusal};

impl Promoter {
    /// Restarts a standby that no election needs, or a primary for which the operator has paused the cluster.
    pub(super) fn restart(&self, postmaster_started: i64, out: &mut Vec<Event>) -> RequestAnswer {
        let view = &self.view;
        let named = |a: &&Answer| a.postmaster_started == postmaster_started && !view.is_unidentified();
        let answer = view.answer().filter(named).ok_or(RequestRefusal::Outdated)?;
        let elects = self.candidate.phase != Phase::Idle || self.orders.freezing || self.is_successor();
        let standby = answer.in_recovery && view.leadership.tenure.is_none() && !elects;
        let paused = !answer.in_recovery && view.hands_off();
        if !standby && !paused {
            return Err(if answer.in_recovery { RequestRefusal::Busy } else { RequestRefusal::NotPaused });
        }
        out.push(decided(Decision::RestartOrdered { postmaster_started }));
        Ok(())
    }
}
