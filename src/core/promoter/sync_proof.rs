//! Q3: a candidate requests votes only once the members' positions prove that it has every acknowledged commit. No timeout
//! replaces that proof.

use super::candidate::FreezeAnswer;
use super::{Promoter, decided};
use crate::events::{Decision, Event, MemberId, NoElection, Position, SyncDecision, SyncProof, Term};
use crate::prelude::*;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;

impl Promoter {
    /// Returns whether the candidate may request votes. Otherwise it waits for a response, fetches WAL or gives up.
    pub(super) fn prove_sync(
        &self,
        term: Term,
        own: Position,
        answers: &BTreeMap<MemberId, FreezeAnswer>,
        has_waited: bool,
        out: &mut Vec<Event>,
    ) -> bool {
        let view = &self.view;
        let Some(state) = view.binding_sync_state() else { return true };
        let reported = |member| Some((member, view.reported_sync_position(member, term)?));
        let positions: Vec<(MemberId, Position)> = view.settings.ids().filter_map(reported).collect();
        let covered = |member| positions.iter().any(|(by, position)| *by == member && *position <= own);
        if state.is_satisfied(Some(own), covered) {
            let proof = SyncProof { term, state: Arc::clone(state), own, positions };
            out.push(decided(Decision::QuorumCommit(SyncDecision::Proven(Arc::new(proof)))));
            return true;
        }
        let is_awaited = |member: MemberId| {
            let has_responded = view.quorum_commit.evidence.reported.iter().any(|(by, _)| *by == member);
            let may_respond =
                !view.settings.is_witness(member) || view.is_synchronous(member) || state.floor > Some(own);
            view.reaches(member) && may_respond && !has_responded
        };
        let sources =
            positions.iter().filter(|(member, position)| self.can_fetch(*member, *position, own, answers));
        if let Some((from, position)) = sources.max_by_key(|(_, position)| *position) {
            out.push(decided(Decision::CatchUpOrdered { term, from: *from, until: position.lsn }));
        } else if has_waited || !view.settings.others().any(is_awaited) {
            self.abandon(Some(term), NoElection::MayLackCommits { needed: state.needed(covered) }, out);
        }
        false
    }

    /// Returns whether a member has more WAL that this one can fetch. A WAL store also serves the newest winner's timeline (Q9).
    /// Each member is tried once, and then the candidate gives up until its next attempt.
    fn can_fetch(
        &self,
        member: MemberId,
        position: Position,
        own: Position,
        answers: &BTreeMap<MemberId, FreezeAnswer>,
    ) -> bool {
        let view = &self.view;
        let continues = match view.settings.is_witness(member) {
            true => {
                let is_newest = view.announced().is_some_and(|winner| winner.lineage == position.lineage);
                position.lineage == own.lineage || is_newest && view.past_fork_bytes() == Some(0)
            }
            false => {
                let runs =
                    matches!(answers.get(&member), Some(FreezeAnswer::Frozen { position: Some(_), .. }));
                runs && position.lineage == own.lineage
            }
        };
        continues && position > own && !view.quorum_commit.evidence.fetched_from.contains(&member)
    }
}
