//! A candidacy, from the point where all members have been asked to freeze: compare positions, request votes, and win, lose or
//! give up (E2, E5, E6, E7). This module never promotes.

use super::candidate::{FreezeAnswer, Phase, YIELDS_MAX};
use super::lease::counts_until;
use super::{Promoter, decided};
use crate::{BootNanos, Plant, planted};
use alloc::collections::BTreeMap;
use core::cmp::Reverse;
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Decision, Event, LeaseAsk, MemberId, NoElection, Position, Preference, Refusal, Roster,
    Term, Unelectable, VoteAsk, VoteExtensions,
};

impl Promoter {
    /// H4: the deadline may fire early, and must not decide anything in that case.
    pub(super) fn has_waited_for_freezes(&self) -> bool {
        matches!(self.candidate.phase, Phase::Freezing { ends_at, .. } if self.now() >= ends_at)
    }

    /// Yields to a better placed member, or requests votes. It acts once this member's position is frozen, and the other
    /// positions are known or the wait for them has timed out.
    pub(super) fn ask_for_votes(&self, out: &mut Vec<Event>) {
        let Phase::Freezing { term, ends_at, answers } = &self.candidate.phase else { return };
        if let Some(FreezeAnswer::Refused(why)) = answers.get(&self.view.me()) {
            return self.abandon_refused(*term, self.view.me(), *why, out);
        }
        if self.abandon_if_forbidden(out) {
            return;
        }
        // This member voted for another candidate based on its current position. It must neither advance that position nor
        // compete with that candidate.
        if let Some(v) = self.vote_for_another(*term) {
            let why = Refusal::VotedInTerm { term: v.ask.term, candidate: v.candidate };
            return self.abandon_refused(*term, self.view.me(), why, out);
        }
        let over = self.now() >= *ends_at;
        let outcome = self.view.voting.freeze.as_ref().and_then(|f| f.outcome.as_ref());
        let promoted = self.view.frozen_at().and_then(|_| self.view.unannounced_promotion());
        let Some(own) = outcome.and_then(|_| self.view.frozen_position(*term)).or(promoted) else {
            if over || outcome.is_some() {
                self.abandon(Some(*term), NoElection::NotFrozen, out);
            }
            return;
        };
        // E7: a member that ranks before this one is catching up and will soon have more WAL. An election without that member
        // would lose its WAL. The operator overrides this by naming a candidate.
        let streams = |a: &FreezeAnswer| matches!(a, FreezeAnswer::Refused(Refusal::CatchingUp));
        if let Some((member, _)) =
            answers.iter().find(|(_, answer)| !self.candidate.tries.named && streams(answer))
        {
            return self.abandon_refused(*term, *member, Refusal::CatchingUp, out);
        }
        if let Some(why) = self.old_primary_restarts(own) {
            return self.abandon(Some(*term), why, out);
        }
        let waits = self.settings().others().any(|m| {
            !self.settings().is_witness(m)
                && self.view.peer(m).is_some_and(|p| p.connected)
                && !answers.contains_key(&m)
        });
        if waits && !over {
            return;
        }
        // E16: this member has every acknowledged commit, and its own timeline cannot be continued with any other WAL.
        if promoted.is_some() {
            return self.request_votes(*term, CandidacyKind::Failover, Some(own), None, out);
        }
        if let Some((to, position)) = self.readier(own, answers) {
            return out.push(decided(Decision::CandidacyYielded { term: *term, to, position }));
        }
        if let Some((to, position, electable)) = self.better(own, answers) {
            if electable && self.gives_way(Some(own), to, position) {
                return out.push(decided(Decision::CandidacyYielded { term: *term, to, position }));
            }
            // Q3: the proof chooses the source, and may not need the WAL of a member that cannot be elected.
            let is_left_to_proof = !electable && self.proves();
            let is_ahead = position.lineage == own.lineage && position.lsn > own.lsn;
            if !self.candidate.tries.accepts_loss && is_ahead && !is_left_to_proof {
                let until = position.lsn;
                return out.push(decided(Decision::CatchUpOrdered { term: *term, from: to, until }));
            }
        }
        // E14: this much WAL is never given up automatically, however often fetching it has failed.
        let lagging = self.view.electable().err().filter(|why| matches!(why, Unelectable::Lagging { .. }));
        let lagging = lagging.filter(|_| !self.candidate.tries.named);
        let source = || lagging.and(self.view.source_within_lag_max());
        if let Some((from, until)) = self.view.standby_far_ahead(own.lsn).or_else(source) {
            return out.push(decided(Decision::CatchUpOrdered { term: *term, from, until }));
        }
        if let Some(why) = lagging {
            return self.abandon(Some(*term), NoElection::NotElectable(why), out);
        }
        if self.prove_sync(*term, own, answers, over, out) {
            self.request_votes(*term, CandidacyKind::Failover, Some(own), None, out);
        }
    }

    /// E5: returns whether this member yields to a better placed member that reports being electable. It does not yield
    /// forever, because too few voters may be able to reach that member. However, running against that member must lose no WAL:
    /// either that member has no more WAL, or the extra WAL can be streamed from it first (E7).
    /// The same condition applies if this member would serve clients sooner (E15).
    fn gives_way(&self, own: Option<Position>, to: MemberId, theirs: Position) -> bool {
        let in_vain = self.candidate.tries.yields >= YIELDS_MAX || self.view.is_readier(self.view.me(), to);
        let gives_up_nothing = |own: Position| {
            theirs.lineage == own.lineage && (theirs.lsn <= own.lsn || !self.candidate.tries.accepts_loss)
        };
        // G4: the primary stopped only after all of its direct standbys had all WAL. A cascaded standby lacks at most a
        // little.
        !((in_vain || self.is_successor()) && own.is_some_and(gives_up_nothing))
    }

    /// Returns whether a proof (Q3) decides which WAL this candidate needs.
    fn proves(&self) -> bool {
        self.view.revision >= 10 && self.view.binding_sync_state().is_some()
    }

    /// E15: returns an electable member that would serve clients sooner than this one, even if it has to fetch WAL from here.
    fn readier(
        &self,
        own: Position,
        answers: &BTreeMap<MemberId, FreezeAnswer>,
    ) -> Option<(MemberId, Position)> {
        if self.is_named() || self.candidate.tries.yields >= YIELDS_MAX {
            return None;
        }
        answers.iter().find_map(|(member, answer)| match answer {
            FreezeAnswer::Frozen { position: Some(position), electable: Ok(()), .. }
                if position.lineage == own.lineage
                    && self.view.is_readier(*member, self.view.me())
                    && !self.view.is_being_removed(*member) =>
            {
                Some((*member, *position))
            }
            _ => None,
        })
    }

    /// Returns the best frozen member among those that are electable and precede this member. If there is none, returns the
    /// best of those that are not electable.
    fn better(
        &self,
        own: Position,
        answers: &BTreeMap<MemberId, FreezeAnswer>,
    ) -> Option<(MemberId, Position, bool)> {
        let me = self.view.me();
        let preference = self.view.preference();
        let mut best: Option<(MemberId, Position, Preference, bool)> = None;
        for (member, answer) in answers {
            let FreezeAnswer::Frozen { position: Some(position), electable, priority } = answer else {
                continue;
            };
            if self.view.is_superseded(position.lineage) {
                continue;
            }
            let theirs = self.view.peer_preference(*member, *priority);
            let can = electable.is_ok() && !self.view.is_being_removed(*member);
            // Being named by the operator does not override a newer timeline history. No voter would vote for the older
            // history, and a member that freezes for such a candidate does not run for election in the meantime.
            let insists = position.lineage == own.lineage && self.candidate.tries.named;
            // A member that is not electable matters only for its WAL. The caller checks whether it has more.
            let ahead =
                !can || precedes(*member, Some(*position), theirs, me, Some(own), preference) && !insists;
            let beats = best.is_none_or(|(m, p, pr, c)| {
                (can && !c) || (can == c && precedes(*member, Some(*position), theirs, m, Some(p), pr))
            });
            if ahead && beats {
                best = Some((*member, *position, theirs, can));
            }
        }
        best.map(|(m, p, _, c)| (m, p, c))
    }

    pub(super) fn request_votes(
        &self,
        term: Term,
        kind: CandidacyKind,
        position: Option<Position>,
        roster: Option<Roster>,
        out: &mut Vec<Event>,
    ) {
        let Some(system_id) = self.view.answer().map(|a| a.system_id) else {
            return self.abandon(Some(term), NoElection::NotElectable(Unelectable::PostgresDown), out);
        };
        let proven =
            self.view.binding_sync_state().filter(|_| self.proves() && kind == CandidacyKind::Failover);
        let skips_timeline = match (proven.zip(position), &self.candidate.phase) {
            (Some((state, own)), Phase::Freezing { answers, .. }) => self.skips_timeline(state, own, answers),
            _ => false,
        };
        let tries = &self.candidate.tries;
        let ask = VoteAsk {
            kind,
            ask: self.ask(term),
            position,
            system_id,
            roster,
            // Q3: the WAL that a proven candidate still lacks has no acknowledged commit.
            accepts_loss: tries.accepts_loss || tries.accepts_unknown || proven.is_some(),
            extensions: VoteExtensions {
                sync_version: self.view.quorum_commit.version(),
                accepts_data_loss: tries.accepts_data_loss && kind.is_by_name(),
                skips_timeline,
                ..VoteExtensions::default()
            },
        };
        out.push(decided(Decision::VoteRequested(Box::new(ask))));
    }

    pub(super) fn win(&self, out: &mut Vec<Event>) {
        let Phase::AwaitingVotes { ask, kind, granted, ends_at, .. } = &self.candidate.phase else { return };
        // A late vote may conflict with another vote by a voter that has forgotten the first (M1).
        if self.orders.fencing || self.now() >= *ends_at {
            return;
        }
        // L6: a win would arm the guard, which has been or is about to be ordered to disarm.
        if self.departure.leaving || self.departure.pausing.is_some() {
            return;
        }
        // I1: the instance became unidentified after the votes were requested.
        if self.view.revision >= 10 && self.view.is_unidentified() {
            return;
        }
        let voters: Vec<MemberId> = granted.iter().copied().filter(|m| self.view.votes(*m)).collect();
        if !self.view.is_quorum(|m| voters.contains(&m)) {
            return;
        }
        if self.abandon_if_forbidden(out) {
            return;
        }
        // This member's own voter may still be in its silence after a restart (L4). The member then wins with the others'
        // votes, and is promoted once its own voter has granted too.
        let until = match self.granted_until() {
            BootNanos(0) => counts_until(ask),
            until => until,
        };
        // E8: an incumbent's votes may have arrived so late that the lease from them has already expired.
        if self.view.leases() && until <= self.now() {
            return;
        }
        let loss_bytes_max = match kind {
            CandidacyKind::Failover => self.view.behind_bytes(),
            _ => None,
        };
        out.push(decided(Decision::ElectionWon {
            term: ask.term,
            voters,
            until,
            kind: *kind,
            loss_bytes_max,
        }));
    }

    pub(super) fn lose(&self, out: &mut Vec<Event>) {
        let Phase::AwaitingVotes { ask, refused, kind, granted, .. } = &self.candidate.phase else { return };
        // E7, as in `ask_for_votes`: winning with the other votes would lose the WAL that the refusing voter expects to be
        // available soon.
        let waits = *kind == CandidacyKind::Failover && !self.candidate.tries.named;
        let more_soon = |why: &Refusal| matches!(why, Refusal::CatchingUp | Refusal::MoreWalElsewhere { .. });
        let streams = waits && refused.values().any(more_soon);
        // Also as in `ask_for_votes`: this member's voter may have voted for another candidate on the same observation that
        // triggered the vote request.
        let competes = self.vote_for_another(ask.term).is_some();
        if streams || competes {
            return self.give_up(ask, granted, refused, out);
        }
        let behind = refused.iter().find_map(|(m, why)| match why {
            Refusal::PositionBehind { own, electable } => Some((*m, *own, *electable)),
            _ => None,
        });
        if let (Some((to, position, electable)), CandidacyKind::Failover) = (behind, kind) {
            if electable && self.gives_way(self.view.frozen_position(ask.term), to, position) {
                return out.push(decided(Decision::CandidacyYielded { term: ask.term, to, position }));
            }
            let continues = self.view.data.lineage == Some(position.lineage)
                && self.view.unannounced_promotion().is_none();
            if !self.candidate.tries.accepts_loss && continues {
                let until = position.lsn;
                return out.push(decided(Decision::CatchUpOrdered { term: ask.term, from: to, until }));
            }
        }
        if !self.view.is_quorum(|m| !refused.contains_key(&m)) {
            self.give_up(ask, granted, refused, out);
        }
    }

    fn give_up(
        &self,
        ask: &LeaseAsk,
        granted: &[MemberId],
        refused: &BTreeMap<MemberId, Refusal>,
        out: &mut Vec<Event>,
    ) {
        let why = NoElection::TooFewVotes {
            granted: granted.to_vec(),
            refused: refused.iter().map(|(m, why)| (*m, *why)).collect(),
            needed: self.view.quorum().needed_u8(),
        };
        self.abandon(Some(ask.term), why, out);
    }

    pub(super) fn end_candidacy(&self, out: &mut Vec<Event>) {
        if let Phase::AwaitingVotes { ask, granted, refused, ends_at, .. } = &self.candidate.phase
            && (self.now() >= *ends_at || planted(Plant::DeadlineActsEarly))
        {
            self.give_up(ask, granted, refused, out);
        }
    }
}

/// E5: returns whether one member ranks before another, by position, location, priority and name. Members are numbered in the
/// order of their names.
pub fn precedes(
    one: MemberId,
    one_position: Option<Position>,
    one_preference: Preference,
    other: MemberId,
    other_position: Option<Position>,
    other_preference: Preference,
) -> bool {
    if planted(Plant::TimelineIgnored) {
        let (one_lsn, other_lsn) = (one_position.map(|p| p.lsn), other_position.map(|p| p.lsn));
        return (one_lsn, one_preference, Reverse(one)) > (other_lsn, other_preference, Reverse(other));
    }
    (one_position, one_preference, Reverse(one)) > (other_position, other_preference, Reverse(other))
}
