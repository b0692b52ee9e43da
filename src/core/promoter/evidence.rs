//! Collects the evidence from which a candidate chooses its next step (E7, Q3, Q9). This module decides nothing.

use super::Promoter;
use super::candidate::FreezeAnswer;
use crate::choice::{Attempt, Evidence, History, WalCopy};
use crate::instances::has_diverged;
use crate::{Plant, planted};
use alloc::collections::BTreeMap;
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, Position, SyncObstacle, SyncState, Term, Unelectable};

type Answers = BTreeMap<MemberId, FreezeAnswer>;

impl Promoter {
    /// Returns the evidence from the freezes of this term.
    pub(super) fn evidence(&self, term: Term, own: Position, answers: &Answers) -> Evidence<'_> {
        let view = &self.view;
        let mut lagging = view.electable().err().filter(|why| matches!(why, Unelectable::Lagging { .. }));
        lagging.take_if(|_| self.candidate.tries.named);
        let required = view.standby_far_ahead(own.lsn).or_else(|| lagging.and(view.source_within_lag_max()));
        let mut attempt = Attempt { lagging, required, ..self.attempt() };
        if let Some(state) = view.binding_sync_state() {
            attempt = self.with_missing_reports(attempt, state, own, answers);
        }
        let copy = |member| self.copy_of(member, term, own, answers.get(&member));
        Evidence { history: view.history(), copies: view.settings.ids().map(copy).collect(), attempt }
    }

    /// Returns the evidence from a refused vote. The voter insists on its WAL, so no proof helps the candidate.
    pub(super) fn evidence_of_refusal(
        &self,
        term: Term,
        voter: MemberId,
        at: Position,
        is_electable: bool,
    ) -> Evidence<'_> {
        let view = &self.view;
        let theirs = WalCopy {
            is_electable,
            is_source: view.lineage() == Some(at.lineage)
                && view.unannounced_promotion().is_none()
                && view.unannounced_timeline().is_none(),
            is_tried: self.candidate.tries.accepts_loss,
            ..view.contender(voter, Some(at))
        };
        // A freeze that is being repeated has no position yet.
        let own = view.frozen_position(term).or(view.rough_position());
        let copies = vec![view.contender(view.me(), own), theirs];
        Evidence { history: History { state: None, ..view.history() }, copies, attempt: self.attempt() }
    }

    fn attempt(&self) -> Attempt {
        let tries = &self.candidate.tries;
        Attempt {
            is_named: tries.named,
            is_successor: self.is_successor(),
            was_yielded_to: tries.preferred || self.view.keeps_role(),
            yields: tries.yields,

            has_waited: self.has_waited_for_freezes(),
            ..Attempt::default()
        }
    }

    fn copy_of(&self, member: MemberId, term: Term, own: Position, answer: Option<&FreezeAnswer>) -> WalCopy {
        let view = &self.view;
        let bound = view.reported_sync_position(member, term);
        if member == view.me() {
            return WalCopy { bound, ..view.contender(member, Some(own)) };
        }
        let mut copy = WalCopy { member, bound, merit: view.merit(member), ..WalCopy::default() };
        if let Some(FreezeAnswer::Frozen { position, electable, priority }) = answer {
            copy.position = *position;
            copy.is_electable = electable.is_ok() && !view.is_being_removed(member);
            copy.merit.preference = view.peer_preference(member, *priority);
        }
        let state = view.binding_sync_state();
        if copy.position.or(bound).is_none() && !planted(Plant::RefusedFreezeHidesCopy) {
            let primary_end = state.and_then(|state| view.reported_sync_position(state.primary, term));
            copy.heard = primary_end.and_then(|end| view.heard_position(member, end.lineage));
        }
        let is_store = view.settings.is_witness(member);
        copy.is_source = is_store || copy.position.is_some();
        copy.offers_newest =
            view.past_fork_bytes() == Some(0) && (is_store || view.offers_newest_timeline(member));
        copy.is_tried = match state {
            Some(_) => view.quorum_commit.evidence.fetched_from.contains(&member),
            None => self.candidate.tries.accepts_loss,
        };
        copy
    }

    fn with_missing_reports(
        &self,
        attempt: Attempt,
        state: &SyncState,
        own: Position,
        answers: &Answers,
    ) -> Attempt {
        let view = &self.view;
        let mut silent: Vec<MemberId> = self.silent_stores().collect();
        if planted(Plant::PrimaryNeverBehind) {
            silent.clear();
        }
        let is_awaited = |member: MemberId| {
            let may_respond =
                !view.settings.is_witness(member) || view.is_synchronous(member) || state.floor > Some(own);
            view.reaches(member) && may_respond && !view.disregards(member) && !self.has_reported(member)
        };
        let can_confirm = |member: &MemberId| {
            let has_wal = view.sync_standing_of(*member).is_some_and(|it| match it.obstacle {
                None => view.primary() != Some(*member) || has_diverged(view, *member),
                // Only a primary can end these obstacles.
                Some(SyncObstacle::Diverged | SyncObstacle::MayHaveGoneBack) => true,
                Some(_) => false,
            });
            view.votes(*member) && has_wal
        };
        // M1: only another primary can register that log, so waiting for its member cannot help.
        let is_primary_unregistered =
            view.heartbeat(state.primary).is_some_and(|it| it.electable == Err(Unelectable::NotRegistered));
        Attempt {
            // A witness that has refused the freeze will report no position.
            awaits_store: silent
                .iter()
                .any(|store| !matches!(answers.get(store), Some(FreezeAnswer::Refused(_)))),
            awaits_position: view.settings.others().any(is_awaited),
            lacks_comparison: !silent.is_empty()
                && !view.is_quorum(|member| view.reaches(member) && !silent.contains(&member)),
            can_spare_primary: view.announced_wal_end().is_none()
                && (is_primary_unregistered
                    || view.settings.others().filter(can_confirm).count()
                        >= usize::from(view.sync_count_min(state))),
            ..attempt
        }
    }

    fn has_reported(&self, member: MemberId) -> bool {
        self.view.quorum_commit.evidence.reported.iter().any(|(by, _)| *by == member)
    }

    /// Returns the reachable witnesses that have WAL, and have not reported where it ends. Their votes compare no positions.
    fn silent_stores(&self) -> impl Iterator<Item = MemberId> {
        let view = &self.view;
        view.settings.others().filter(|member| {
            let last = view.peer(*member).and_then(|peer| peer.heartbeat.as_ref());
            let has_wal = last.is_none_or(|heartbeat| heartbeat.extensions.sync.stored.is_some());
            view.settings.is_witness(*member)
                && view.reaches(*member)
                && has_wal
                && !view.disregards(*member)
                && !self.has_reported(*member)
        })
    }
}
