//! Quorum commit on a voter: accepting synchronous states (Q2), reporting positions, and refusing a candidate that has missed a
//! state (Q3). This module does not change the voter's state.

use super::Voter;
use crate::{Plant, planted};
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Decision, Event, MemberId, Refusal, SyncDecision, SyncMessage, SyncState, Term, VoteAsk,
};

impl Voter {
    pub(super) fn hear_sync(&self, from: MemberId, message: &SyncMessage, out: &mut Vec<Event>) {
        match message {
            SyncMessage::Proposed { state, roster_number } if !self.view.may_be_clone(from) => {
                self.adopt_sync_state(state, out);
                self.accept_sync_state(from, state, *roster_number, out);
            }
            SyncMessage::Shared(state) => self.adopt_sync_state(state, out),
            _ => {}
        }
    }

    /// Every state is true until a newer one is in force, so it may be learned from any member.
    fn adopt_sync_state(&self, state: &Arc<SyncState>, out: &mut Vec<Event>) {
        let ignores = planted(Plant::WitnessIgnoresSyncState) && !self.view.settings.has_postgres();
        if state.version > self.view.quorum_commit.version() && !ignores {
            out.push(sync(SyncDecision::Adopted(Arc::clone(state))));
        }
    }

    /// Q2: a voter accepts under the conditions of a grant (L3), because a candidate that has its vote does not know this state.
    pub(super) fn accept_sync_state(
        &self,
        from: MemberId,
        state: &Arc<SyncState>,
        roster_number: u32,
        out: &mut Vec<Event>,
    ) {
        let (view, term) = (&self.view, state.version.term);
        let known = view.quorum_commit.state.as_ref();
        let is_newest = known.is_none_or(|known| known.version < state.version || known == state);
        let has_voted = view.voting.voted.is_some_and(|vote| vote.ask.term > term && vote.candidate != from);
        let knows_other =
            view.winners.history.iter().any(|winner| winner.term >= term && winner.primary != from);
        let is_able =
            view.votes(view.me()) && view.registered() && view.heard_from(from) && !view.health.log_stalled;
        let is_free = !has_voted && !knows_other || planted(Plant::SyncStateAcceptedAfterVote);
        if is_newest
            && is_free
            && is_able
            && state.primary == from
            && roster_number == view.membership.roster.number
        {
            out.push(sync(SyncDecision::Accepted { to: from, version: state.version }));
        }
    }

    /// Q3: reports this member's position to a candidate for which it has frozen.
    pub(super) fn report_sync_position(&self, term: Term, out: &mut Vec<Event>) {
        let view = &self.view;
        let freeze =
            view.voting.freeze.as_ref().filter(|freeze| freeze.term == term && freeze.candidate != view.me());
        if let Some(freeze) = freeze.filter(|_| view.sync_state().is_some()) {
            // Q5: a store whose position proves nothing may still have WAL that the candidate lacks.
            let stored = view.quorum_commit.store.as_ref().and_then(|store| store.range).map(|(_, end)| end);
            if stored.is_some() && view.sync_position(term).is_none() {
                out.push(self.report(freeze.candidate, freeze.nonce, term, stored));
            }
            out.push(self.sync_position_for(freeze.candidate, term, freeze.nonce));
        }
    }

    pub(super) fn sync_position_for(&self, to: MemberId, term: Term, nonce: u64) -> Event {
        sync(SyncDecision::PositionReported { to, term, nonce, position: self.view.sync_position(term) })
    }

    /// Q3: returns the reason to refuse a vote. The candidate has checked the positions against the state that it names.
    pub(super) fn refuses_for_sync(&self, from: MemberId, ask: &VoteAsk) -> Option<Refusal> {
        let state = self.view.sync_state()?;
        if ask.kind == CandidacyKind::Incumbent && state.primary == from {
            return None;
        }
        if state.version > ask.extensions.sync_version {
            return Some(Refusal::SyncStateNewer);
        }
        let skips_proof =
            matches!(ask.kind, CandidacyKind::OperatorAdoption | CandidacyKind::OperatorConfirmed);
        let may_lack = state.primary != from && self.view.binding_sync_state().is_some();
        (skips_proof && may_lack && !ask.extensions.accepts_data_loss).then_some(Refusal::MayLackCommits)
    }
}

fn sync(decision: SyncDecision) -> Event {
    Event::Decided(Decision::QuorumCommit(decision))
}
