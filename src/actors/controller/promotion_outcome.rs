//! Reports the result of a promotion whose outcome was unknown, once a fence or the end of its tenure settles it.

use super::fence::Fenced;
use super::operations::Tools;
use super::promotion_attempt::{Attempt, histories};
use pgfo_core::Nanos;
use pgfo_events::{FenceDate, Observation, PromotionOutcome, Term, Timeline};
use pgfo_system::os;
use std::collections::BTreeSet;

/// A fence that is reported this long after it happened is reported with its time.
const LATE: Nanos = Nanos::from_millis(200);

impl Tools {
    /// Records that an order to promote has arrived. Until the order is sent to PostgreSQL, aborting it leaves the data
    /// unchanged.
    pub(super) fn begin_attempt(&self, term: Term) {
        *self.attempt.borrow_mut() = Some(Attempt { term, known: None, at: os::boot_now() });
    }

    /// Records the existing timelines before the order to promote is sent to PostgreSQL.
    pub(super) async fn note_attempt(&self, term: Term) {
        let known = self.known_timelines().await;
        *self.attempt.borrow_mut() =
            known.map(|known| Attempt { term, known: Some(known), at: os::boot_now() });
    }

    /// Reports the time of a fence that the daemon learns of late, for example after the daemon was stalled.
    async fn date(&self, Fenced { outcome, begun }: &Fenced) {
        let complete = outcome.sealed && outcome.nothing_left;
        let date = FenceDate { began: *begun, took: outcome.took, complete };
        if os::boot_now().nanos_since(date.ended()) > LATE.0 {
            self.observer.report(Observation::FenceDated(date)).await;
        }
    }

    /// Reports the outcome of a fence. If no process is left, also reports whether the fence came before the pending promotion
    /// took effect. Without that report this member could never be promoted again, because its data might be on a timeline that
    /// was never announced (E3).
    pub(super) async fn report_fence(&self, fence: Fenced) {
        let fence = self.believed(fence).await;
        // Taken before the fence is reported, because the next promotion may be ordered as soon as it is.
        let ended = self.attempt.borrow_mut().take_if(|attempt| attempt.is_ended_by(&fence));
        self.date(&fence).await;
        // E14: a service manager may start PostgreSQL again before a candidate asks where its WAL ends.
        if fence.outcome.nothing_left {
            self.report_wal_end(true).await;
        }
        self.observer.report(Observation::FenceCompleted(fence.outcome)).await;
        let Some(Attempt { term, known, .. }) = ended else { return };
        if known.is_none() || self.known_timelines().await == known {
            self.report_undone(term, "PostgreSQL was stopped before it left recovery").await;
        }
    }

    /// Withdraws an order whose tenure ended before it was carried out. An order that waited for a disk arrives after the
    /// fence, so that fence cannot settle it. The operation has already been aborted.
    pub(super) fn take_back(&self, term: Term) {
        if self.attempt.borrow_mut().take_if(|attempt| attempt.is_unsent(term)).is_some() {
            let tools = self.clone();
            actix::spawn(async move {
                tools
                    .report_undone(
                        term,
                        "the member gave up the primary role before the order was sent to PostgreSQL",
                    )
                    .await;
            });
        }
    }

    /// The order of this term is about to be sent to PostgreSQL, or PostgreSQL has left recovery without it. From now on, the
    /// promotion must not be reported as not performed.
    pub(super) fn forget_unsent(&self, term: Term) {
        self.attempt.borrow_mut().take_if(|attempt| attempt.is_unsent(term));
    }

    async fn report_undone(&self, term: Term, why: &str) {
        let outcome = PromotionOutcome::Failed { why: why.to_owned() };
        self.observer.report(Observation::PromotionCompleted { term, outcome, commands: Vec::new() }).await;
    }

    async fn known_timelines(&self) -> Option<BTreeSet<Timeline>> {
        let wal = self.config.data_dir.join("pg_wal");
        // The disk may hang.
        tokio::task::spawn_blocking(move || histories(&wal)).await.ok()?.ok()
    }
}
