//! Folds the records of a release whose rules this build no longer has. Those are only the records after that release's last
//! checkpoint, or a whole log that is too short to have one.
//!
//! Today's rules fold such a record. They may conclude more from an observation than its release did, and that is as true as it would
//! be today. They must not read a guarantee into a decision that its release did not give, wait for a decision that its release never
//! made, or drop a doubt that its release had. Each correction below prevents one of these.

use crate::{MemberView, Transition};
use pgfo_events::{Decision, Event, FenceReason, Observation, ProbeReport, Record};

impl MemberView {
    /// Folds a record that follows one of a revision before the baseline.
    pub(crate) fn inherit(&mut self, record: &Record) {
        let (revision, superseded) = (self.revision, self.local.superseded);
        // Release 0.5.0 began to follow each promotion and each tenure to its end (E16, L8).
        if revision.predates(18) {
            self.fold_untracked(record);
        } else {
            self.fold(record);
        }
        // L8: a writable answer after the release still counted as a manual promotion.
        if matches!(record.event, Event::Decided(Decision::LeaseReleased { .. })) && self.is_writable() {
            self.local.superseded = superseded;
        }
        // I6: a promise named no boot, so the voter has accepted a release of the lease from any boot.
        if revision.predates(6) {
            self.voting.promised_boot = None;
        }
    }

    fn fold_untracked(&mut self, record: &Record) {
        // O3: even a log that had lost records took another timeline for replaced data.
        if let Event::Observed(Observation::ProbeCompleted {
            target,
            report: ProbeReport::Answered(answer),
            ..
        }) = &record.event
            && *target == self.me()
            && self.instance.unidentified.is_none()
        {
            self.adoption.changed = self.compare_data(answer, false);
        }
        let data = self.data.state.clone();
        self.fold(record);
        // Q5, R4: no torn end excused damaged WAL, and no stream or rewind explained a timeline.
        self.data.state.apply(Transition::Untracked);
        let is_replaced = self.primary().is_some_and(|primary| primary != self.me());
        match &record.event {
            // Q5, E16: the order ended no doubt about the data, and only the last order was remembered.
            Event::Decided(
                Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. },
            ) => {
                self.data.state = data;
                self.data.state.apply(Transition::LastOrderReplaced { term: *term });
            }
            // E3: no instance without a lease was excused as that of an interrupted or a superseded winner.
            Event::Decided(Decision::FenceOrdered { why: FenceReason::NoLease, .. }) if is_replaced => {
                self.data.state.apply(Transition::Strayed);
            }
            // L8: a later winner ended the tenure, and no fence or release follows.
            Event::Decided(Decision::AnnouncementAdopted(winner)) if self.announced() == Some(winner) => {
                let is_over = is_replaced && self.leadership.tenure.is_some_and(|own| own < winner.term);
                // O1: a forced election is answered with a fence only from revision 16 on.
                let is_fenced =
                    self.is_writable() || self.is_lease_overruled(winner.term) && !self.revision.predates(16);
                if is_over && !is_fenced {
                    self.leadership.tenure = None;
                    self.leadership.lease = None;
                }
            }
            // This is the first process of a release that tracks promotions.
            Event::Observed(Observation::ProcessStarted(_)) if !self.revision.predates(18) => {
                self.inherit_promotion()
            }
            _ => {}
        }
    }

    /// E16: turns the last order and the last proof into the unannounced promotions that they stand for.
    fn inherit_promotion(&mut self) {
        let Some(last) = self.promotion_ordered().filter(|term| !self.has_announced(*term)) else { return };
        let state = self.binding_sync_state().filter(|state| state.primary == self.me());
        let proof = state.zip(self.last_proof()).and_then(|(state, (term, at))| {
            let is_unannounced = term > self.announced_term().max(state.lossless_since);
            let is_own = term <= state.version.term.min(last) && self.lineage() == Some(at.lineage);
            (is_unannounced && is_own).then_some((term, at.lsn))
        });
        let (first, claimed) = proof.unzip();
        for term in first.into_iter().chain([last]) {
            let postmaster = self.local.last_started;
            self.data.state.apply(Transition::PromotionOrdered { term, claimed, postmaster });
        }
    }
}
