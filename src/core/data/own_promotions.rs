//! E16: assesses data whose member has ordered promotions that were never announced.

use super::origin::Origin;
use super::state::Transition;
use crate::choice::{Evidence, WalCopy};
use crate::{Change, MemberView, Plant, planted};
use pgfo_events::loss::Divergence;
use pgfo_events::prelude::*;
use pgfo_events::{Decision, ElectedTimeline, Event, HistoryFork, Lineage, Lsn, Position, Term, Timeline};

impl MemberView {
    /// E16: returns the lineage of the local data if it shows that the last promotion never happened. The fence at the end of the
    /// tenure has voided the order, and the restarted standby has replayed all of its WAL without reaching a new timeline.
    pub fn lineage_after_undone_promotion(&self) -> Option<Lineage> {
        if planted(Plant::InterruptedPromotionDiverges) {
            return None;
        }
        let Origin::OwnPromotions { base: lineage } = self.origin() else { return None };
        let term = self.promotion_ordered()?;
        let answer = self.answer().filter(|a| a.in_recovery && a.waits_for_wal && !a.receiver)?;
        // A later winner ends the tenure before any fence, but the order cannot reach another postmaster (E8).
        let is_fenced = match self.data.state.unannounced {
            Some(own) => self.voting.released == term || own.postmaster != answer.postmaster_started,
            None => self.voting.released >= term,
        };
        let is_void = self.leadership.tenure.is_none() && is_fenced;
        let is_unchanged = answer.timeline == Some(lineage.timeline)
            && lineage.opened < term
            && self.system_id() == Some(answer.system_id)
            && !self.is_unidentified();
        (is_void && is_unchanged && !self.promotion_failed_lately()).then_some(lineage)
    }

    /// E16: a role that failed on the outcome of a promotion still takes the data for diverged, although the Promoter does not.
    /// Such a role confirms the lineage itself, by the same evidence.
    pub(crate) fn confirm_undone_promotion(&self) -> Option<Event> {
        let unchanged = self.lineage_after_undone_promotion()?;
        Some(Event::Decided(Decision::LineageConfirmed(unchanged)))
    }

    /// O5: returns whether all of the diverged WAL is on the timelines of promotions that this member ordered after the last takeover.
    pub(crate) fn follows_takeover(&self, found: &Divergence) -> bool {
        let Some(own) = self.data.state.unannounced else { return false };
        // An earlier timeline may be one of the other location, which the winner has taken from the archive (E20). That is ruled
        // out if this member has opened the timeline that begins at the fork too.
        let begins_at_fork = |opened: &ElectedTimeline| {
            opened.mark.begin == found.fork && self.may_have_opened(opened.mark.timeline, found.fork)
        };
        let is_all_own = found.fork >= found.timeline_begin
            || self.applies(Change::RepeatedPromotionsFollowTakeover)
                && self.data.state.opened_timelines.iter().any(begins_at_fork);
        own.first > self.takeover_term()
            && self.may_have_opened(found.timeline, found.timeline_begin)
            && is_all_own
    }

    /// Folds an order to promote. With quorum commit, the winner's state is in force by then (Q2).
    pub(crate) fn see_promotion_order(&mut self, term: Term) {
        let claimed = self.claimed_in(term);
        let is_first = self.data.state.unannounced.is_none();
        self.data.state.apply(Transition::PromotionOrdered {
            term,
            claimed,
            postmaster: self.local.last_started,
        });
        if let Some((lineage, lsn)) = self.lineage().zip(claimed)
            && is_first
            && self.sync_state().is_some()
        {
            self.data.state.apply(Transition::Elected(Position { lineage, lsn }));
        }
    }

    /// Returns where the standby has left its confirmed timeline, if a promotion of this member may be the cause. `history`
    /// has the entries of the history file of the standby's timeline.
    pub fn history_fork(&self, history: &[(Timeline, Lsn)]) -> Option<HistoryFork> {
        let (timeline, lineage) = self.unannounced_timeline().zip(self.lineage())?;
        let &(_, lsn) = history.iter().find(|(ended, _)| *ended == lineage.timeline)?;
        Some(HistoryFork {
            postmaster_started: self.answer()?.postmaster_started,
            timeline,
            left: Position { lineage, lsn },
        })
    }

    /// Returns the timeline of the running instance, if an unannounced promotion of this member may have opened it.
    pub fn unannounced_timeline(&self) -> Option<Timeline> {
        self.data.state.unannounced?;
        let (seen, base) = self.answer()?.timeline.zip(self.lineage())?;
        (seen > base.timeline).then_some(seen)
    }

    /// Returns whether an instance without a lease is that of a winner, and shows no sign of a promotion or a start by hand.
    pub(crate) fn is_interrupted_winner(&self) -> bool {
        if !self.is_writable() {
            return self.leadership.tenure.is_some();
        }
        let is_ordered =
            self.data.state.unannounced.is_some_and(|own| own.postmaster == self.local.last_started);
        self.unannounced_timeline().is_some()
            && (is_ordered || self.leadership.tenure == self.promotion_ordered())
    }

    /// L8: returns whether the instance may accept writes although no probe has shown that. It is not sealed and has not answered yet,
    /// or its promotion may still take effect.
    pub(crate) fn may_write_unseen(&self) -> bool {
        let is_unknown = self.answer().is_none() && self.local.runs != Some(false) && !self.local.sealed;
        if planted(Plant::SupersededPromotionRuns) {
            return is_unknown;
        }
        let is_promoting =
            self.data.state.unannounced.is_some() && self.promotion_ordered() == self.leadership.tenure;
        is_unknown || is_promoting
    }

    /// L8: returns whether the writable instance is the one that ran under the lease, which its guard has sealed and not yet stopped.
    pub(crate) fn is_superseded_primary(&self) -> bool {
        self.answer().is_some_and(|answer| {
            self.local.superseded == Some(answer.postmaster_started)
                && answer.timeline == self.lineage().map(|own| own.timeline)
        })
    }

    /// E11: returns whether the promotion of this term has opened a timeline, and the instance was restarted as a standby since.
    pub(crate) fn was_demoted_in(&self, term: Term) -> bool {
        self.promotion_ordered() == Some(term)
            && self.unannounced_timeline().is_some()
            && !self.is_writable()
            && self.data.state.unannounced.is_some_and(|own| own.postmaster != self.local.last_started)
    }

    /// Returns how many timelines the unannounced promotions may have opened.
    pub(crate) fn unannounced_count(&self) -> u32 {
        self.data.state.unannounced.map_or(0, |own| own.count)
    }

    /// Returns where the data left the announced history, if a promotion before the one of `term` may have taken effect.
    pub(crate) fn fork_before(&self, term: Term) -> Option<Position> {
        let own = self.data.state.unannounced.filter(|own| own.first < term)?;
        match own.read {
            Some(read) => Some(read.left),
            None => Some(Position { lineage: self.lineage()?, lsn: own.claimed? }),
        }
    }

    /// Returns the position with which this member may run for election although its data is on an unannounced timeline. No
    /// member can have followed it there, and it can fetch no WAL.
    pub fn unannounced_promotion(&self) -> Option<Position> {
        if planted(Plant::InterruptedPromotionDiverges) {
            return None;
        }
        let (first, fork) = self.verified_fork()?;
        let is_newest = |term: Term| term > self.announced_term();
        let can_win = match self.binding_sync_state() {
            Some(state) => {
                let own = WalCopy { member: self.me(), bound: self.bound_at(fork), ..WalCopy::default() };
                is_newest(if state.primary == self.me() { state.version.term } else { first })
                    && Evidence::new(self.history(), vec![own]).proves(fork)
            }
            None => {
                is_newest(first)
                    && self.announced().is_some_and(|newest| newest.lineage == fork.lineage)
                    && self.standby_far_ahead(fork.lsn).is_none()
            }
        };
        can_win.then_some(fork)
    }

    /// Q3: the fork bounds this member's commits in its own candidacy, which keeps all WAL after the fork too.
    pub(crate) fn bound_at(&self, fork: Position) -> Option<Position> {
        self.is_bound(fork).then_some(fork)
    }

    /// Returns the term of the first unannounced promotion and its fork, if the running standby has replayed a history that
    /// contains the position with which that term was won. A restore opens a timeline too, but at an earlier position.
    pub(crate) fn verified_fork(&self) -> Option<(Term, Position)> {
        let own = self.data.state.unannounced?;
        let (mut read, claimed) = own.read.zip(own.claimed)?;
        if planted(Plant::HistoryFileIgnored) {
            read.left.lsn = claimed;
        }
        let fork = self.replayed_fork(read)?;
        let is_own = matches!(self.origin(), Origin::OwnPromotions { .. }) && fork.lsn >= claimed;
        is_own.then_some((own.first, fork))
    }

    /// V8: returns where the running standby has left the announced history, if the log shows that its own promotion forked there, too
    /// early to be announced.
    pub(super) fn short_fork(&self) -> Option<Position> {
        if !self.applies(Change::ShortForkIsReported) {
            return None;
        }
        let own = self.data.state.unannounced.filter(|own| own.is_short)?;
        self.replayed_fork(own.read?)
    }

    /// Returns the fork, if it was read from the running standby, which has replayed all of its WAL.
    fn replayed_fork(&self, read: HistoryFork) -> Option<Position> {
        let answer = self.answer()?;
        let is_current =
            (answer.postmaster_started, answer.timeline) == (read.postmaster_started, Some(read.timeline));
        let is_replayed = answer.in_recovery && answer.waits_for_wal && answer.replayed? >= read.left.lsn;
        (is_current && is_replayed).then_some(read.left)
    }

    /// R4: returns whether this member's unannounced promotions explain a timeline that begins at this position.
    pub(crate) fn may_have_opened(&self, timeline: Timeline, begins: Lsn) -> bool {
        let Some((own, base)) = self.data.state.unannounced.zip(self.lineage()) else { return false };
        let fork = own.read.map_or(begins, |read| read.left.lsn.min(begins));
        timeline > base.timeline && own.claimed.is_some_and(|claimed| fork >= claimed)
    }

    /// R4, R5: returns whether this member's unannounced promotions forked here, and every election from the first of them on was proven.
    pub(crate) fn is_abandoned_fork(&self, fork: Lsn) -> bool {
        let Some((own, state)) = self.data.state.unannounced.zip(self.binding_sync_state()) else {
            return false;
        };
        self.lossless_since(state) < own.first
            && own.claimed.is_some_and(|claimed| claimed <= fork)
            && self.fork_before(state.version.term).is_some_and(|left| left.lsn == fork)
            && !self.has_strayed()
    }
}
