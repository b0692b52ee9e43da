//! What the elections say about the WAL of a store: which part of it a winner has, and whether the rest may contain an acknowledged
//! commit (Q9).

use crate::{MemberView, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Announcement, Lineage, Lsn, SyncState, SystemId, Term};

/// The history that a store's WAL belongs to.
#[derive(Clone, Copy, Debug)]
pub struct StoredHistory {
    pub system_id: SystemId,
    pub newest: Option<Lineage>,
}

/// Why stored WAL that a winner lacks may contain an acknowledged commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    HistoryReplaced,
    /// The primary has lost WAL that it had sent.
    PrimaryWentBack,
    /// A standby was promoted before the position with which it was elected.
    ShortFork,
    /// The store was confirming commits, and the election has not compared its position.
    Confirmed,
    /// A later election is not known to have kept every acknowledged commit.
    Unproven,
}

/// Returns the term that a store's WAL counts under, if the event log knew the primary of `recovered` when the daemon started. Terms
/// start over once every log is lost, so a later term is replaced by one that no election proves anything about.
pub fn term_of_store(written: Term, recovered: Term) -> Term {
    if planted(Plant::StoreTrustsForgottenTerm) {
        return written;
    }
    if written > recovered { Term(u64::MAX) } else { written }
}

impl MemberView {
    /// Returns why a store must keep the WAL after `shared`, which the winner lacks, or `None` if it may drop that WAL. The primary of
    /// the term `written` had all stored WAL.
    pub fn doubt_about_store(
        &self,
        winner: &Announcement,
        stored: Option<StoredHistory>,
        shared: Lsn,
        written: Term,
    ) -> Option<Doubt> {
        if planted(Plant::StoreDropsDoubtedWal) {
            return None;
        }
        let checked =
            |state: &SyncState| SyncState { lossless_since: self.lossless_since(state), ..state.clone() };
        let state = self.quorum_commit.state.as_deref().map(checked);
        let doubt = Ancestry { winner, history: &self.winners.history }.doubt(
            stored,
            shared,
            written,
            state.as_ref(),
        );
        if planted(Plant::ListedStoreDropsWal) {
            return doubt;
        }
        // Q3: a proof trusts the primary's data, which may have been restored unnoticed.
        doubt.or(self.quorum_commit.listed_in.contains(&written).then_some(Doubt::Confirmed))
    }
}

/// A winner, and the winners before it that this member knows, the oldest first.
pub struct Ancestry<'a> {
    pub winner: &'a Announcement,
    pub history: &'a [Announcement],
}

impl Ancestry<'_> {
    /// Returns the lineages from which the winner's lineage is known to descend, each with its end.
    pub fn forks(&self) -> Vec<(Lineage, Lsn)> {
        let (mut line, mut forks) = (self.winner.lineage, Vec::new());
        for earlier in core::iter::once(self.winner).chain(self.history.iter().rev()) {
            // A parent that was opened in the winner's own term stands for an unknown parent.
            let is_parent = |(parent, _): &(Lineage, Lsn)| {
                earlier.lineage == line && Term(0) < parent.opened && parent.opened < line.opened
            };
            if let Some((parent, at)) = earlier.fork().filter(is_parent) {
                forks.push((parent, at));
                line = parent;
            }
        }
        forks
    }

    /// Returns whether the winner's data is unrelated to the stored WAL, even if the timelines have the same numbers.
    pub fn replaces(&self, stored: StoredHistory) -> bool {
        let opened = stored.newest.map(|lineage| lineage.opened);
        let replaced_since = |it: &Announcement| it.replaces_history() && Some(it.lineage.opened) > opened;
        let is_replaced = self.winner.replaces_history() || self.history.iter().any(replaced_since);
        stored.system_id != self.winner.system_id || is_replaced && stored.newest != Some(self.winner.lineage)
    }

    fn doubt(
        &self,
        stored: Option<StoredHistory>,
        shared: Lsn,
        written: Term,
        state: Option<&SyncState>,
    ) -> Option<Doubt> {
        if stored.is_some_and(|stored| self.replaces(stored)) {
            return Some(Doubt::HistoryReplaced);
        }
        // A primary sends only WAL that it has flushed, so its own copy is never the shorter one.
        let parent = self.winner.fork().map(|(parent, _)| parent);
        let wrote_parent =
            |it: &Announcement| it.primary == self.winner.primary && Some(it.lineage) == parent;
        if stored.and_then(|stored| stored.newest) == parent && self.history.iter().any(wrote_parent) {
            return Some(Doubt::PrimaryWentBack);
        }
        let is_short = |line: Lineage| {
            state.is_some_and(|state| state.floor_after((line, shared)).is_some())
                || self.forks().iter().any(|(parent, announced)| *parent == line && shared < *announced)
        };
        if stored.and_then(|stored| stored.newest).is_some_and(is_short) {
            return Some(Doubt::ShortFork);
        }
        let is_proven = state.is_some_and(|state| {
            let terms = state.lossless_since..=self.winner.term;
            state.policy.is_quorum() && terms.contains(&written) && self.winner.term <= state.version.term
        });
        (!is_proven).then_some(Doubt::Unproven)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::{MemberId, Position, SyncPolicy, SyncRule, SyncVersion, Timeline};

    #[test]
    fn only_lossless_elections_prove_that_wal_after_a_fork_was_not_acknowledged() {
        let lineage = |number: u32| Lineage { opened: Term(number.into()), timeline: Timeline(number) };
        let won = |number: u32, primary, forked| Announcement {
            term: Term(number.into()),
            primary: MemberId(primary),
            lineage: lineage(number),
            forked,
            system_id: SystemId(7),
        };
        let stored = StoredHistory { system_id: SystemId(7), newest: Some(lineage(1)) };
        let keeps_after = |shared, floor, history: &[Announcement], written, (since, term)| {
            let state = SyncState {
                version: SyncVersion { term: Term(term), number: 9 },
                primary: MemberId(1),
                policy: SyncPolicy { standbys: 1, ..SyncPolicy::default() },
                rule: SyncRule::ALONE,
                floor: Some(Position { lineage: lineage(1), lsn: Lsn(floor) }),
                reached: 1,
                lossless_since: Term(since),
            };
            let ancestry = Ancestry { winner: history.last().unwrap(), history };
            ancestry.doubt(Some(stored), Lsn(shared), Term(written), Some(&state)).is_some()
        };
        let keeps = |history: &[Announcement], written, terms| keeps_after(500, 500, history, written, terms);
        let (first, fork) = (won(1, 0, None), Some((lineage(1), Lsn(500))));
        let failover = [first, won(3, 1, fork)];
        assert!(!keeps(&failover, 1, (1, 3)));
        // The timeline began before the floor, or before the announced fork.
        assert!(keeps_after(500, 501, &failover, 1, (1, 3)) && keeps_after(499, 400, &failover, 1, (1, 3)));
        // The winner's state has not arrived, or the operator has accepted a loss.
        assert!(keeps(&failover, 1, (1, 1)) && keeps(&failover, 1, (3, 3)));
        // Only the elections after the WAL was written count.
        assert!(keeps(&failover, 1, (2, 3)) && !keeps(&failover, 2, (2, 3)));
        assert!(keeps(&[first, won(3, 0, fork)], 1, (1, 3)));
        assert!(keeps(&[first, Announcement { system_id: SystemId(8), ..won(3, 1, fork) }], 1, (1, 3)));
        let replaced = won(2, 1, Some(Announcement::NO_PARENT));
        assert!(keeps(&[first, replaced, won(3, 1, Some((lineage(2), Lsn(900))))], 1, (1, 3)));
    }
}
