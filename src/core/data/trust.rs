//! Q5: assesses whether the local data still has the WAL that it has confirmed.

use super::state::Transition;
use crate::{BootNanos, MemberView, Plant, planted};
use pgfo_events::{Announcement, Answer, Lsn, MemberId, Position, SyncReport, SyncRule, Term, Unelectable};

/// PostgreSQL flushes each segment before it begins the next one, so at most one segment of the default size counts as unflushed.
const UNFLUSHED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Whether the local data still has the WAL that it has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    Intact,
    /// Replay stops before this position, up to which the member may have confirmed commits (E18).
    Damaged {
        until: Position,
    },
    /// The data may lack an unknown amount of WAL.
    MayHaveGoneBack,
}

impl MemberView {
    pub fn trust(&self) -> Trust {
        if self.may_have_gone_back() {
            return Trust::MayHaveGoneBack;
        }
        self.damaged_until().map_or(Trust::Intact, |until| Trust::Damaged { until })
    }

    const fn may_have_gone_back(&self) -> bool {
        self.data.state.gone_back.is_some()
    }

    /// Returns a position that the local data is known to have had on disk.
    pub const fn durable_position(&self) -> Option<Position> {
        self.data.state.high_water
    }

    /// Returns whether this member has confirmed no commit after `end`, at which its WAL ends now.
    pub(crate) fn is_bound(&self, end: Position) -> bool {
        !self.may_have_gone_back() && self.durable_position().is_none_or(|known| end >= known)
    }

    /// Returns whether a probe of the primary that began at this time shows how far doubted data has to catch up.
    pub(crate) fn awaits_target(&self, asked_at: BootNanos) -> bool {
        self.data.state.gone_back.is_some_and(|gone| gone.until.is_none() && gone.since <= asked_at)
    }

    /// Folds the flush position of the local instance, which accepts writes.
    pub(crate) fn see_flushed(&mut self, report: &SyncReport) {
        if let Some(lineage) = self.lineage()
            && self.leadership.tenure == Some(self.announced_term())
        {
            let at = Position { lineage, lsn: report.wal_end };
            self.data.state.apply(Transition::Flushed { at, is_replicated: report.setting.count() > 0 });
        }
    }

    /// Folds this member's announcement. A promotion flushes the WAL before its fork.
    pub(crate) fn see_own_announcement(&mut self, winner: &Announcement) {
        self.data.state.apply(Transition::Announced(winner.lineage));
        if winner.lineage.opened == winner.term {
            let lsn = winner.fork().map_or(Lsn(0), |(_, at)| at);
            let at = Position { lineage: winner.lineage, lsn };
            self.data.state.apply(Transition::Flushed { at, is_replicated: false });
        }
    }

    /// Returns whether the WAL from `hole` to `end` is what a power cut left of this former primary's unflushed writes. Those have
    /// no acknowledged commit. A faulty disk can leave the same hole, so if any standby is listed, the positions of the standbys
    /// decide instead (Q3).
    pub(crate) fn is_torn_end(&self, hole: Lsn, end: Position) -> bool {
        let Some((written, state)) = self.data.state.written.zip(self.binding_sync_state()) else {
            return false;
        };
        let was_unflushed = written.flushed.lineage == end.lineage
            && (written.flushed.lsn <= hole || planted(Plant::FlushedDamageIsEnd))
            && end.lsn.bytes_since(hole) <= UNFLUSHED_BYTES_MAX;
        written.may_be_torn
            && was_unflushed
            && state.primary == self.me()
            && state.rule == SyncRule::ALONE
            && (!written.is_replicated
                || self.settings.others().all(|it| !self.votes(it) || self.shows_its_wal(it)))
    }

    /// Returns whether an election sees the end of a member's WAL, and would notice a copy that is ahead of the primary.
    fn shows_its_wal(&self, member: MemberId) -> bool {
        self.heartbeat(member).is_some_and(|heard| {
            !matches!(heard.electable, Err(Unelectable::PostgresDown | Unelectable::Unsettled))
        })
    }

    /// Q3: returns the last term in which this member was proven, and its position then.
    pub(crate) const fn last_proof(&self) -> Option<(Term, Position)> {
        self.data.state.proven
    }

    /// Q3: returns the position with which this member was proven in a term.
    pub(crate) fn proven_in(&self, term: Term) -> Option<Position> {
        let (proven, at) = self.last_proof()?;
        (proven == term).then_some(at)
    }

    /// Returns whether this member has every acknowledged commit because it recorded the newest state.
    pub fn has_all_commits_as_primary(&self) -> bool {
        let known = self.data.state.high_water.map(|position| position.lsn);
        // E16: on another timeline, the same position may be that of other WAL.
        let is_own = !self.diverged() || self.verified_fork().is_some_and(|(_, fork)| self.is_bound(fork));
        let is_intact =
            is_own && self.trust() == Trust::Intact && self.answer().and_then(Answer::lsn) >= known;
        let is_primary = self.sync_state().is_some_and(|state| state.primary == self.me());
        if planted(Plant::PrimaryNeverBehind) {
            return is_intact && is_primary;
        }
        is_intact && is_primary && self.members_ahead().next().is_none()
    }
}
