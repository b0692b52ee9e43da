//! Decides whether the WAL after a fork may contain an acknowledged commit. A proven election (Q3) rules that out only if the
//! new timeline began at or after the position of the proof.

use crate::MemberView;
use pgfo_events::loss::{Count, Divergence, LostCommits};
use pgfo_events::{Announcement, Lsn, SyncState, Term};

impl MemberView {
    /// Returns the term after which no election or promotion has lost an acknowledged commit.
    pub fn lossless_since(&self, state: &SyncState) -> Term {
        self.quorum_commit.short_forks.iter().copied().fold(state.lossless_since, Term::max)
    }

    /// Returns whether the WAL after this fork has no acknowledged commit.
    pub fn is_lossless_fork(&self, fork: Lsn) -> bool {
        let Some(state) = self.sync_state() else { return false };
        let is_proven = |term: Term| self.lossless_since(state) < term && term <= state.version.term;
        (self.winners_at(fork).next().is_some() || self.is_abandoned_fork(fork))
            && self.winners_at(fork).all(|winner| is_proven(winner.term))
    }

    /// R4: returns whether the local WAL after the fork, which was read from the history files, was part of a proof.
    pub(in crate::view) fn is_short_fork(&self, found: &Divergence) -> bool {
        let fork = found.fork;
        // The data may have followed a winner that a later election has skipped (Q13).
        let has_left = self.lineage().is_some_and(|own| own.timeline < found.timeline)
            && (found.timeline_begin == fork
                || self
                    .winners_at(fork)
                    .any(|it| it.lineage.timeline == found.timeline && Some(it.primary) != self.primary())
                || self.followed_promotion(found).is_some_and(|it| it.fork == fork));
        let missed = || self.sync_state()?.floor_after((self.lineage()?, fork));
        missed().is_some() && !has_left && !self.is_abandoned_fork(fork)
            || self.winners_at(fork).any(|winner| self.quorum_commit.short_forks.contains(&winner.term))
    }

    fn winners_at(&self, fork: Lsn) -> impl Iterator<Item = &Announcement> {
        self.winners.history.iter().filter(move |winner| winner.fork().is_some_and(|(_, at)| at == fork))
    }

    /// The state and the announcement of a term arrive in either order.
    pub(super) fn note_short_fork(&mut self) {
        let Some(state) = self.sync_state() else { return };
        let mut winners = self.winners.history.iter().rev();
        let Some(winner) = winners.find(|it| it.forked.is_some() && it.term <= state.version.term) else {
            return;
        };
        let (term, Some(floor), Some((parent, fork))) =
            (winner.term, state.floor_missed_by(winner), winner.fork())
        else {
            return;
        };
        if self.quorum_commit.short_forks.contains(&term) {
            return;
        }
        let member = winners.find(|it| it.lineage == parent).unwrap_or(winner).primary;
        let (bytes, count) = (floor.bytes_since(fork), Count::Uncounted);
        self.quorum_commit.short_forks.push(term);
        self.merge_loss(LostCommits { member, fork, term, bytes, count, acknowledged: false });
    }

    /// R5: the operator has no loss to acknowledge after a lossless fork.
    pub(super) fn close_unacknowledged_losses(&mut self) {
        let mut losses = core::mem::take(&mut self.winners.losses);
        for loss in losses.iter_mut().filter(|loss| !loss.acknowledged) {
            loss.acknowledged = self.is_lossless_fork(loss.fork);
        }
        self.winners.losses = losses;
    }
}
