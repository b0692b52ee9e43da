//! The positions of the local data, and the place of its timeline among those of the winners (E2 to E5).
//! A timeline number alone never identifies a timeline history.

use super::{HISTORY_MAX, MemberView};
use crate::{BootNanos, Change, Plant, planted};
use pgfo_events::{Announcement, Answer, Frozen, Lineage, MemberId, Position, Term, Timeline, Verdict};

impl MemberView {
    /// Returns the local PostgreSQL's answer, if it is up.
    pub fn answer(&self) -> Option<&Answer> {
        match self.local.runs {
            Some(false) => None,
            _ => self.local.answer.as_ref(),
        }
    }

    /// Returns whether the local position counts (E4): the WAL receiver has run since the postmaster started, or replay has
    /// reached the end of local WAL.
    pub fn settled(&self) -> bool {
        if planted(Plant::UnsettledCounts) {
            return self.answer().is_some();
        }
        self.answer()
            .is_some_and(|a| self.local.receiver_ran_in == Some(a.postmaster_started) || a.waits_for_wal)
    }

    /// Returns whether another member is the primary, while the local data still has the history that this member wrote.
    pub(crate) fn is_replaced_primary(&self) -> bool {
        let wrote = |it: &Announcement| it.primary == self.me() && Some(it.lineage) == self.lineage();
        self.applies(Change::ReplacedPrimaryReturnsAtOnce)
            && self
                .announced()
                .is_some_and(|it| it.primary != self.me() && Some(it.lineage) != self.lineage())
            && self.winners.history.iter().any(wrote)
    }

    /// Returns the approximate position, which is used only to rank candidates (E1).
    pub fn rough_position(&self) -> Option<Position> {
        if self.diverged() || self.is_unidentified() {
            return None;
        }
        let answer = self.answer()?;
        Some(Position { lineage: self.lineage_on(answer.timeline)?, lsn: self.intact_until(answer.lsn()?) })
    }

    /// Returns the local standby's position when it last answered this process, even if it is no longer running.
    pub fn last_position(&self) -> Option<Position> {
        let answer = self.instance.last_answer.filter(|_| !self.diverged() && !self.is_unidentified())?;
        Some(Position { lineage: self.lineage_on(answer.timeline)?, lsn: answer.lsn()? })
    }

    /// Returns the position for a pre-vote response. This is the approximate position, or the earlier position of a restarted
    /// standby that has not settled, because that WAL is on its disk (E4, E5). The other members wait for such a standby. They
    /// do not wait for one that was stopped long ago, or whose promotion has just failed.
    pub fn reported_position(&self) -> Option<Position> {
        let rough = self.rough_position().max(self.written_position());
        let lately = self.now.nanos_since(self.instance.answered_at) <= self.settings.lease_duration.0;
        let starts = self.local.runs == Some(true) || lately;
        if self.settled() || !starts || self.promotion_failed_lately() {
            return rough;
        }
        rough.max(self.last_position())
    }

    /// Returns the last position of a PostgreSQL instance that is starting or about to start (E12). All WAL that it wrote or
    /// received is on its disk. This excludes an instance that has been down for longer than the other members wait. It also
    /// excludes a primary that died while they could reach it, because they then elect immediately.
    fn written_position(&self) -> Option<Position> {
        let lineage = self.lineage().filter(|_| self.leadership.tenure.is_none())?;
        let was = self.announced().filter(|a| a.primary == self.me());
        // The last reported position is a heartbeat old.
        let said = self.primary_status.primary_lsn.filter(|(term, _)| was.is_some_and(|a| a.term == *term));
        let lsn = said.map(|(_, lsn)| lsn).max(self.data.left_at)?;
        let lately = |at: BootNanos| self.now.nanos_since(at) <= self.settings.lease_duration.0;
        let starts = self.local.runs == Some(true)
            || self.leadership.cut_off_at.is_some_and(lately)
            || self.data.left_at.is_some() && lately(self.started_at);
        let counts = starts && !self.settled() && !self.diverged() && !self.promotion_failed_lately();
        counts.then_some(Position { lineage, lsn })
    }

    /// Returns the frozen position for a term, if it was observed and counts (E2, E4).
    pub fn frozen_position(&self, term: Term) -> Option<Position> {
        let freeze = self.voting.freeze.as_ref().filter(|f| f.term >= term)?;
        if planted(Plant::PreVotePositionCounts) {
            return self.rough_position();
        }
        let Frozen { system_id, lsn, settled, timeline, .. } = freeze.outcome.as_ref()?.frozen()?;
        let expected = if planted(Plant::FrozenSystemUnchecked) { None } else { self.system_id() };
        // The data directory may have been replaced since the last probe.
        if expected.is_some_and(|id| id != system_id) {
            return None;
        }
        if !settled || self.diverged() || self.is_unidentified() {
            return None;
        }
        Some(Position { lineage: self.lineage_on(timeline)?, lsn: self.intact_until(lsn?) })
    }

    /// Returns the observed position at which the current freeze stopped the standby (E2).
    pub fn frozen_at(&self) -> Option<Frozen> {
        self.voting.freeze.as_ref()?.outcome.as_ref()?.frozen()
    }

    /// E3: returns the timeline history of local data that was seen on a timeline. PostgreSQL may have switched to a winner's
    /// timeline before the daemon confirmed it. But a timeline number identifies a history only for data that came from that
    /// winner, because another member may have been promoted to the same number and never announced.
    pub(crate) fn lineage_on(&self, seen: Option<Timeline>) -> Option<Lineage> {
        let mine = self.lineage()?;
        let Some(timeline) = seen.filter(|t| *t > mine.timeline) else { return self.ancestor() };
        let by_number = planted(Plant::TimelineNumberTrusted) || planted(Plant::DivergedFollows);
        let anybody = by_number.then_some(&self.winners.history).into_iter().flatten();
        let attached = self.winners.history.iter().find(|a| Some(a.term) == self.data.attached);
        let mut sources = attached.into_iter().chain(self.sent_by()).chain(anybody);
        sources.find_map(|w| self.line_under(w.lineage, timeline)).filter(|l| l.opened > mine.opened)
    }

    /// Returns the lineage with this timeline number among `tip` and its ancestors.
    pub(crate) fn line_under(&self, tip: Lineage, timeline: Timeline) -> Option<Lineage> {
        let mut line = tip;
        for winner in self.winners.history.iter().rev() {
            if line.timeline <= timeline {
                break;
            }
            if winner.lineage == line
                && let Some((parent, _)) = winner.forked
            {
                line = parent;
            }
        }
        (line.timeline == timeline).then_some(line)
    }

    /// Returns the member from which the local WAL receiver streams, while there is a receiver.
    pub fn sender(&self) -> Option<MemberId> {
        self.answer().filter(|a| a.receiver).and(self.local.sender)
    }

    /// Returns the last known win of the member from which the local instance streams, or streamed until the freeze that has
    /// just completed. After a freeze the receiver has exited, and later that sender may hold another member's data (E3).
    fn sent_by(&self) -> Option<&Announcement> {
        let lately = |at: BootNanos| self.now.nanos_since(at) <= 2 * self.settings.freeze_timeout.0;
        let until_frozen = self.data.just_frozen && self.data.streamed_until_frozen.is_some_and(lately);
        let sender = self.sender().or(self.local.sender.filter(|_| until_frozen))?;
        self.winners.history.iter().rev().find(|a| a.primary == sender)
    }

    /// Returns whether the local instance streams on this winner's timeline and the streamed WAL is known to be the winner's
    /// history, whatever the data was before. The instance was ordered to follow the winner, or the operator set it up that way
    /// (E3).
    pub fn streams_line_of(&self, winner: &Announcement) -> bool {
        let Some(answer) = self.answer().filter(|a| a.streaming) else { return false };
        answer.timeline == Some(winner.lineage.timeline)
            && (self.sender() == Some(winner.primary)
                || !self.diverged() && self.lineage_on(answer.timeline) == Some(winner.lineage))
    }

    /// Returns the first primary. It either was already a primary, or was named by the operator and promoted when no timeline
    /// history was known.
    fn first_winner(&self) -> Option<&Announcement> {
        let begins = |a: &&Announcement| a.forked.is_none_or(|(parent, _)| parent.opened == Term(0));
        self.winners.history.first().filter(begins).filter(|a| a.lineage.opened == a.term)
    }

    /// Returns whether some winners are known, but not all of those that opened an ancestor of the newest timeline. A member
    /// that was away learns of the newest winner first (E3). Winners that continued an existing timeline may be missing.
    pub fn misses_winners(&self) -> bool {
        let Some(newest) = self.winners.history.last().filter(|_| self.winners.history.len() < HISTORY_MAX)
        else {
            return false;
        };
        let mut line = newest.lineage;
        while line.opened > Term(0) {
            let opened = self.winners.history.iter().find(|a| a.lineage == line && a.term == line.opened);
            let Some(winner) = opened else { return true };
            match winner.forked {
                // A parent that was opened in the winner's own term stands for an unknown parent.
                Some((parent, _)) if parent.opened < line.opened => line = parent,
                Some(_) | None => return false,
            }
        }
        false
    }

    /// Returns the announced primary, if it is another member that answers and holds its lease.
    pub fn leading_peer(&self) -> Option<Announcement> {
        let winner = self.announced().filter(|winner| winner.primary != self.me())?;
        let is_leased =
            !self.leases() || self.heartbeat(winner.primary).is_some_and(|it| it.lease_left.is_some());
        (self.primary_status.verdict == Verdict::Reachable && (is_leased || self.pause_known().is_some()))
            .then_some(*winner)
    }

    /// R3: returns the primary with whose WAL the standby's may be compared now.
    pub fn history_to_compare(&self) -> Option<Announcement> {
        let winner = self.leading_peer()?;
        // During a pause the operator may replace the primary's data, so it may not be the cluster's history. A standby that is
        // about to follow is compared all the same, because its stream would overwrite the evidence.
        let is_paused = self.pause_known().is_some() && !self.awaits_comparison();
        // O5: the mark of a divergence would outlast the abandonment of the takeover, and the event log knows it anyway.
        let is_known = self.is_left_behind() && self.sender() != Some(winner.primary);
        (!is_paused && !is_known && !self.origin().is_foreign()).then_some(winner)
    }

    /// E3: returns whether only the WAL can show that the frozen standby may follow. Promotions that no log remembers may have used
    /// its timeline ID twice.
    pub fn awaits_comparison(&self) -> bool {
        if planted(Plant::TimelineNumberTrusted) {
            return false;
        }
        self.frozen_at().is_some_and(|it| it.timeline > Some(Timeline(1)))
            && self.lineage().is_none()
            && !self.diverged()
            && self.before_any_fork()
    }

    /// Returns whether the local data is on a timeline whose number no promotion under pgfo can have used a second time.
    pub fn before_any_fork(&self) -> bool {
        let frozen = self.frozen_at().and_then(|f| f.timeline);
        let seen = self.answer().and_then(|a| a.timeline).max(frozen);
        // If the first primary was promoted, it created its timeline number itself.
        let earlier = |seen: Timeline, first: &Announcement| match first.forked {
            Some(_) => seen < first.lineage.timeline,
            None => seen <= first.lineage.timeline,
        };
        seen.zip(self.first_winner()).is_some_and(|(seen, first)| earlier(seen, first))
    }

    /// E3: returns whether the standby was seen on a timeline that no winner announced.
    pub(crate) fn on_unknown_timeline(&self) -> bool {
        if self.lineage().is_none() {
            return false;
        }
        let frozen = self.frozen_at().and_then(|f| f.timeline);
        let seen = self.answer().filter(|a| a.in_recovery).and_then(|a| a.timeline).max(frozen);
        self.lineage_on(seen).is_none()
    }

    /// Returns how many bytes this member is behind the primary's last reported position.
    pub fn behind_bytes(&self) -> Option<u64> {
        let (term, heard) = self.primary_status.primary_lsn?;
        if term != self.announced_term() {
            return None;
        }
        // A frozen position is more recent than the last probe.
        let frozen = self.frozen_at().and_then(|f| f.lsn);
        Some(heard.bytes_since(self.intact_until(self.answer()?.lsn().max(frozen)?)))
    }

    /// Returns how many bytes the local data extends past the fork from the announced history. It is 0 if the standby can
    /// follow the announced primary as it is.
    pub fn past_fork_bytes(&self) -> Option<u64> {
        if self.diverged() {
            // E3: the data may be on a timeline that no winner announced, even if the timeline number looks right.
            return None;
        }
        let newest = self.announced()?;
        // A frozen position is more recent than the last probe, and does not advance (E2).
        let frozen = self.frozen_at();
        let lsn = self.answer()?.lsn().max(frozen.and_then(|f| f.lsn))?;
        let mine = self.lineage_on(self.answer()?.timeline.max(frozen.and_then(|f| f.timeline)))?;
        if mine == newest.lineage {
            return Some(0);
        }
        let mut line = newest.lineage;
        for winner in self.winners.history.iter().rev() {
            if winner.lineage != line {
                continue;
            }
            let Some((parent, at)) = winner.forked else { continue };
            if parent == mine {
                return Some(lsn.bytes_since(at));
            }
            line = parent;
        }
        None
    }
}
