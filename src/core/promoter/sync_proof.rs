//! Q3: a candidate requests votes only once the members' positions prove that it has every acknowledged commit. No timeout
//! replaces that proof. Q12: a member that the operator adopts without a proof first fetches all WAL that it can.

use super::candidate::{FreezeAnswer, Phase};
use super::{Promoter, decided};
use crate::{Plant, planted};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{
    Decision, Event, MemberId, NoElection, Position, SyncDecision, SyncProof, SyncState, Term,
};

type Answers = BTreeMap<MemberId, FreezeAnswer>;

impl Promoter {
    /// Returns whether the candidate may request votes. Otherwise it waits for a response, fetches WAL or gives up.
    pub(super) fn prove_sync(
        &self,
        term: Term,
        own: Position,
        answers: &Answers,
        has_waited: bool,
        out: &mut Vec<Event>,
    ) -> bool {
        let view = &self.view;
        let Some(state) = view.binding_sync_state() else { return true };
        let reported = |member| Some((member, view.reported_sync_position(member, term)?));
        let positions: Vec<(MemberId, Position)> = view.settings.ids().filter_map(reported).collect();
        let compares_all = view.revision >= 10 && !planted(Plant::PrimaryNeverBehind);
        // A position that proves nothing (Q5) is still that of a copy.
        let frozen = answers.iter().filter(|_| compares_all).filter_map(|(member, answer)| match answer {
            FreezeAnswer::Frozen { position, .. } => Some((*member, (*position)?)),
            FreezeAnswer::Refused(_) => None,
        });
        let copies: Vec<(MemberId, Position)> = positions.iter().copied().chain(frozen).collect();
        let silent_stores = self.silent_stores().filter(|_| compares_all).collect::<Vec<_>>();
        let is_compared = view.is_quorum(|member| view.reaches(member) && !silent_stores.contains(&member));
        let is_disproved = |end: Position| {
            let without_position =
                view.settings.others().filter(|member| copies.iter().all(|(by, _)| by != member));
            let heard = without_position
                .filter(|_| !planted(Plant::RefusedFreezeHidesCopy))
                .filter_map(|member| view.heard_position(member, end.lineage));
            let mut others = copies.iter().map(|(_, copy)| *copy).chain([own]).chain(heard);
            others.any(|copy| view.disproves_primary(state, end, copy))
                || !silent_stores.is_empty() && !is_compared
        };
        let covered = |member| {
            let is_valid = |at: Position| at <= own && (member != state.primary || !is_disproved(at));
            positions.iter().any(|(by, position)| *by == member && is_valid(*position))
        };
        let is_proven =
            state.is_satisfied(Some(own), covered) && !view.forked_before_floor(state, own.lineage);
        // The former primary is usually ahead, by WAL that no standby has confirmed. Its host is the most likely one to be slow.
        let is_other = |member: MemberId| member != state.primary && view.revision >= 10;
        let sources = copies.iter().filter(|(member, position)| {
            (!is_proven || compares_all && is_other(*member))
                && self.can_fetch(*member, *position, own, answers)
        });
        if let Some((from, position)) =
            sources.max_by_key(|(member, position)| (is_other(*member), *position))
        {
            out.push(decided(Decision::CatchUpOrdered { term, from: *from, until: position.lsn }));
            return false;
        }
        // A witness that has refused the freeze will report no position, and another candidate would interrupt the wait for it.
        let awaits_store =
            silent_stores.iter().any(|store| !matches!(answers.get(store), Some(FreezeAnswer::Refused(_))));
        if is_proven && (has_waited || !awaits_store) {
            let proof = SyncProof { term, state: Arc::clone(state), own, positions };
            out.push(decided(Decision::QuorumCommit(SyncDecision::Proven(Arc::new(proof)))));
            return true;
        }
        let is_awaited = |member: MemberId| {
            let may_respond =
                !view.settings.is_witness(member) || view.is_synchronous(member) || state.floor > Some(own);
            view.reaches(member) && may_respond && !self.has_reported(member)
        };
        if has_waited || !awaits_store && !view.settings.others().any(is_awaited) {
            self.abandon(Some(term), NoElection::MayLackCommits { needed: state.needed(covered) }, out);
        }
        false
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
                && !self.has_reported(*member)
        })
    }

    /// Returns whether a member has more WAL that this one can fetch, on its own timeline or on the newest winner's (Q9).
    /// Each member is tried once, and then the candidate gives up until its next attempt.
    fn can_fetch(&self, member: MemberId, position: Position, own: Position, answers: &Answers) -> bool {
        let view = &self.view;
        let is_store = view.settings.is_witness(member);
        let runs = matches!(answers.get(&member), Some(FreezeAnswer::Frozen { position: Some(_), .. }));
        let is_newest = view.announced().is_some_and(|winner| winner.lineage == position.lineage)
            && view.past_fork_bytes() == Some(0)
            && (is_store || view.offers_newest_timeline(member));
        (is_store || runs)
            && (position.lineage == own.lineage || is_newest)
            && position > own
            && (position.lineage == own.lineage || !view.is_superseded(position.lineage))
            && !view.quorum_commit.evidence.fetched_from.contains(&member)
    }

    /// Q13: returns whether this proven candidate asks to be elected without the newest timeline. That timeline's primary needs a
    /// rebuild afterwards, so the candidate does that only if no better member is expected, and if it could commit.
    pub(super) fn skips_timeline(&self, state: &SyncState, own: Position, answers: &Answers) -> bool {
        let view = &self.view;
        let is_newer = |answer: &FreezeAnswer| match answer {
            FreezeAnswer::Frozen { position: Some(at), .. } => {
                at.lineage > own.lineage && !view.is_superseded(at.lineage)
            }
            _ => false,
        };
        // A winner of a later term may have skipped the timeline before, and failed in its promotion.
        let is_covered = |primary: MemberId, term: Term| {
            primary == state.primary || term < state.version.term && !planted(Plant::SkippedTimelineBlocks)
        };
        let can_confirm = |member: &MemberId| {
            let has_wal = view.sync_standing_of(*member).is_some_and(|it| it.obstacle.is_none());
            view.votes(*member) && view.primary() != Some(*member) && has_wal
        };
        view.revision >= 10
            && view
                .announced()
                .is_some_and(|newest| own.lineage < newest.lineage && is_covered(newest.primary, newest.term))
            && view.announced_wal_end().is_none()
            && !answers.values().any(is_newer)
            && view.settings.others().filter(can_confirm).count() >= usize::from(view.sync_count_min(state))
    }

    /// Q12: takes the next step of fetching the WAL that an adoption would otherwise give up. Returns whether the adoption has to
    /// wait. Its origin repeats the request.
    pub(super) fn fetch_before_loss(&self, out: &mut Vec<Event>) -> bool {
        let view = &self.view;
        let applies =
            view.revision >= 10 && view.sync_state().is_some() && view.primary_status.verdict.is_down();
        if !applies || planted(Plant::AdoptsWithoutFetching) {
            return false;
        }
        let Some((from, until)) = view.next_wal_source() else { return false };
        if self.orders.freezing || matches!(self.candidate.phase, Phase::CatchingUp { .. }) {
            return true;
        }
        let freeze = view.voting.freeze.as_ref();
        let term = freeze.map(|freeze| freeze.term).unwrap_or_default().max(view.announced_term());
        out.push(decided(match freeze.and_then(|freeze| freeze.outcome.as_ref()) {
            None => Decision::FreezePromised { term, candidate: view.me(), nonce: view.process.nonce },
            Some(outcome) if outcome.frozen().is_some() => Decision::CatchUpOrdered { term, from, until },
            Some(_) => return false,
        }));
        true
    }
}
