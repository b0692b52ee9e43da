//! Restarting the local PostgreSQL instance at the operator's request, for settings that require a restart. `starting` is
//! responsible for bringing it back up.

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::events::{Answer, Decision, Event, Message, Observation, OperatorRequest};
use crate::prelude::*;

impl Promoter {
    pub(super) fn decide_restart(&self, observation: &Observation, out: &mut Vec<Event>) {
        match observation {
            Observation::OperatorRequested(OperatorRequest::Restart { member, postmaster_started })
                if *member == self.view.me() =>
            {
                self.restart(*postmaster_started, out);
            }
            Observation::MessageReceived {
                message: Message::RestartRequestRelayed { postmaster_started },
                ..
            } => {
                self.restart(*postmaster_started, out);
            }
            _ => {}
        }
    }

    /// Restarts a standby that no election needs, or a primary for which the operator has paused the cluster.
    fn restart(&self, postmaster_started: i64, out: &mut Vec<Event>) {
        let view = &self.view;
        let named = |a: &&Answer| a.postmaster_started == postmaster_started && !view.is_unidentified();
        let Some(answer) = view.answer().filter(named) else { return };
        let elects = self.candidate.phase != Phase::Idle || self.orders.freezing || self.is_successor();
        let standby = answer.in_recovery && view.leadership.tenure.is_none() && !elects;
        let paused = !answer.in_recovery && view.hands_off();
        if standby || paused {
            out.push(decided(Decision::RestartOrdered { postmaster_started }));
        }
    }
}
