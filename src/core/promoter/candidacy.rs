//! A candidacy, from the point where all members have been asked to freeze: compare positions, request votes, and win, lose or
//! give up (E2, E5, E6, E7). This module never promotes.

use super::candidate::{FreezeAnswer, Phase};
use super::lease::counts_until;
use super::{Promoter, decided};
use crate::choice::{self, Evidence, Step};
use crate::{BootNanos, Change, Plant, planted};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Decision, Event, LeaseAsk, MemberId, NoElection, Position, Refusal, Roster, SyncDecision,
    SyncProof, Term, Unelectable, VoteAsk, VoteExtensions,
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
        // M13: a passive member is awaited only for commits that the election would otherwise lose.
        let has_more = |m| {
            self.view.binding_sync_state().is_none() && self.view.heard_position(m, own.lineage) > Some(own)
        };
        let waits = self.settings().others().filter(|m| !self.view.disregards(*m) || has_more(*m)).any(|m| {
            !self.settings().is_witness(m)
                && self.view.peer(m).is_some_and(|p| p.connected)
                && !answers.contains_key(&m)
        });
        if waits && !over {
            return;
        }
        let mut evidence = self.evidence(*term, own, answers);
        if promoted.is_some() {
            return self.run_from_fork(*term, own, &mut evidence, out);
        }
        self.take_step(*term, choice::choose(&evidence, self.view.me(), own), &evidence, out);
    }

    /// E16: takes the next step of a candidate whose data has left the announced history at `fork`, by its own promotion.
    fn run_from_fork(&self, term: Term, fork: Position, evidence: &mut Evidence<'_>, out: &mut Vec<Event>) {
        let view = &self.view;
        // Q13: its promotion has skipped any newer timeline already, and its attempts would keep the members there from winning.
        let has_skipped = view.announced().is_some_and(|newest| fork.lineage < newest.lineage);
        let skips_timeline = has_skipped || evidence.skips_timeline(view.me(), fork);
        evidence.restrict_to_fork(view.me(), fork, view.bound_at(fork));
        let step = match choice::choose(evidence, view.me(), fork) {
            Step::RequestVotes { .. } => Step::RequestVotes { skips_timeline },
            other => other,
        };
        self.take_step(term, step, evidence, out);
    }

    /// G7: returns what replaces the request for votes while the candidate lacks WAL of a primary in a passive location.
    fn step_to_passive_primary(&self, evidence: &Evidence<'_>) -> Option<Step> {
        let (primary, end) = self.view.wal_of_passive_primary()?;
        let (own, theirs) = (evidence.copy(self.view.me()).position?, evidence.copy(primary));
        // A member with a new log reports no position. Its heartbeat shows whether its standby is on the candidate's timeline.
        let is_heard = self.view.applies(Change::PassivePrimaryWithNewLogIsSource)
            && self
                .view
                .heartbeat(primary)
                .is_some_and(|heard| heard.electable == Err(Unelectable::NotRegistered))
            && self.view.heard_position(primary, own.lineage).is_some();
        match theirs.position.map(|it| it.lsn).or(end) {
            Some(until) if until <= own.lsn => None,
            Some(until) if theirs.is_source || is_heard => Some(Step::Fetch { from: primary, until }),
            _ => Some(Step::GiveUp(NoElection::MayLackCommits { needed: vec![primary] })),
        }
    }

    fn take_step(&self, term: Term, step: Step, evidence: &Evidence<'_>, out: &mut Vec<Event>) {
        let first =
            self.step_to_passive_primary(evidence).filter(|_| matches!(step, Step::RequestVotes { .. }));
        match first.unwrap_or(step) {
            Step::Wait => {}
            Step::GiveUp(why) => self.abandon(Some(term), why, out),
            Step::Yield { to, position } => {
                out.push(decided(Decision::CandidacyYielded { term, to, position }))
            }
            Step::Fetch { from, until } => out.push(decided(Decision::CatchUpOrdered { term, from, until })),
            Step::RequestVotes { skips_timeline } => {
                let position = evidence.copy(self.view.me()).position;
                let mut extensions = VoteExtensions { skips_timeline, ..VoteExtensions::default() };
                if let Some((state, own)) = self.view.binding_sync_state().zip(position) {
                    extensions.proof = Some(evidence.bounds());
                    let proof =
                        SyncProof { term, state: Arc::clone(state), own, positions: evidence.bounds() };
                    out.push(decided(Decision::QuorumCommit(SyncDecision::Proven(Arc::new(proof)))));
                }
                self.request_votes_with(term, CandidacyKind::Failover, position, None, extensions, out);
            }
        }
    }

    pub(super) fn request_votes(
        &self,
        term: Term,
        kind: CandidacyKind,
        position: Option<Position>,
        roster: Option<Roster>,
        out: &mut Vec<Event>,
    ) {
        self.request_votes_with(term, kind, position, roster, VoteExtensions::default(), out);
    }

    fn request_votes_with(
        &self,
        term: Term,
        kind: CandidacyKind,
        position: Option<Position>,
        roster: Option<Roster>,
        extensions: VoteExtensions,
        out: &mut Vec<Event>,
    ) {
        let Some(system_id) = self.view.answer().map(|a| a.system_id) else {
            return self.abandon(Some(term), NoElection::NotElectable(Unelectable::PostgresDown), out);
        };
        let is_proven = self.view.binding_sync_state().is_some() && kind == CandidacyKind::Failover;
        let cannot_fetch = self.view.unannounced_timeline().is_some() && kind == CandidacyKind::Failover;
        let tries = &self.candidate.tries;
        let ask = VoteAsk {
            kind,
            ask: self.ask(term),
            position,
            system_id,
            roster,
            // Q3: the WAL that a proven candidate still lacks has no acknowledged commit.
            accepts_loss: tries.accepts_loss || tries.accepts_unknown || is_proven || cannot_fetch,
            extensions: VoteExtensions {
                sync_version: self.view.quorum_commit.version(),
                accepts_data_loss: tries.accepts_data_loss && kind.is_by_name(),
                ..extensions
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
        if self.view.is_unidentified() {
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
            let evidence = self.evidence_of_refusal(ask.term, to, position, electable);
            let step = choice::after_refusal(&evidence, self.view.me());
            if step != Step::Wait {
                return self.take_step(ask.term, step, &evidence, out);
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
