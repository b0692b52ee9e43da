//! Starting the local PostgreSQL instance again after it was fenced or crashed. While it is down it has no position, and an
//! election may pass over the only copy of acknowledged writes (E12). A clean stop is not undone, unless no standby may take
//! over (E14). This module does not decide whether the instance may accept writes (L9).

use super::{Promoter, decided};
use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, Observation, OperatorRequest, ProbeReport, StartOutcome};
use serde::{Deserialize, Serialize};

/// The election that follows PostgreSQL's exit goes first. It needs this member's responses, not an instance that is starting
/// up.
const CALM_HEARTBEATS: u64 = 2;
/// A systemd unit that restarts PostgreSQL by itself has done so within this time.
const UNIT_PATIENCE: Nanos = Nanos::from_millis(30_000);
/// A cleanly stopped primary that no standby may replace is left alone for this long.
const OPERATOR_PATIENCE: Nanos = Nanos::from_millis(3_000);
/// The delay doubles after each start that brings no answer, up to this limit.
const PAUSE_MAX: Nanos = Nanos::from_millis(120_000);
/// A postmaster that was ordered to stop no longer answers after this many heartbeats.
const ENDS_HEARTBEATS: u64 = 5;
/// A start takes as long as crash recovery does. A start without a report for longer than this counts as ended.
const START_MAX: Nanos = Nanos::from_millis(900_000);

/// The state of a PostgreSQL instance that is not running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Starting {
    /// Since when the instance has been down without a deliberate clean stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_at: Option<BootNanos>,
    /// When the start in progress was ordered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ordered_at: Option<BootNanos>,
    /// The number of starts since the instance last answered.
    #[serde(default, skip_serializing_if = "crate::layout::is_default")]
    tries: u32,
    /// The earliest time for the next start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    again_at: Option<BootNanos>,
    /// The daemon was asked to stop.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    ends: bool,
    /// The instance was stopped cleanly for a switchover, and comes back as a standby.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    returns: bool,
    /// That instance is back as a standby, and has not begun to follow.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    has_returned: bool,
    /// The start time of the postmaster that is to be restarted, and the time of that order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaced: Option<(i64, BootNanos)>,
}

impl Starting {
    /// Returns the state for the next process. An instance that the previous process stopped for a switchover is still started
    /// again.
    pub(super) fn of_next_process(&self) -> Self {
        Self { returns: self.returns, replaced: self.replaced, ..Self::default() }
    }

    /// Returns whether the instance is being stopped or was stopped for a switchover, and has not come back yet.
    pub(super) fn returns(&self) -> bool {
        self.returns
    }

    pub(super) fn has_returned(&self) -> bool {
        self.has_returned
    }

    /// Returns whether PostgreSQL is stopping or down for a restart.
    pub(super) fn restarts(&self) -> bool {
        self.replaced.is_some()
    }

    fn pause(&self) -> Nanos {
        Nanos((Nanos::from_millis(1_000).0 << self.tries.saturating_sub(1).min(10)).min(PAUSE_MAX.0))
    }

    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        match observation {
            Observation::PostgresLeft { clean_shutdown, .. } => {
                self.has_returned = false;
                let comes_back = !clean_shutdown || self.returns || self.restarts();
                self.left_at = (view.local.runs == Some(false) && comes_back).then_some(view.now);
            }
            Observation::PostmasterSeen { .. } => (self.left_at, self.replaced) = (None, None),
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(answer), .. }
                if *target == view.me() =>
            {
                (self.tries, self.again_at) = (0, None);
                // A postmaster that still answers did not get the order. If it is stopped later, it is meant to stay down.
                let reported = |since: BootNanos| {
                    view.now.nanos_since(since) < ENDS_HEARTBEATS * view.settings.heartbeat_interval.0
                };
                self.replaced = self
                    .replaced
                    .filter(|(old, since)| *old == answer.postmaster_started && reported(*since));
                self.has_returned |= self.returns && answer.in_recovery;
                // An instance that is already a standby, or is still the primary, is not about to come back.
                self.returns &= !answer.in_recovery && view.successor().is_some();
            }
            Observation::StartCompleted { outcome } => {
                self.ordered_at = None;
                match outcome {
                    StartOutcome::Runs => {}
                    StartOutcome::Touched { .. } => self.left_at = None,
                    StartOutcome::Failed { .. } => self.again_at = Some(view.after(self.pause())),
                }
            }
            Observation::OperatorRequested(OperatorRequest::Stop) => self.ends = true,
            _ => {}
        }
    }

    pub(super) fn apply(&mut self, view: &MemberView, decision: &Decision) {
        match decision {
            Decision::StartOrdered { .. } => {
                self.ordered_at = Some(view.now);
                self.tries = self.tries.saturating_add(1);
                // An instance that starts and dies before it answers is not restarted immediately either.
                self.again_at = Some(view.after(self.pause()));
            }
            Decision::RestartOrdered { postmaster_started }
            | Decision::AutomaticRestartOrdered { postmaster_started } => {
                self.replaced = Some((*postmaster_started, view.now));
            }
            // G5: the instance is started again although it was stopped cleanly.
            Decision::SwitchoverConfirmed(_) => self.returns = true,
            Decision::SwitchoverGivenUp { .. } => self.returns = false,
            Decision::FreezePromised { .. } | Decision::FollowOrdered { .. } => self.has_returned = false,
            Decision::StopRefused { .. } => self.ends = false,
            _ => {}
        }
    }
}

impl Promoter {
    pub(super) fn decide_start(&self, observation: &Observation, out: &mut Vec<Event>) {
        if matches!(observation, Observation::HeartbeatDue { .. } | Observation::PostgresLeft { .. }) {
            self.start(out);
        }
    }

    pub(super) fn answer_start(&self, decision: &Decision, out: &mut Vec<Event>) {
        let is_announced = matches!(decision, Decision::AnnouncementAdopted(_)) && self.has_handed_over();
        if is_announced || matches!(decision, Decision::LeaseReleased { .. }) {
            self.start(out);
        }
    }

    /// Returns whether the election after this member's switchover is over.
    fn has_handed_over(&self) -> bool {
        let view = &self.view;
        self.starting.returns && view.primary() != Some(view.me())
    }

    fn start(&self, out: &mut Vec<Event>) {
        let (view, s) = (&self.view, &self.starting);
        // E14: an operator who restarts PostgreSQL gets to start it first.
        let needed = || Some(view.stopped_though_needed()?.plus_nanos(OPERATOR_PATIENCE.0));
        let Some(left_at) = s.left_at.or_else(needed).filter(|_| view.local.runs == Some(false)) else {
            return;
        };
        // A fence is in progress or was incomplete, so some processes may be left.
        let restarts = s.restarts();
        let fenced =
            self.orders.fencing || view.leadership.tenure.is_some() && !(restarts && view.hands_off());
        let inactive = view.pauses.paused.is_some() && !restarts || s.ends;
        let under_way = s.ordered_at.is_some_and(|at| self.now().nanos_since(at) < START_MAX.0);
        // Before the first primary is known, the operator who sets up the cluster starts PostgreSQL. Also do not start an
        // instance other than the one that answered.
        if fenced
            || view.instance.unidentified.is_some()
            || inactive
            || under_way
            || view.announced().is_none()
            || planted(Plant::FencedStaysDown)
        {
            return;
        }
        let due = left_at.plus_nanos(self.start_patience().0).max(s.again_at.unwrap_or_default());
        if self.now() >= due {
            out.push(decided(Decision::StartOrdered {
                attempt: s.tries.saturating_add(1),
                unit: view.instance.unit.clone(),
            }));
        }
    }

    /// Returns how long to wait, so that the unit can start PostgreSQL or an election can go first. A member that reaches no
    /// quorum holds up no election.
    fn start_patience(&self) -> Nanos {
        let view = &self.view;
        if view.instance.unit.is_some() {
            return UNIT_PATIENCE;
        }
        let calm = CALM_HEARTBEATS * view.settings.heartbeat_interval.0;
        // No election follows the restart of a standby, or of a primary during its pause, and clients are waiting.
        let wanted = self.starting.restarts() && (view.hands_off() || view.primary() != Some(view.me()))
            || self.has_handed_over()
            || view.is_replaced_primary() && !view.primary_status.verdict.is_down();
        if view.hears_quorum() && !wanted && !view.keeps_role() { Nanos(calm) } else { Nanos(0) }
    }
}
