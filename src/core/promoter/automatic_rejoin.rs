//! Starts a rejoin of the local data if the configuration allows it (R6), and has the lost commits counted if no rejoin starts
//! (R5). The machine reads only its own state and the view. It is inactive until its settings are observed.

use super::rejoin_turns::RejoinTurns;
use crate::instances::{divergence_of, is_primary, postgres_of};
use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::rejoin::{RunId, STUCK_AFTER};
use pgfo_events::{
    Decision, Event, MemberId, Message, Observation, ProbeReport, RejoinCheck, RejoinSettings, Term,
};
use serde::{Deserialize, Serialize};

/// The need for a rejoin must last this long, so that transient states are ignored.
const SETTLES: Nanos = Nanos::from_millis(2_000);
/// Each diverged member that precedes this one gets this much time to report that its rejoin has started (R2).
const HEAD_START: Nanos = Nanos::from_millis(4_000);
const CHECK_INTERVAL: Nanos = Nanos::from_millis(4_000);
/// The delay after a failed count.
const COUNT_BACKOFF: Nanos = Nanos::from_millis(60_000);
/// The delay after a failed rejoin. Each further failure doubles it, up to `BACKOFF_MAX`.
const BACKOFF_MIN: Nanos = Nanos::from_millis(5_000);
const BACKOFF_MAX: Nanos = Nanos::from_millis(3_600_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Cause {
    /// The standby runs with data that cannot follow the primary.
    Diverged,
    /// PostgreSQL is stopped, possibly because a rejoin was interrupted.
    Stopped,
}

/// A period in which this member may need a rejoin, and is allowed to start one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Need {
    term: Term,
    cause: Cause,
    since: BootNanos,
    /// When the last check ruled out a rejoin.
    declined_at: Option<BootNanos>,
}

impl Need {
    /// Only the operator rejoins a delayed standby, or one whose delay is unknown.
    fn is_confirmed_by(&self, check: &RejoinCheck, is_unfinished: bool) -> bool {
        match self.cause {
            Cause::Diverged => check.replay_delay == Some(Nanos(0)),
            Cause::Stopped => check.interrupted || is_unfinished,
        }
    }
}

/// The last failed rejoin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Failed {
    term: Term,
    backoff: Nanos,
    retry_at: BootNanos,
}

/// The last count of lost commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Counted {
    term: Term,
    /// Set only if the count failed.
    retry_at: Option<BootNanos>,
}

/// The state of automatic rejoins in this process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct AutomaticRejoin {
    /// False in shadow mode.
    configured: bool,
    settings: Option<RejoinSettings>,
    /// Whether the settings have changed since the last rejoin was ordered. Its failure then causes no backoff.
    reconfigured: bool,
    pub(super) turns: RejoinTurns,
    need: Option<Need>,
    /// When the check, rejoin or count in progress was ordered, or last reported.
    pending_at: Option<BootNanos>,
    failed: Option<Failed>,
    counted: Option<Counted>,
    /// Whether a stop of PostgreSQL would be the work of the last automatic rejoin. The next process inherits this.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) is_unfinished: bool,
}

impl AutomaticRejoin {
    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        match observation {
            Observation::StandbyConfigured(standby) => {
                self.configured = true;
                if self.settings != standby.rejoin {
                    (self.settings, self.failed, self.reconfigured) = (standby.rejoin, None, true);
                }
            }
            Observation::RejoinReported(report) => {
                self.turns.note(view.me(), report, view.now);
                self.pending_at = self.pending_at.map(|_| view.now);
            }
            // The next stop is the operator's.
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(_), .. }
                if *target == view.me() =>
            {
                self.is_unfinished &= self.is_pending(view) || view.answer().is_none();
            }
            _ if !self.configured => {}
            Observation::HeartbeatDue { .. } => {
                self.update_need(view);
                self.counted = self.counted.filter(|_| divergence_of(view, view.me()).is_some());
            }
            Observation::FreezeCompleted { .. } if is_certain_and_alone(view) => self.update_need(view),
            Observation::MessageReceived { from, message: Message::RejoinReported(report), .. } => {
                self.turns.note(*from, report, view.now);
            }
            Observation::RejoinChecked(check) => {
                self.pending_at = None;
                // A pause or another rejoin may have begun during the check.
                self.update_need(view);
                if let Some(need) = &mut self.need {
                    need.declined_at = (!need.is_confirmed_by(check, self.is_unfinished)).then_some(view.now);
                }
            }
            Observation::AutomaticRejoinCompleted { term, succeeded } => {
                let before = self.failed.filter(|failed| failed.term == *term);
                let backoff = before.map_or(BACKOFF_MIN, |f| Nanos(2 * f.backoff.0)).min(BACKOFF_MAX);
                let failed = Failed { term: *term, backoff, retry_at: view.after(backoff) };
                self.failed = (!succeeded && !self.reconfigured).then_some(failed);
                self.is_unfinished &= !succeeded;
                (self.pending_at, self.need) = (None, None);
            }
            Observation::LossCountCompleted { term, succeeded } => {
                let retry_at = (!succeeded).then(|| view.after(COUNT_BACKOFF));
                (self.pending_at, self.counted) = (None, Some(Counted { term: *term, retry_at }));
            }
            _ => {}
        }
    }

    pub(super) fn apply(&mut self, view: &MemberView, decision: &Decision) {
        if matches!(
            decision,
            Decision::RejoinCheckOrdered
                | Decision::AutomaticRejoinOrdered { .. }
                | Decision::LossCountOrdered { .. }
        ) {
            self.pending_at = Some(view.now);
        }
        if matches!(decision, Decision::AutomaticRejoinOrdered { .. }) {
            self.reconfigured = false;
            self.is_unfinished = true;
        }
    }

    pub(super) fn decide(&self, view: &MemberView, observation: &Observation, out: &mut Vec<Event>) {
        let decision = match observation {
            Observation::HeartbeatDue { .. } if self.configured && !self.is_pending(view) => {
                self.next_check(view).or_else(|| self.next_count(view))
            }
            Observation::FreezeCompleted { .. } if is_certain_and_alone(view) && !self.is_pending(view) => {
                self.next_check(view)
            }
            Observation::RejoinChecked(check) => {
                let run = RunId(view.process.nonce.wrapping_add(view.now.0));
                let need = self.due(view).filter(|need| need.is_confirmed_by(check, self.is_unfinished));
                need.map(|need| Decision::AutomaticRejoinOrdered { term: need.term, run })
            }
            _ => None,
        };
        out.extend(decision.map(Event::Decided));
    }

    fn update_need(&mut self, view: &MemberView) {
        let (term, before) = (view.announced_term(), self.need);
        self.need = cause(view).filter(|_| self.may_start(view)).map(|cause| {
            let continued = before.filter(|need| (need.term, need.cause) == (term, cause));
            continued.unwrap_or(Need { term, cause, since: view.now, declined_at: None })
        });
    }

    /// R6: returns whether this member may start a rejoin now.
    fn may_start(&self, view: &MemberView) -> bool {
        let follows = view.leadership.tenure.is_none()
            && view.primary().is_some_and(|primary| primary != view.me() && is_primary(view, primary));
        self.settings.is_some()
            && follows
            && (view.settings.automatic || planted(Plant::RejoinsInManualMode))
            && (view.pauses.paused.is_none() || planted(Plant::RejoinsWhilePaused))
            && (!self.turns.is_taken(view.now) || planted(Plant::RejoinsOutOfTurn))
            // O1, O2: the operator decides when data of a former history is discarded.
            && !view.keeps_its_data()
            // R8: the local data may be the only good copy.
            && !view.primary_differs()
            // R4: the verdict could not be recorded.
            && !view.health.log_stalled
    }

    /// Returns the need for a rejoin, if it has lasted until this member's turn.
    fn due(&self, view: &MemberView) -> Option<Need> {
        let need = self.need.filter(|_| !self.backs_off(view))?;
        let ahead = view.settings.ids().filter(|m| *m < view.me() && divergence_of(view, *m).is_some());
        let settles = if is_certain_and_alone(view) { 0 } else { SETTLES.0 };
        let wait = settles + ahead.map(|_| HEAD_START.0).sum::<u64>();
        (view.now.nanos_since(need.since) >= wait).then_some(need)
    }

    /// A new primary may have the WAL that the previous one lacked, so the backoff applies to one term only.
    fn backs_off(&self, view: &MemberView) -> bool {
        self.failed.is_some_and(|failed| failed.term == view.announced_term() && view.now < failed.retry_at)
    }

    /// An outcome is lost if this role fails on its record, so an order is not awaited forever.
    fn is_pending(&self, view: &MemberView) -> bool {
        self.pending_at.is_some_and(|at| view.now.nanos_since(at) < STUCK_AFTER.0)
    }

    fn next_check(&self, view: &MemberView) -> Option<Decision> {
        let declined_at = self.due(view)?.declined_at;
        let is_due = declined_at.is_none_or(|at| view.now.nanos_since(at) >= CHECK_INTERVAL.0);
        is_due.then_some(Decision::RejoinCheckOrdered)
    }

    /// R5: counts the commits past the fork once per term, so that a loss is recorded however the member is repaired. A rejoin
    /// counts them itself.
    fn next_count(&self, view: &MemberView) -> Option<Decision> {
        divergence_of(view, view.me())?;
        let term = view.announced_term();
        let will_rejoin = self.need.is_some_and(|need| need.declined_at.is_none()) && !self.backs_off(view);
        let done = self.counted.is_some_and(|c| c.term == term && c.retry_at.is_none_or(|at| view.now < at));
        let can_count = view.primary().is_some_and(|primary| is_primary(view, primary))
            && view.settled()
            && !self.turns.is_taken(view.now);
        (can_count && !will_rejoin && !done).then_some(Decision::LossCountOrdered { term })
    }
}

/// A frozen position is final, and while all other standbys stream, none is about to claim an earlier turn (R2).
fn is_certain_and_alone(view: &MemberView) -> bool {
    let is_standby =
        |member: &MemberId| Some(*member) != view.primary() && !view.settings.is_witness(*member);
    let streams = |member| {
        view.has_left(member) || postgres_of(view, member).is_some_and(|postgres| postgres.streaming)
    };
    view.is_replaced_primary()
        && view.frozen_at().is_some()
        && view.settings.others().filter(is_standby).all(streams)
}

fn cause(view: &MemberView) -> Option<Cause> {
    // R3: the data may have been rewound or rebuilt by other means, or while this daemon was down.
    let unconfirmed = view.needs_rejoin() && view.answer().is_some_and(|answer| answer.streaming);
    if unconfirmed || view.lacks_removed_wal() || divergence_of(view, view.me()).is_some() {
        return Some(Cause::Diverged);
    }
    (view.local.runs == Some(false)).then_some(Cause::Stopped)
}
