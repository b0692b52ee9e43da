//! Assesses where the local data came from, and whether it needs a rejoin (E3, R3).

use super::state::Transition;
use crate::{Change, MemberView, Plant, planted};
use pgfo_events::{Announcement, Answer, Lineage, Lsn, Position, Term, Timeline};

/// Where the local data came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin<'a> {
    /// The log is new, or the data was replaced.
    Unknown,
    /// The data is on this announced timeline, or has followed a winner from there.
    Announced(Lineage),
    /// The data was on this timeline until this member ordered a promotion that was never announced (E16).
    OwnPromotions { base: Lineage },
    /// The data has a history that no election explains.
    Diverged(Departure<'a>),
}

/// What shows that the data has diverged. If no field is set, only the IDs of the timelines show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Departure<'a> {
    /// The data was seen to leave the announced history, as after a manual promotion.
    pub is_unelected: bool,
    /// R3: the difference that a comparison with the primary's WAL found. The data directory has a divergence mark then.
    pub difference: Option<&'a str>,
    /// O2, O3: the data was restored or upgraded, or the cluster's history was replaced.
    pub is_other_data: bool,
}

impl<'a> Origin<'a> {
    /// Returns what shows a divergence. It is empty for any other origin.
    pub fn departure(self) -> Departure<'a> {
        if let Self::Diverged(departure) = self { departure } else { Departure::default() }
    }

    /// R3: returns whether a comparison with the primary's WAL has found another history.
    pub fn is_foreign(self) -> bool {
        self.departure().difference.is_some()
    }
}

impl MemberView {
    pub fn origin(&self) -> Origin<'_> {
        let departure = Departure {
            is_unelected: self.has_strayed(),
            difference: self.foreign_history(),
            is_other_data: self.has_other_data(),
        };
        if departure != Departure::default()
            || self.lineage().is_some_and(|own| self.is_abandoned(own.opened))
        {
            return Origin::Diverged(departure);
        }
        match (self.lineage(), self.has_interrupted_promotion()) {
            (Some(base), true) if !self.data.state.rewound => Origin::OwnPromotions { base },
            (Some(lineage), false) if !self.on_unknown_timeline() => Origin::Announced(lineage),
            (None, false) => Origin::Unknown,
            _ => Origin::Diverged(departure),
        }
    }

    /// V8: returns how far the data is known to have an announced history, while an operator may have to choose a primary. Data of a
    /// foreign history has the lowest position.
    pub fn known_end(&self) -> Option<Position> {
        if !self.primary_status.verdict.is_down() || self.data.state.rewind.is_some() {
            return None;
        }
        // Q3: the other members would take the end of a WAL store for a position on the newest timeline.
        if let Some((_, end)) = self.quorum_commit.store.as_ref().and_then(|store| store.range)
            && self.announced().is_some_and(|newest| end.lineage < newest.lineage)
            && self.applies(Change::FormerPrimaryHeedsCopies)
        {
            return Some(end);
        }
        match self.origin() {
            Origin::Announced(_) => self.rough_position().filter(|end| self.is_whole_at(*end)),
            Origin::OwnPromotions { .. } => self.verified_fork().map(|(_, fork)| fork),
            Origin::Diverged(Departure { difference: None, is_other_data: false, .. }) => self.short_fork(),
            other => other.is_foreign().then_some(Position { lineage: Lineage::UNKNOWN, lsn: Lsn(0) }),
        }
    }

    /// E3: returns the confirmed timeline, unless a rejoin may have moved the data off it. The new timeline may have the same ID.
    pub(crate) fn ancestor(&self) -> Option<Lineage> {
        self.lineage().filter(|_| !self.data.state.rewound)
    }

    /// Folds the step in which a rejoin begins to copy the primary's data.
    pub(crate) fn see_copy_begin(&mut self) {
        if planted(Plant::RewoundDataKeepsTimeline) {
            return;
        }
        let Some((own, newest)) = self.lineage().zip(self.announced()) else { return };
        if self.line_under(newest.lineage, own.timeline) != Some(own) {
            self.data.state.apply(Transition::Rewound);
        }
    }

    /// Returns whether replay is complete, and nothing suggests that a backup was restored.
    fn is_whole_at(&self, end: Position) -> bool {
        let wrote = self
            .primary_status
            .primary_lsn
            .filter(|(term, _)| self.primary() == Some(self.me()) && *term == self.announced_term());
        let is_short = wrote.is_some_and(|(_, lsn)| self.answer().and_then(Answer::lsn) < Some(lsn));
        self.settled()
            && !is_short
            && self.answer().is_some_and(|it| it.timeline.is_none_or(|seen| seen == end.lineage.timeline))
    }

    /// Returns the timeline history on which the data was last confirmed. [`Self::origin`] says whether it is still there.
    pub const fn lineage(&self) -> Option<Lineage> {
        self.data.state.lineage
    }

    pub(super) const fn has_strayed(&self) -> bool {
        self.data.state.strayed
    }

    pub(super) fn foreign_history(&self) -> Option<&str> {
        self.data.state.foreign_history.as_deref()
    }

    /// Returns the term of a promotion that may have taken effect. A new process must not perform that order as a new one.
    pub const fn promotion_ordered(&self) -> Option<Term> {
        self.data.state.promotion_ordered
    }

    /// Returns whether the last promotion that may have taken effect is that of this term.
    pub fn may_have_promoted_in(&self, term: Term) -> bool {
        self.promotion_ordered() == Some(term)
    }

    /// O2: returns the highest timeline ID that data on `confirmed` may have reached without any announcement.
    pub(crate) fn highest_own_timeline(&self, confirmed: Lineage) -> Timeline {
        let may_have_left = self.has_strayed() || self.promotion_ordered() > Some(confirmed.opened);
        Timeline(confirmed.timeline.0.saturating_add(u32::from(may_have_left).max(self.unannounced_count())))
    }

    /// Returns whether the data has diverged from the announced history, or is on a timeline that no winner announced (E3,
    /// E13).
    pub fn diverged(&self) -> bool {
        if planted(Plant::DivergedFollows) {
            return false;
        }
        matches!(self.origin(), Origin::OwnPromotions { .. } | Origin::Diverged(_))
    }

    /// Returns whether the data is known to have diverged from the announced history, whatever its timeline number.
    pub fn left_history(&self) -> bool {
        self.has_strayed() || self.foreign_history().is_some() || self.has_interrupted_promotion()
    }

    fn has_interrupted_promotion(&self) -> bool {
        self.unannounced_count() > 1
            || self
                .promotion_ordered()
                .is_some_and(|term| self.leadership.tenure != Some(term) && !self.has_announced(term))
    }

    /// A timeline that the promotion opened also proves that it was announced. That winner may have been dropped from the
    /// history since (E9).
    pub(crate) fn has_announced(&self, term: Term) -> bool {
        self.lineage().is_some_and(|line| line.opened == term)
            || self.winners.history.iter().any(|a| a.term == term && a.primary == self.me())
    }

    /// Returns whether the timeline history of the local data cannot be determined yet, although more information may arrive.
    /// Either winners are missing, or a winner's WAL arrived before its announcement (E3).
    pub fn in_doubt(&self) -> bool {
        !self.left_history()
            && (self.misses_winners() || self.on_unknown_timeline() || self.has_former_data())
    }

    /// R3: returns whether only a rejoin can establish that the data is on the announced history again.
    pub fn needs_rejoin(&self) -> bool {
        if planted(Plant::RejoinForgotten) {
            return false;
        }
        // The ancestors of the newest timeline have lower numbers.
        let beside = |(mine, newest): (Lineage, &Announcement)| {
            mine != newest.lineage && mine.timeline >= newest.lineage.timeline
        };
        // An abandoned history may have used the newest timeline's number too.
        let seen = self.answer().and_then(|answer| answer.timeline);
        let is_ambiguous =
            self.on_unknown_timeline() && seen == self.announced().map(|newest| newest.lineage.timeline);
        let left = self.left_history()
            || is_ambiguous
            || self.has_other_data()
            || self.data.state.lineage.zip(self.announced()).is_some_and(beside);
        // Afterwards, only streaming directly from the winner identifies the timeline history.
        let direct = self.sender().is_none_or(|sender| self.primary() == Some(sender));
        left && direct && self.leadership.tenure.is_none()
    }

    /// Returns whether the standby still waits for WAL that the primary has removed. Its data is old, but has not diverged.
    pub fn lacks_removed_wal(&self) -> bool {
        let replayed = self.answer().and_then(|answer| answer.replayed);
        replayed.is_some() && replayed == self.data.state.removed_after
    }
}
