//! An incident as seen in several logs: the records that belong to it, ordered by common time.

use super::clocks::tied_most;
use super::gathered::{Gathered, Kept};
use crate::detection::{Case, What};
use pgfo_events::{MemberId, Term};
use std::collections::BTreeSet;
use std::ops::Deref;

/// A reference to one record of one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub at: i64,
    pub log: usize,
    /// The index into the log's `kept` records.
    pub kept: usize,
}

/// What happened to one primary, with the records that describe it.
#[derive(Clone, Debug)]
pub struct Incident {
    case: Case,
    /// The common time of the first sign of failure that was not retracted. The marks may include earlier signs.
    pub began: i64,
    /// Common time of the last mark.
    pub ended: i64,
    /// The records of the incident, in order of common time.
    pub marks: Vec<Mark>,
    /// Further records of the incident, whose time is unknown because their clocks cannot be compared with those of `marks`.
    pub undated: Vec<Mark>,
    /// The clock group of the logs in `marks`.
    pub tied: usize,
    /// Whether another member took over, or no member has accepted writes since.
    pub interrupted: bool,
}

/// Gives access to the facts that the detector derived from the records.
impl Deref for Incident {
    type Target = Case;

    fn deref(&self) -> &Case {
        &self.case
    }
}

impl Incident {
    /// Creates an incident from its marks, which must be in order and not empty.
    pub(super) fn new(logs: &[Gathered], case: Case, marks: Vec<Mark>) -> Self {
        let (began, ended) = (marks[0].at, case.latest);
        let mut incident =
            Self { case, began, ended, marks, undated: Vec::new(), tied: 0, interrupted: false };
        incident.set_aside_undated(logs);
        incident
    }

    /// Returns the common time at which these logs first show an election winner.
    pub(super) fn announced_at(&self, logs: &[Gathered]) -> Option<i64> {
        self.first_announced(logs).map(|mark| mark.at)
    }

    /// Returns the records of the incident, each with its common time.
    pub fn records<'a>(
        &'a self,
        logs: &'a [Gathered],
    ) -> impl DoubleEndedIterator<Item = (i64, &'a Kept)> + Clone {
        self.marks.iter().map(|mark| (mark.at, kept(logs, *mark)))
    }

    /// Returns the records from the primary's last resumption on. An earlier suspension did not end its tenure.
    pub(super) fn records_since_resumption<'a>(
        &'a self,
        logs: &'a [Gathered],
    ) -> impl Iterator<Item = (i64, &'a Kept)> {
        let resumed = self.records(logs).rfind(|(_, k)| k.suspended_for().is_some()).map(|(at, _)| at);
        self.records(logs).filter(move |(at, _)| Some(*at) >= resumed)
    }

    /// Returns the mark at which the winner was announced or its announcement was first received, if there is a winner. For a
    /// winner that was never announced, returns the mark at which its promotion was observed.
    pub(super) fn first_announced(&self, logs: &[Gathered]) -> Option<Mark> {
        let (_, won) = self.winner?;
        let of_winner = || self.marks.iter().copied().filter(|m| kept(logs, *m).action.term == Some(won));
        let what = |m: &Mark| kept(logs, *m).action.what;
        let announced = of_winner().find(|m| matches!(what(m), What::Announced | What::Learned));
        announced.or_else(|| of_winner().find(|m| what(m) == What::Promoted { done: true }))
    }

    /// Returns the winner and its term, if the promotion was still in progress at the end of these logs.
    pub(super) fn promoting(&self, logs: &[Gathered]) -> Option<(MemberId, Term)> {
        if self.winner.is_some() {
            return None;
        }
        let mut latest = self.records(logs).rev().map(|(_, k)| k.action);
        let mut fenced: BTreeSet<MemberId> = BTreeSet::new();
        let last = latest.find(|action| {
            fenced.extend(action.what.is_of_fence().then_some(action.who));
            let is_of_promotion = matches!(
                action.what,
                What::ReplayOrdered
                    | What::PromotionOrdered
                    | What::Won { .. }
                    | What::Promoted { .. }
                    | What::RanForElection(_)
            );
            action.term > Some(self.about.1) && is_of_promotion
        })?;
        let goes_on = matches!(last.what, What::ReplayOrdered | What::PromotionOrdered | What::Won { .. });
        (goes_on && !fenced.contains(&last.who)).then_some((last.who, last.term?))
    }

    /// Returns the members that suspect the primary at the end of these logs, and have neither reached a verdict nor restarted.
    pub fn suspects(&self, logs: &[Gathered]) -> Vec<MemberId> {
        let restarted = |who: MemberId| {
            let own = self.marks.iter().rev().find(|m| {
                let action = kept(logs, **m).action;
                action.who == who && action.what == What::Sign && !action.heard
            });
            own.is_some_and(|m| logs[m.log].kept[m.kept..].iter().any(|k| k.action.what == What::Started))
        };
        self.suspected_by.iter().copied().filter(|who| !restarted(*who)).collect()
    }

    /// Moves the marks whose clocks cannot be compared with those of most members to `undated`. In a tie, the winner's clock is
    /// the reference.
    fn set_aside_undated(&mut self, logs: &[Gathered]) {
        let of_winner = |m: &&Mark| {
            let action = kept(logs, **m).action;
            !action.heard
                && self.winner.is_some_and(|(who, term)| action.who == who && action.term == Some(term))
        };
        let winner = self.marks.iter().find(of_winner).map(|m| m.log);
        let mut all: Vec<usize> = self.marks.iter().map(|m| m.log).collect();
        all.sort_unstable_by_key(|log| (Some(*log) != winner, *log));
        all.dedup();
        self.tied = tied_most(logs, &all);
        let dated = |m: &Mark| logs[m.log].tied == self.tied;
        if self.marks.iter().all(dated) {
            return;
        }
        let (marks, undated): (Vec<Mark>, Vec<Mark>) = self.marks.drain(..).partition(dated);
        self.began = marks.first().map_or(self.began, |m| m.at);
        self.ended = marks.last().map_or(self.ended, |m| m.at);
        (self.marks, self.undated) = (marks, undated);
    }
}

/// Returns the record of a mark.
pub fn kept(logs: &[Gathered], mark: Mark) -> &Kept {
    &logs[mark.log].kept[mark.kept]
}

/// Returns the terms whose winner was seen to be promoted but was never announced. Most members never knew of such a primary.
pub(super) fn silent_terms(logs: &[Gathered]) -> BTreeSet<Term> {
    let terms = |is: fn(&What) -> bool| {
        let actions = logs.iter().flat_map(|log| &log.kept).map(|k| k.action);
        actions.filter(|action| is(&action.what)).filter_map(|action| action.term).collect::<BTreeSet<Term>>()
    };
    let promoted = terms(|what| matches!(what, What::Promoted { done: true }));
    let announced = terms(|what| matches!(what, What::Announced | What::Learned));
    promoted.difference(&announced).copied().collect()
}
