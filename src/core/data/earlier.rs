//! E16 up to core revision 17, which remembers one order and one proof. It serves to replay those logs, and to continue them.

use super::state::Transition;
use crate::{Change, MemberView};
use pgfo_events::{Position, Term};

impl MemberView {
    /// E16: returns the position with which this member won a proven election since the last announcement.
    pub(super) fn unannounced_proof(&self) -> Option<(Term, Position)> {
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
    pub(super) fn promotion_by_last_proof(&self) -> Option<Position> {
        let (term, fork) = self.unannounced_proof()?;
        let answer = self.answer().filter(|answer| answer.in_recovery && answer.waits_for_wal)?;
        let is_own = self.data.state.promotion_ordered >= Some(term)
            && answer.timeline > Some(fork.lineage.timeline)
            && !self.data.state.strayed
            && self.data.state.foreign_history.is_none()
            && !self.has_other_data();
        let is_complete = self.has_all_commits_as_primary() && answer.lsn() >= Some(fork.lsn);
        (is_own && is_complete).then_some(fork)
    }

    /// Carries an unannounced promotion over into the first process of a later revision.
    pub(crate) fn inherit_promotion(&mut self) {
        let Some(term) = self.promotion_ordered() else { return };
        if !self.applies(Change::OwnPromotionsAreTracked)
            || self.data.state.unannounced.is_some()
            || self.has_announced(term)
        {
            return;
        }
        let proof = self.unannounced_proof().filter(|(proven_in, _)| *proven_in <= term);
        let claimed = proof.map(|(_, at)| at.lsn);
        for term in proof.map(|(first, _)| first).into_iter().chain([term]) {
            self.data.state.apply(Transition::PromotionOrdered {
                term,
                claimed,
                postmaster: self.local.last_started,
            });
        }
    }
}
