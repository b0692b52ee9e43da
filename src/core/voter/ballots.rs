//! Ballots: the outcome of a vote request (E6, E7, E9, E10). This module does not change the voter's state.

use super::{CastOn, Voter};
use crate::choice::{Bid, Stake};
use crate::{Freeze, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Decision, Event, FreezeOutcome, Lineage, Lsn, MemberId, Position, Refusal, Verdict,
    VoteAsk,
};

/// The outcome of a vote request.
enum Ballot {
    Grant {
        own: Option<Position>,
        loss_bytes: u64,
    },
    Refuse(Refusal),
    /// Freeze first (E2). The vote follows once the freeze is observed.
    Freeze,
    /// The freeze is in progress.
    Wait,
}

impl Voter {
    pub(super) fn vote(&self, from: MemberId, ask: &VoteAsk, out: &mut Vec<Event>) {
        match self.ballot(from, ask) {
            Ballot::Grant { own, loss_bytes } => out.push(Event::Decided(Decision::VoteGranted {
                candidate: from,
                ask: Box::new(ask.ask),
                position: ask.position,
                own,
                verdict: self.view.primary_status.verdict,
                loss_bytes,
                until: self.promised_until(&ask.ask),
            })),
            Ballot::Refuse(why) => {
                let ask = Box::new(ask.ask);
                out.push(Event::Decided(Decision::VoteRefused { candidate: from, ask, why }));
            }
            Ballot::Freeze => out.push(Event::Decided(Decision::FreezePromised {
                term: ask.ask.term,
                candidate: from,
                nonce: ask.ask.process.nonce,
            })),
            Ballot::Wait => {}
        }
    }

    /// E6: decides on a vote request.
    fn ballot(&self, from: MemberId, ask: &VoteAsk) -> Ballot {
        let view = &self.view;
        if view.voting.voted.is_some_and(|v| v.candidate == from && v.ask == ask.ask) {
            return self.ballot_again(from, ask);
        }
        let adoption = ask.kind == CandidacyKind::FirstAdoption || ask.kind.is_by_name();
        // An adoption brings the first roster with it.
        let unsafe_adoption = adoption && view.before_rosters() && view.no_member_remembers().is_err();
        if unsafe_adoption || !view.peer_registered(from, &ask.ask.process) {
            return Ballot::Refuse(Refusal::NotRegistered);
        }
        // O2: a candidate that replaces the history may have another system identifier.
        if view.system_id().is_some_and(|id| id != ask.system_id) && ask.kind != CandidacyKind::NewHistory {
            return Ballot::Refuse(Refusal::OtherSystem);
        }
        let waived = |why: &Refusal| match why {
            Refusal::Paused => self.ends_pause(from, ask.kind),
            // I2: the operator has verified what the primary's daemon cannot.
            Refusal::PostgresNotShown { .. } => self.is_confirmed(from, ask.kind),
            _ => false,
        };
        if let Some(why) = self.refuses_term(from, ask.ask.term, ask.ask.roster_number, waived) {
            return Ballot::Refuse(why);
        }
        if let Some(why) = self.refuses_for_sync(from, ask) {
            return Ballot::Refuse(why);
        }
        match ask.kind {
            // This request has no roster. A voter that has a roster or knows a winner has already refused it above.
            CandidacyKind::FirstAdoption => Ballot::Grant { own: None, loss_bytes: 0 },
            CandidacyKind::OperatorAdoption
            | CandidacyKind::OperatorConfirmed
            | CandidacyKind::NewHistory => self.ballot_for_named(from, ask),
            CandidacyKind::Incumbent => self.ballot_for_incumbent(from, ask),
            CandidacyKind::Failover => self.ballot_for_failover(from, ask),
        }
    }

    /// M3: the operator can end a pause whose primary cannot end it, by confirming that no process of that primary is left. The
    /// paused primary itself also ends the pause when it returns and runs for election above a term that was opened in the
    /// meantime (E9), because it is the member that the pause protects.
    fn ends_pause(&self, candidate: MemberId, kind: CandidacyKind) -> bool {
        let alone = planted(Plant::NamedWhilePaused);
        let itself = matches!(kind, CandidacyKind::Incumbent | CandidacyKind::NewHistory)
            && self.view.pauses.paused.is_some_and(|p| p.primary == candidate);
        self.is_confirmed(candidate, kind) || alone && kind.is_by_name() || itself
    }

    /// O6: returns whether a candidacy carries the operator's confirmation that the newest primary is gone.
    fn is_confirmed(&self, candidate: MemberId, kind: CandidacyKind) -> bool {
        kind == CandidacyKind::OperatorConfirmed && !self.view.has_missed_primary(candidate)
    }

    /// The reply was lost, so the same vote is repeated, with the loss that it recorded (E7). It is not repeated if the promise
    /// has since gone to a later holder, if the promise ended with its candidacy or tenure (L8), or if this member now makes no
    /// promises at all.
    fn ballot_again(&self, from: MemberId, ask: &VoteAsk) -> Ballot {
        let view = &self.view;
        let stops = |why: &Refusal| {
            let pauses = *why == Refusal::Paused && !self.ends_pause(from, ask.kind);
            pauses || matches!(why, Refusal::LogStalled | Refusal::Quarantined)
        };
        if let Err(why) = view.ability_but(|why| !stops(why)) {
            return Ballot::Refuse(why);
        }
        if view.voting.promise.is_some_and(|p| p.holder == from && p.term == ask.ask.term)
            || planted(Plant::RepeatedVoteTakesPromise)
        {
            let repeats_loss = !planted(Plant::RepeatedVoteForgetsLoss);
            return match self.cast_on.filter(|_| repeats_loss) {
                Some(CastOn { own, loss_bytes }) => Ballot::Grant { own, loss_bytes },
                None => Ballot::Grant { own: view.frozen_position(ask.ask.term), loss_bytes: 0 },
            };
        }
        Ballot::Refuse(Refusal::VotedInTerm { term: ask.ask.term, candidate: from })
    }

    /// E10: the operator's choice replaces the comparison of positions, but not the veto of a voter that sees the primary.
    fn ballot_for_named(&self, from: MemberId, ask: &VoteAsk) -> Ballot {
        let view = &self.view;
        let other = view.primary().is_some_and(|p| p != from);
        if other && !view.primary_status.verdict.is_down() {
            return Ballot::Refuse(Refusal::SeesPrimary(view.primary_status.verdict));
        }
        if let Err(why) = view.no_unled_writer_but(from) {
            return Ballot::Refuse(why);
        }
        let loss_bytes = match (view.rough_position(), ask.position) {
            (Some(own), Some(candidate)) => own.lsn.bytes_since(candidate.lsn),
            _ => 0,
        };
        Ballot::Grant { own: view.rough_position(), loss_bytes }
    }

    /// E9: for the holder of the promise, "verdict down" and "frozen" are waived.
    fn ballot_for_incumbent(&self, from: MemberId, ask: &VoteAsk) -> Ballot {
        let view = &self.view;
        let holder = view.voting.promise.is_some_and(|p| p.holder == from) || from == view.me();
        if view.primary() != Some(from) || !(holder || view.primary_status.verdict == Verdict::Reachable) {
            return Ballot::Refuse(Refusal::SeesPrimary(view.primary_status.verdict));
        }
        match self.newest_lineage() {
            Some(known) if ask.position.is_none_or(|p| p.lineage < known) => {
                Ballot::Refuse(Refusal::LineageOlder { known })
            }
            _ => Ballot::Grant { own: view.rough_position(), loss_bytes: 0 },
        }
    }

    fn ballot_for_failover(&self, from: MemberId, ask: &VoteAsk) -> Ballot {
        let view = &self.view;
        // M9: the removal may be committed already, and would then take effect on the new primary.
        if view.has_accepted_removal(from) {
            return Ballot::Refuse(Refusal::CandidateBeingRemoved);
        }
        if !view.primary_status.verdict.is_down() && !planted(Plant::VotesWhileSeeing) {
            return Ballot::Refuse(Refusal::SeesPrimary(view.primary_status.verdict));
        }
        let Some(position) = ask.position else { return Ballot::Refuse(Refusal::Unsettled) };
        let is_same_state = ask.extensions.sync_version == view.quorum_commit.version();
        let proof = if is_same_state { ask.extensions.proof.as_deref() } else { None };
        let bid = Bid {
            position,
            accepts_loss: ask.accepts_loss,
            skips_timeline: ask.extensions.skips_timeline,
            proof,
        };
        if let Some(known) = view.history().missed_timeline(&bid) {
            return Ballot::Refuse(Refusal::LineageOlder { known });
        }
        // E12, E14: the candidate may not reach that member.
        let far_ahead =
            view.restarting_far_ahead(position.lsn).or_else(|| view.standby_far_ahead(position.lsn));
        let far_ahead = far_ahead.filter(|(member, _)| *member != from);
        if let Some((member, lsn)) = far_ahead.or_else(|| view.returned_ahead(from, position)) {
            return Ballot::Refuse(Refusal::MoreWalElsewhere { member, lsn });
        }
        if planted(Plant::FreezeLeftOut) || planted(Plant::UnfrozenPositionProves) {
            return self.compare(from, &bid, view.rough_position());
        }
        // I2: a member with an unidentified PostgreSQL instance knows no position.
        if !view.settings.has_postgres() || view.is_unidentified() {
            return Ballot::Grant { own: None, loss_bytes: 0 };
        }
        if let Some(why) = self.goes_on_streaming(from) {
            return Ballot::Refuse(why);
        }
        match view.voting.freeze.as_ref().filter(|f| f.term == ask.ask.term) {
            None => Ballot::Freeze,
            // This process has not ordered the freeze since the daemon restarted, or since it began to stream missing WAL
            // (E7). The next freeze ends that streaming.
            Some(f) if f.outcome.is_none() && !self.freezing => Ballot::Freeze,
            Some(f) => match &f.outcome {
                None | Some(FreezeOutcome::NotObserved { .. }) if planted(Plant::FreezeNotObserved) => {
                    self.compare(from, &bid, view.rough_position())
                }
                None => Ballot::Wait,
                // E7: no member can stream from an instance that is not running, and the instance may not come back.
                Some(FreezeOutcome::NothingRuns) => {
                    let had = view.last_position().filter(|own| *own > position);
                    if let Some(own) = self.disproving_position(from, position) {
                        return Ballot::Refuse(Refusal::PositionBehind { own, electable: false });
                    }
                    let loss_bytes = had.map_or(0, |own| own.lsn.bytes_since(position.lsn));
                    Ballot::Grant { own: None, loss_bytes }
                }
                Some(outcome) => {
                    let Some(frozen) = outcome.frozen() else {
                        return Ballot::Refuse(Refusal::FreezeNotObserved);
                    };
                    let foreign = view.system_id().is_some_and(|id| id != frozen.system_id);
                    match frozen.lsn.filter(|_| frozen.settled) {
                        None => Ballot::Refuse(Refusal::Unsettled),
                        // An instance with another system identifier holds no data of this cluster.
                        _ if foreign => Ballot::Grant { own: None, loss_bytes: 0 },
                        // E3: the data has diverged from the announced history. No member may stream it, so it does not count.
                        Some(_) if view.diverged() => Ballot::Grant { own: None, loss_bytes: 0 },
                        Some(_)
                            if view.lineage().is_some_and(|own| {
                                view.history().is_superseded(own) && position.lineage < own
                            }) =>
                        {
                            Ballot::Grant { own: None, loss_bytes: 0 }
                        }
                        Some(lsn) => match view.frozen_position(ask.ask.term) {
                            Some(own) => self.compare(from, &bid, Some(own)),
                            None => self.compare_bytes(position, ask.accepts_loss, lsn, f),
                        },
                    }
                }
            },
        }
    }

    /// Q3: returns a position that this member's data has had, if it shows that the candidate has lost WAL which it wrote as the
    /// primary. After a restart of the daemon, only the durable position is left.
    fn disproving_position(&self, candidate: MemberId, position: Position) -> Option<Position> {
        let (view, history) = (&self.view, self.view.history());
        let state = history.state.filter(|state| state.primary == candidate)?;
        if view.diverged() {
            return None;
        }
        let mut had = [view.last_position(), view.durable_position()].into_iter().flatten();
        had.find(|own| history.disproves_primary(state, position, *own))
    }

    /// E6, E7: compares the candidate's history with this member's own.
    fn compare(&self, candidate: MemberId, bid: &Bid<'_>, own: Option<Position>) -> Ballot {
        let view = &self.view;
        let Some(position) = own else { return Ballot::Grant { own, loss_bytes: 0 } };
        let has_failed = view.failed_in(view.me()) > view.failed_in(candidate);
        let stake = Stake { member: view.me(), has_failed, position, electable: view.electable() };
        match view.history().conceded_bytes(bid, &stake) {
            Some(loss_bytes) => Ballot::Grant { own, loss_bytes },
            None => {
                Ballot::Refuse(Refusal::PositionBehind { own: position, electable: stake.electable.is_ok() })
            }
        }
    }

    /// Without a known timeline history, only the byte positions are compared; the comparison is never skipped. But the
    /// candidate cannot stream those bytes (E3), so no member could ever be elected while this vote is needed. Therefore a
    /// candidate that has been refused for them once accepts their loss (E7). Bytes on an older timeline number do not count,
    /// because they are not on the candidate's timeline, which is the newest known here.
    fn compare_bytes(&self, candidate: Position, accepts_loss: bool, lsn: Lsn, freeze: &Freeze) -> Ballot {
        let own = Position { lineage: Lineage::UNKNOWN, lsn };
        let ahead = lsn > candidate.lsn && !planted(Plant::PositionNotCompared);
        let timeline = freeze.outcome.as_ref().and_then(FreezeOutcome::frozen).and_then(|f| f.timeline);
        if timeline.is_some_and(|t| t < candidate.lineage.timeline) {
            return Ballot::Grant { own: None, loss_bytes: 0 };
        }
        if ahead && !accepts_loss {
            return Ballot::Refuse(Refusal::PositionBehind { own, electable: false });
        }
        Ballot::Grant { own: Some(own), loss_bytes: lsn.bytes_since(candidate.lsn) }
    }

    fn newest_lineage(&self) -> Option<Lineage> {
        self.view.announced().map(|a| a.lineage)
    }
}
