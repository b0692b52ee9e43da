//! Shadow mode replaces each action with an observation. Another tool manages PostgreSQL, and its observed state is reported as
//! the action's outcome, so that the roles continue as they normally would.

use super::operations::Tools;
use crate::PostgresController;
use pgfo_core::{Effect, Nanos};
use pgfo_events::{
    FenceOutcome, FenceReason, FollowOutcome, FreezeOutcome, GuardReport, Observation, PromotionOutcome,
    StartOutcome, Term,
};
use pgfo_postgres::guard::seal;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The interval for checking whether the other tool has promoted a standby.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Another member must be seen accepting writes this many times in a row, to rule out stale information.
const CHECKS_MIN: u32 = 3;
/// The reason reported for an action that was not performed.
const NOTHING_DONE: &str = "shadow mode makes no changes";

impl PostgresController {
    /// Observes PostgreSQL instead of performing the effect, and reports the observation as the outcome. `taken` shows whether
    /// another member's PostgreSQL accepts writes.
    pub(super) fn observe_instead(&mut self, effect: Effect, taken: watch::Receiver<bool>) {
        let tools = self.shared_tools();
        let ends_waiting =
            matches!(effect, Effect::Freeze { .. } | Effect::Promote { .. } | Effect::Follow { .. });
        if let Some(term) = self.promotes_still().filter(|_| ends_waiting) {
            self.report(not_promoted(term));
        }
        match effect {
            Effect::Freeze { term } => self.begin(async move { tools.see_position(term).await }),
            Effect::Promote { term, .. } => {
                self.begin_promoting(term, async move { tools.see_promotion(term, taken).await });
            }
            Effect::Follow { term, .. } => self.begin(async move { tools.see_following(term).await }),
            Effect::CatchUp { term, .. } => {
                let outcome = FollowOutcome::Failed { why: NOTHING_DONE.to_owned() };
                self.report(Observation::CatchUpCompleted { term, outcome });
            }
            Effect::Fence { why } => {
                actix::spawn(async move { tools.see_end(&why).await });
            }
            Effect::Start { .. } => {
                let outcome = StartOutcome::Touched { why: NOTHING_DONE.to_owned() };
                self.report(Observation::StartCompleted { outcome });
            }
            Effect::ArmGuard { term, until } => {
                self.report(Observation::GuardReported(GuardReport::Armed { term, until }));
            }
            Effect::StandDownGuard => self.report(Observation::GuardReported(GuardReport::StoodDown)),
            Effect::WatchPrimary(_)
            | Effect::Replay { .. }
            | Effect::Salvage(_)
            | Effect::ReleaseGuard { .. }
            | Effect::KeepSuspended { .. }
            | Effect::Resume { .. }
            | Effect::Restart { .. }
            | Effect::Rejoin(_)
            | Effect::RunRejoinJob(_)
            | Effect::Repoint { .. }
            | Effect::Synchronize(_)
            | Effect::WalStore(_)
            | Effect::AnswerRejoin { .. }
            | Effect::PrepareSwitchover { .. }
            | Effect::SwitchOver { .. }
            | Effect::Send { .. }
            | Effect::Massage { .. }
            | Effect::Stop
            | Effect::StayRunning
            | Effect::RestartWithNewLog
            | Effect::ChangeMembers(_) => {}
        }
    }

    pub(super) fn report(&self, observation: Observation) {
        let observer = self.shared_tools().observer;
        actix::spawn(async move { observer.report(observation).await });
    }
}

impl Tools {
    /// Reports the current position, although the standby may still receive more WAL.
    async fn see_position(&self, term: Term) {
        let deadline = self.until(self.config.freeze_timeout);
        let outcome = if self.runs_not() {
            FreezeOutcome::NothingRuns
        } else {
            let last_answer = self.await_answer(deadline, |a| a.waits_for_wal.then_some(*a)).await;
            let seen = match last_answer {
                Some(answer) => Ok(answer),
                None => self.query_status(self.until(self.config.freeze_timeout)).await,
            };
            match seen {
                Ok(a) => {
                    let (lsn, settled, system_id) = (a.lsn(), a.waits_for_wal, a.system_id);
                    let received = a.received.is_some();
                    match a.timeline.or_else(|| self.winner().map(|w| w.lineage.timeline)) {
                        Some(timeline) => {
                            FreezeOutcome::FrozenAt { lsn, received, settled, system_id, timeline }
                        }
                        None => FreezeOutcome::Frozen { lsn, settled, system_id },
                    }
                }
                Err(why) => FreezeOutcome::NotObserved { why },
            }
        };
        self.observer.report(Observation::FreezeCompleted { term, outcome }).await;
    }

    /// Waits until the other tool has promoted this standby or another one.
    async fn see_promotion(&self, term: Term, mut taken: watch::Receiver<bool>) {
        taken.mark_unchanged();
        let mut seen_to_write = 0;
        let outcome = loop {
            let seen = self.session.lock().await.promoted(self.until(self.config.freeze_timeout)).await;
            if let Ok(Some(done)) = seen {
                break PromotionOutcome::Promoted {
                    timeline: done.timeline,
                    switched_at: done.switch_lsn.unwrap_or_default(),
                    system_id: done.system_id,
                };
            }
            if taken.has_changed().unwrap_or_default() {
                seen_to_write = if *taken.borrow_and_update() { seen_to_write + 1 } else { 0 };
            }
            if seen_to_write >= CHECKS_MIN {
                break PromotionOutcome::Vetoed {
                    why: "another member's PostgreSQL accepts writes".to_owned(),
                };
            }
            sleep(POLL_INTERVAL).await;
        };
        self.observer.report(Observation::PromotionCompleted { term, outcome, commands: Vec::new() }).await;
    }

    async fn see_following(&self, term: Term) {
        let streams = |a: &pgfo_events::Answer| {
            let timeline = a.timeline.filter(|_| a.streaming)?;
            Some(FollowOutcome::Streaming { timeline, lsn: a.received })
        };
        let seen = self.await_answer(self.until(self.config.follow_timeout), streams).await;
        let outcome = seen.unwrap_or_else(|| FollowOutcome::Unknown {
            why: "no other tool pointed this standby at the primary".to_owned(),
        });
        self.observer.report(Observation::FollowCompleted { term, outcome, commands: Vec::new() }).await;
    }

    /// Reports PostgreSQL as stopped, and immediately afterwards as running if it is, as if it had been restarted. An instance
    /// that keeps writing without a lease is left to the daemon, which treats it as a primary again.
    async fn see_end(&self, why: &FenceReason) {
        let living = self.held.living();
        let ended = *why != FenceReason::NoLease || living.is_none();
        let trouble = living.is_some().then(|| NOTHING_DONE.to_owned());
        let outcome = FenceOutcome { sealed: ended, nothing_left: ended, killed: 0, took: Nanos(0), trouble };
        self.observer.report(Observation::FenceCompleted(outcome)).await;
        if let Some(pid) = living.and_then(|watched| u32::try_from(watched.postmaster.pid.0).ok()) {
            // A seal that cannot be checked protects nothing here.
            let sealed = seal::is_sealed(&self.config.data_dir).unwrap_or_default();
            self.observer.report(Observation::PostmasterSeen { pid, sealed }).await;
        }
    }
}

/// Returns the observation for a promotion that the other tool did not perform.
pub fn not_promoted(term: Term) -> Observation {
    let outcome = PromotionOutcome::Vetoed { why: NOTHING_DONE.to_owned() };
    Observation::PromotionCompleted { term, outcome, commands: Vec::new() }
}
