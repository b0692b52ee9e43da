//! E16: assesses data whose member has ordered promotions that were never announced.

use super::origin::Origin;
use crate::{Change, MemberView, Plant, planted};
use pgfo_events::{Decision, Event, Lineage, Position, Term};

impl MemberView {
    /// E16: returns the lineage of the local data if it shows that the last promotion never happened. The fence at the end of the
    /// tenure has voided the order, and the restarted standby has replayed all of its WAL without reaching a new timeline.
    pub(crate) fn lineage_after_undone_promotion(&self) -> Option<Lineage> {
        let Origin::OwnPromotions { base: lineage } = self.origin() else { return None };
        let term = self.promotion_ordered()?;
        let answer = self.answer().filter(|a| a.in_recovery && a.waits_for_wal && !a.receiver)?;
        let is_void = self.leadership.tenure.is_none() && self.voting.released >= term;
        let is_unchanged = answer.timeline == Some(lineage.timeline)
            && lineage.opened < term
            && self.system_id() == Some(answer.system_id)
            && !self.is_unidentified();
        let applies = self.applies(Change::UndonePromotionStaysElectable)
            && !planted(Plant::InterruptedPromotionDiverges);
        (applies && is_void && is_unchanged && !self.promotion_failed_lately()).then_some(lineage)
    }

    /// E16: a role that failed on the outcome of a promotion still takes the data for diverged, although the Promoter does not.
    /// Such a role confirms the lineage itself, by the same evidence.
    pub(crate) fn confirm_undone_promotion(&self) -> Option<Event> {
        let unchanged = self
            .lineage_after_undone_promotion()
            .filter(|_| self.applies(Change::FailedRoleConfirmsUndonePromotion))?;
        Some(Event::Decided(Decision::LineageConfirmed(unchanged)))
    }

    /// E16: returns the position with which this member won a proven election since the last announcement.
    pub(crate) fn unannounced_proof(&self) -> Option<(Term, Position)> {
        let state = self.binding_sync_state().filter(|state| {
            state.primary == self.me() && self.applies(Change::UnannouncedWinnerKeepsProof)
        })?;
        self.data.state.proven.filter(|(term, at)| {
            *term > self.announced_term().max(state.lossless_since)
                && *term <= state.version.term
                && self.data.state.lineage == Some(at.lineage)
        })
    }

    /// E16: returns where this member was promoted, if it crashed before it could announce that promotion. It then has every
    /// acknowledged commit, and no member can have followed it.
    pub fn unannounced_promotion(&self) -> Option<Position> {
        let (term, fork) = self.unannounced_proof()?;
        let answer = self.answer().filter(|answer| answer.in_recovery && answer.waits_for_wal)?;
        let is_own = self.data.state.promotion_ordered >= Some(term)
            && answer.timeline > Some(fork.lineage.timeline)
            && !self.data.state.strayed
            && self.data.state.foreign_history.is_none()
            && !self.has_other_data();
        let is_complete = self.has_all_commits_as_primary() && answer.lsn() >= Some(fork.lsn);
        (is_own && is_complete && !planted(Plant::InterruptedPromotionDiverges)).then_some(fork)
    }
}
