//! Compares two histories (E3). Timelines form a tree, so a greater position need not contain a smaller one.

use crate::{Plant, planted};
use core::cmp::Ordering;
use pgfo_events::{Announcement, Lineage, Lsn, Position, SyncState};

/// How one history relates to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Same,
    /// It has all WAL of the other history, and more.
    Contains,
    /// The other history continues it.
    Behind,
    /// Each history has WAL that the other one lacks.
    Forked,
    /// The known announcements do not connect the two timelines.
    Unknown,
}

/// What a member knows about the timelines, and about the place of the acknowledged commits.
#[derive(Clone, Copy, Debug)]
pub struct History<'a> {
    pub winners: &'a [Announcement],
    /// The synchronous state that binds the election, or `None` with asynchronous replication.
    pub state: Option<&'a SyncState>,
}

impl History<'_> {
    /// Returns how the history that ends at `one` relates to the history that ends at `other`.
    pub fn relation(&self, one: Position, other: Position) -> Relation {
        let shared = self.path(one).find_map(|mine| {
            self.path(other).find(|theirs| theirs.lineage == mine.lineage).map(|theirs| (mine, theirs))
        });
        let Some((mine, theirs)) = shared else { return Relation::Unknown };
        match mine.lsn.cmp(&theirs.lsn) {
            Ordering::Equal if one == other => Relation::Same,
            Ordering::Equal | Ordering::Greater if theirs == other => Relation::Contains,
            Ordering::Equal | Ordering::Less if mine == one => Relation::Behind,
            _ => Relation::Forked,
        }
    }

    /// Returns the last position that the history up to `end` has in common with the newest winner's.
    pub fn shared_with_newest(&self, end: Position) -> Option<Position> {
        let newest = Position { lineage: self.winners.last()?.lineage, lsn: Lsn(u64::MAX) };
        self.path(end)
            .find_map(|mine| Some(self.path(newest).find(|it| it.lineage == mine.lineage)?.min(mine)))
    }

    /// Q3: returns `end` on the timeline that has written it. Damage can leave data on a timeline whose fork it no longer reaches.
    pub(super) fn written_at(&self, end: Position) -> Position {
        if planted(Plant::EndBeforeForkCounts) {
            return end;
        }
        let parent = self.path(end).skip(1).take_while(|fork| end.lsn < fork.lsn).last();
        parent.map_or(end, |fork| Position { lsn: end.lsn, ..fork })
    }

    /// Returns `end`, followed by the position at which its history leaves each earlier timeline.
    fn path(&self, end: Position) -> impl Iterator<Item = Position> {
        core::iter::successors(Some(end), |at| {
            let (lineage, lsn) = self.opener(at.lineage)?.fork()?;
            // A parent of the winner's own term, or the position 0, stands for an unknown fork.
            (lineage.opened < at.lineage.opened && lsn > Lsn(0)).then_some(Position { lineage, lsn })
        })
    }

    fn opener(&self, lineage: Lineage) -> Option<&Announcement> {
        self.winners.iter().find(|winner| winner.lineage == lineage && winner.forked.is_some())
    }

    /// Returns whether `own` has every commit of `copy` that may have been acknowledged. Of two histories that have forked, the one
    /// with the later timeline counts, because its election has already decided about the WAL of the other one.
    pub fn covers(&self, own: Position, copy: Position) -> bool {
        match self.relation(own, copy) {
            Relation::Same | Relation::Contains => true,
            Relation::Behind => false,
            Relation::Forked | Relation::Unknown => own.lineage > copy.lineage,
        }
    }

    /// Q3: returns whether `own` is the timeline of an earlier winner that forked before the state's floor.
    pub(super) fn forked_before_floor(&self, own: Lineage) -> bool {
        if planted(Plant::EarlyForkContainsFloor) {
            return false;
        }
        let Some((state, winner)) = self.state.zip(self.opener(own)) else { return false };
        let Some((floor, (lineage, lsn))) = state.floor.zip(winner.forked) else { return false };
        let fork = Position { lineage, lsn };
        let lacks_floor = fork < floor || self.relation(fork, floor) == Relation::Forked;
        lacks_floor
            && winner.primary != state.primary
            && own > floor.lineage
            && own.opened < state.version.term
    }

    /// Q13: returns whether no candidate on `lineage` can be proven, so that its WAL does not count in a comparison.
    pub fn is_superseded(&self, lineage: Lineage) -> bool {
        if planted(Plant::SkippedTimelineBlocks) {
            return false;
        }
        self.forked_before_floor(lineage)
    }

    /// Q3: returns whether `copy` shows that the state's primary, which reports `end`, has lost WAL. PostgreSQL sends only WAL
    /// that it has flushed, so no other member is ahead of a primary on that primary's own timeline.
    pub(crate) fn disproves_primary(&self, state: &SyncState, end: Position, copy: Position) -> bool {
        if planted(Plant::PrimaryNeverBehind) {
            return false;
        }
        let wrote = self.winners.iter().any(|w| w.primary == state.primary && w.lineage == end.lineage);
        // E16: the election that set this floor has already decided about the WAL after it.
        let is_decided = state.floor == Some(end)
            && self
                .winners
                .iter()
                .all(|winner| winner.term < state.version.term && winner.lineage <= end.lineage);
        !is_decided && wrote && copy.lineage == end.lineage && copy > end
    }
}
