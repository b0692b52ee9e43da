//! Where the local data stands: its line of history, its positions, and whether it left the announced
//! history (E2 to E5). A timeline's number alone never says whose line it is.

use super::{HISTORY_MAX, MemberView};
use crate::core::{BootNanos, Plant, planted};
use crate::events::{
    Announcement, Answer, Frozen, HistoryCheck, Lineage, MemberId, Position, Term, Timeline,
};

impl MemberView {
    /// Returns the local PostgreSQL's answer, if it is up.
    pub fn answer(&self) -> Option<&Answer> {
        match self.local.runs {
            Some(false) => None,
            _ => self.local.answer.as_ref(),
        }
    }

    /// Returns whether the local position counts (E4): its receiver ran since the postmaster
    /// started, or replay has reached the end of local WAL.
    pub fn settled(&self) -> bool {
        if planted(Plant::UnsettledCounts) {
            return self.answer().is_some();
        }
        self.answer()
            .is_some_and(|a| self.local.receiver_ran_in == Some(a.postmaster_started) || a.waits_for_wal)
    }

    /// Returns the rough position: it only orders candidates (E1).
    pub fn rough_position(&self) -> Option<Position> {
        if self.diverged() || self.is_unshown() {
            return None;
        }
        let answer = self.answer()?;
        Some(Position { lineage: self.lineage_on(answer.timeline)?, lsn: answer.lsn()? })
    }

    /// Returns where the local standby stood when it last answered this process, though nothing of it may run.
    pub fn last_position(&self) -> Option<Position> {
        let answer = self.last_answer.filter(|_| !self.diverged() && !self.is_unshown())?;
        Some(Position { lineage: self.lineage_on(answer.timeline)?, lsn: answer.lsn()? })
    }

    /// Returns the position that a testimony tells: the rough one, or where a standby stood that was started anew and has
    /// not settled, for that WAL is on its disk (E4, E5). Others wait for it: not for one that was stopped long ago, nor for
    /// one whose promotion just failed.
    pub fn position_told(&self) -> Option<Position> {
        let rough = self.rough_position().max(self.written_position());
        let lately = self.now.nanos_since(self.answered_at) <= self.settings.lease_duration.0;
        let starts = self.local.runs == Some(true) || lately;
        if self.settled() || !starts || self.promotion_failed_lately() {
            return rough;
        }
        rough.max(self.last_position())
    }

    /// Where a PostgreSQL stood that is about to start, or starts (E12): all that it wrote or received is on its disk. Not one
    /// that is down for longer than others wait, nor a primary that died while they heard it: they elect at once.
    fn written_position(&self) -> Option<Position> {
        let lineage = self.lineage.filter(|_| self.tenure.is_none())?;
        let was = self.announced().filter(|a| a.primary == self.me());
        // What it said last is a heartbeat old.
        let said = self.primary_lsn.filter(|(term, _)| was.is_some_and(|a| a.term == *term));
        let lsn = said.map(|(_, lsn)| lsn).max(self.left_at)?;
        let lately = |at: BootNanos| self.now.nanos_since(at) <= self.settings.lease_duration.0;
        let starts = self.local.runs == Some(true)
            || self.cut_off_at.is_some_and(lately)
            || self.left_at.is_some() && lately(self.started_at);
        let counts = starts && !self.settled() && !self.diverged() && !self.promotion_failed_lately();
        counts.then_some(Position { lineage, lsn })
    }

    /// Returns the frozen position for a term, if it was observed and counts (E2, E4).
    pub fn frozen_position(&self, term: Term) -> Option<Position> {
        let freeze = self.freeze.as_ref().filter(|f| f.term >= term)?;
        if planted(Plant::PreVotePositionCounts) {
            return self.rough_position();
        }
        match freeze.outcome.as_ref()?.frozen()? {
            Frozen { lsn: Some(lsn), settled: true, timeline, .. }
                if !self.diverged() && !self.is_unshown() =>
            {
                Some(Position { lineage: self.lineage_on(timeline)?, lsn })
            }
            _ => None,
        }
    }

    /// Returns where a freeze that stands was observed to have stopped (E2).
    pub fn frozen_at(&self) -> Option<Frozen> {
        self.freeze.as_ref()?.outcome.as_ref()?.frozen()
    }

    /// E3: the line of history of local data that was seen on a timeline. PostgreSQL may have switched
    /// to a winner's before the daemon confirmed it; but a number says which line only of data that came
    /// from that winner: another member may have been promoted to the same number and never announced.
    fn lineage_on(&self, seen: Option<Timeline>) -> Option<Lineage> {
        let mine = self.lineage?;
        let Some(timeline) = seen.filter(|t| *t > mine.timeline) else { return Some(mine) };
        let by_number = planted(Plant::TimelineNumberTrusted) || planted(Plant::DivergedFollows);
        let anybody = by_number.then_some(&self.history).into_iter().flatten();
        let attached = self.history.iter().find(|a| Some(a.term) == self.attached);
        let mut sources = attached.into_iter().chain(self.sent_by()).chain(anybody);
        sources.find_map(|w| self.line_under(w.lineage, timeline)).filter(|l| l.opened > mine.opened)
    }

    /// Returns the line of a timeline number among a line and those it came off.
    fn line_under(&self, tip: Lineage, timeline: Timeline) -> Option<Lineage> {
        let mut line = tip;
        for winner in self.history.iter().rev() {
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

    /// Whom the local WAL receiver streams from, while there is one.
    pub fn sender(&self) -> Option<MemberId> {
        self.answer().filter(|a| a.receiver).and(self.local.sender)
    }

    /// The last win that is known of whom the local PostgreSQL streams from, or did until it was frozen just now: then its
    /// receiver has ended, and later it may be another's data that this sender has (E3).
    fn sent_by(&self) -> Option<&Announcement> {
        let lately = |at: BootNanos| self.now.nanos_since(at) <= 2 * self.settings.freeze_timeout.0;
        let until_frozen = self.just_frozen && self.streamed_until_frozen.is_some_and(lately);
        let sender = self.sender().or(self.local.sender.filter(|_| until_frozen))?;
        self.history.iter().rev().find(|a| a.primary == sender)
    }

    /// Returns whether the local PostgreSQL streams on the line of this winner, and what it streams is known to
    /// be that line, whatever its data was before: told to follow it, or set up so by the operator (E3).
    pub fn streams_line_of(&self, winner: &Announcement) -> bool {
        let Some(answer) = self.answer().filter(|a| a.streaming) else { return false };
        answer.timeline == Some(winner.lineage.timeline)
            && (self.sender() == Some(winner.primary)
                || !self.diverged() && self.lineage_on(answer.timeline) == Some(winner.lineage))
    }

    /// The first primary: it went on as it was, or it was promoted by name where no line was known.
    fn first_winner(&self) -> Option<&Announcement> {
        let begins = |a: &&Announcement| a.forked.is_none_or(|(parent, _)| parent.opened == Term(0));
        self.history.first().filter(begins).filter(|a| a.lineage.opened == a.term)
    }

    /// Returns whether winners are known, but not all that opened a line which the newest came off: who was away hears
    /// of the newest first (E3). Winners who went on with a line that there was may be missing.
    pub fn misses_winners(&self) -> bool {
        let Some(newest) = self.history.last().filter(|_| self.history.len() < HISTORY_MAX) else {
            return false;
        };
        let mut line = newest.lineage;
        while line.opened > Term(0) {
            let opened = self.history.iter().find(|a| a.lineage == line && a.term == line.opened);
            let Some(winner) = opened else { return true };
            match winner.forked {
                // A parent of its own term is one that nobody knew.
                Some((parent, _)) if parent.opened < line.opened => line = parent,
                Some(_) | None => return false,
            }
        }
        false
    }

    /// Returns whether the local data is on a timeline that no promotion under pgfo can have made twice.
    pub fn before_any_fork(&self) -> bool {
        let frozen = self.frozen_at().and_then(|f| f.timeline);
        let seen = self.answer().and_then(|a| a.timeline).max(frozen);
        // Where the first primary was promoted, it made its timeline's number itself.
        let earlier = |seen: Timeline, first: &Announcement| match first.forked {
            Some(_) => seen < first.lineage.timeline,
            None => seen <= first.lineage.timeline,
        };
        seen.zip(self.first_winner()).is_some_and(|(seen, first)| earlier(seen, first))
    }

    /// Returns whether its line can't be told from what is known, though more may be heard: winners are missing, or one
    /// was not announced yet whose WAL came first (E3).
    pub fn in_doubt(&self) -> bool {
        !self.left_history()
            && (self.misses_winners() || self.on_unknown_timeline() || self.has_former_data())
    }

    /// E3: the standby was seen on a timeline that nobody announced.
    fn on_unknown_timeline(&self) -> bool {
        if self.lineage.is_none() {
            return false;
        }
        let frozen = self.frozen_at().and_then(|f| f.timeline);
        let seen = self.answer().filter(|a| a.in_recovery).and_then(|a| a.timeline).max(frozen);
        self.lineage_on(seen).is_none()
    }

    /// Returns whether the data has left the announced history, or is on a timeline that no winner announced (E3, E13).
    pub fn diverged(&self) -> bool {
        if planted(Plant::DivergedFollows) {
            return false;
        }
        self.left_history() || self.on_unknown_timeline() || self.has_other_data()
    }

    /// R3: whether nothing but a rejoin can tell that the data is on the announced history again.
    pub fn needs_rejoin(&self) -> bool {
        // The lines that the newest came off have lower numbers.
        let beside = |(mine, newest): (Lineage, &Announcement)| {
            mine != newest.lineage && mine.timeline >= newest.lineage.timeline
        };
        let left = self.left_history()
            || self.has_other_data()
            || self.lineage.zip(self.announced()).is_some_and(beside);
        // Only the winner's own stream tells the line afterwards.
        let direct = self.sender().is_none_or(|sender| self.primary() == Some(sender));
        left && direct && self.tenure.is_none() && !planted(Plant::RejoinForgotten)
    }

    pub(super) fn see_history(&mut self, check: &HistoryCheck) {
        match check {
            HistoryCheck::Foreign { why } => self.foreign_history = Some(why.clone()),
            HistoryCheck::Replaced if self.foreign_history.is_some() => self.forget_line(),
            HistoryCheck::Replaced | HistoryCheck::Matches { .. } => {}
        }
    }

    /// R3: the data was replaced, so its line is learned again as with a new log.
    pub(super) fn forget_line(&mut self) {
        (self.lineage, self.strayed, self.promotion_ordered) = (None, false, None);
        self.foreign_history = None;
    }

    /// Returns whether the data is known to be off the announced history, whatever its timeline's number.
    pub fn left_history(&self) -> bool {
        // The line that it opened tells as well that it was announced: that winner may be forgotten since (E9).
        let opened = |term| self.lineage.is_some_and(|line| line.opened == term);
        let announced =
            |term| opened(term) || self.history.iter().any(|a| a.term == term && a.primary == self.me());
        let ordered = self.promotion_ordered.filter(|term| self.tenure != Some(*term));
        self.strayed || self.foreign_history.is_some() || ordered.is_some_and(|term| !announced(term))
    }

    /// Returns the bytes the last heard primary position is ahead of this member.
    pub fn behind_bytes(&self) -> Option<u64> {
        let (term, heard) = self.primary_lsn?;
        if term != self.announced_term() {
            return None;
        }
        // A freeze is later than the last probe.
        let frozen = self.frozen_at().and_then(|f| f.lsn).filter(|_| self.revision >= 6);
        Some(heard.bytes_since(self.answer()?.lsn().max(frozen)?))
    }

    /// Returns where local data left the announced history, in bytes past the fork; 0 if the
    /// announced primary can be followed as it is.
    pub fn past_fork_bytes(&self) -> Option<u64> {
        if self.diverged() {
            // E3: its data may be on a line that nobody announced, though under a number that looks right.
            return None;
        }
        let newest = self.announced()?;
        // What a freeze observed is later than the last probe, and stands still (E2).
        let frozen = self.frozen_at();
        let lsn = self.answer()?.lsn().max(frozen.and_then(|f| f.lsn))?;
        let mine = self.lineage_on(self.answer()?.timeline.max(frozen.and_then(|f| f.timeline)))?;
        if mine == newest.lineage {
            return Some(0);
        }
        let mut line = newest.lineage;
        for winner in self.history.iter().rev() {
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
