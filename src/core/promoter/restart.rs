//! Restarting the local PostgreSQL instance, at the operator's request (M8) or because it accepts no new session (I4).
//! `starting` is responsible for bringing it back up.

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::{Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, RequestAnswer, RequestRefusal};

impl Promoter {
    /// Restarts a standby that no election needs, or a primary for which the operator has paused the cluster.
    pub(super) fn restart(&self, postmaster_started: i64, out: &mut Vec<Event>) -> RequestAnswer {
        let view = &self.view;
        let named = view.local_run().filter(|(started, _)| *started == postmaster_started);
        let (_, in_recovery) = named.ok_or(RequestRefusal::Outdated)?;
        let elects = self.candidate.phase != Phase::Idle || self.orders.freezing || self.is_successor();
        let standby = in_recovery && view.leadership.tenure.is_none() && !elects;
        let paused = !in_recovery && view.hands_off();
        if !standby && !paused {
            return Err(if in_recovery { RequestRefusal::Busy } else { RequestRefusal::NotPaused });
        }
        out.push(decided(Decision::RestartOrdered { postmaster_started }));
        Ok(())
    }

    /// I4: restarts a standby, or a primary that no other member can replace. An operation in progress goes first, because it
    /// can complete over a session that is already open.
    pub(super) fn restart_if_due(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        let is_busy = !matches!(self.candidate.phase, Phase::Idle | Phase::Asking { .. })
            || self.orders.freezing
            || self.orders.fencing
            || self.departure.leaving
            || self.departure.pausing.is_some()
            || self.is_switching_over();
        let is_due = view.restart_due().is_ok_and(|due| view.now >= due) && !planted(Plant::RefusingStaysUp);
        if let Some((postmaster_started, _)) = view.local_run().filter(|_| is_due && !is_busy) {
            out.push(decided(Decision::AutomaticRestartOrdered { postmaster_started }));
        }
    }
}
