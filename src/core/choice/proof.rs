//! The safety rule (Q3): a candidate may win if its history contains every commit that may have been acknowledged.

use super::evidence::Evidence;
use crate::{Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, Position, SyncState};

impl Evidence<'_> {
    /// Returns whether the history `own` is proven to contain every acknowledged commit. Asynchronous replication has no proof.
    pub fn proves(&self, own: Position) -> bool {
        let written = self.history.written_at(own);
        self.history.state.is_some_and(|state| {
            state.is_satisfied(Some(written), |member| self.is_covered(state, member, written))
                && !self.history.forked_before_floor(own.lineage)
        })
    }

    /// E16: adapts the evidence to a candidate that is on its own unannounced timeline. It can neither fetch WAL nor pass any on,
    /// so it yields only to a member that can win with the WAL that it has.
    pub fn restrict_to_fork(&mut self, me: MemberId, fork: Position, bound: Option<Position>) {
        let others = self.clone();
        let can_win = |at| match others.history.state {
            Some(_) => others.proves(at),
            None => others.history.covers(at, fork),
        };
        for copy in &mut self.copies {
            copy.is_source = false;
            if copy.member == me {
                copy.bound = bound;
            } else {
                copy.is_electable &= copy.position.is_some_and(can_win);
            }
        }
        self.attempt.required = None;
    }

    /// Returns the members that may have an acknowledged commit which `own` lacks.
    pub(super) fn uncovered(&self, state: &SyncState, own: Position) -> Vec<MemberId> {
        state.needed(|member| self.is_covered(state, member, own))
    }

    /// Returns whether `own` contains every commit that a member has confirmed.
    fn is_covered(&self, state: &SyncState, member: MemberId, own: Position) -> bool {
        let Some(bound) = self.copy(member).bound else { return false };
        // A position that proves nothing (Q5) is still that of a copy.
        let mut seen = self
            .copies
            .iter()
            .flat_map(|copy| [copy.position, copy.bound, copy.heard])
            .flatten()
            .chain([own]);
        let is_disproved = member == state.primary
            && (self.attempt.lacks_comparison
                || seen.any(|copy| self.history.disproves_primary(state, bound, copy)));
        self.history.covers(own, bound) && !is_disproved
    }

    /// Returns the earliest position that is proven to contain every acknowledged commit. Later WAL was never acknowledged.
    pub(super) fn acknowledged_end(&self) -> Option<Position> {
        let bounds = self.copies.iter().filter_map(|copy| copy.bound);
        bounds.chain(self.history.state?.floor).filter(|end| self.proves(*end)).min()
    }

    /// Q13: returns whether a proven candidate asks to be elected without the newest timeline. The members on that timeline need
    /// a rewind afterwards, so the candidate does that only if none of them could serve instead.
    pub fn skips_timeline(&self, me: MemberId, own: Position) -> bool {
        let failed_in = self.copy(me).merit.failed_in;
        let runs_on_newer = self.placed(me).any(|(copy, at)| {
            let could_serve = copy.is_electable && copy.merit.failed_in <= failed_in;
            could_serve && at.lineage > own.lineage && !self.history.is_superseded(at.lineage)
        });
        if runs_on_newer {
            return false;
        }
        let Some((state, newest)) = self.history.state.zip(self.history.winners.last()) else { return false };
        if planted(Plant::SkippedTimelineBlocks) && newest.primary != state.primary {
            return false;
        }
        // A winner of a later term may have skipped the timeline before, and failed in its promotion.
        let was_skipped = newest.term < state.version.term;
        own.lineage < newest.lineage
            && (newest.primary == state.primary || was_skipped)
            && self.attempt.can_spare_primary
    }
}
