//! Freezes: the promise to attach only to a winner of a given term or a later one, and its observed outcome (E2). This module
//! does not change the voter's state.

use super::Voter;
use super::grants::left;
use crate::{Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, FreezeOutcome, MemberId, Position, Refusal, Term};

impl Voter {
    pub(super) fn refuses_freeze(
        &self,
        candidate: MemberId,
        term: Term,
        roster_number: u32,
    ) -> Option<Refusal> {
        // A freeze needs no vote: a non-voter may run for election, and its WAL counts. Nothing that a non-voter may have
        // forgotten was binding.
        let without_vote = !self.view.votes(self.view.me());
        let of_votes = |why: &Refusal| {
            let forgot = matches!(why, Refusal::NotRegistered | Refusal::SilentAfterRestart { .. });
            without_vote && (forgot || *why == Refusal::NoVoter)
        };
        let view = &self.view;
        // M6: its PostgreSQL instance no longer belongs to the cluster.
        if view.has_left(view.me()) {
            return Some(Refusal::NoVoter);
        }
        if view.has_accepted_removal(candidate) {
            return Some(Refusal::CandidateBeingRemoved);
        }
        // A non-voter has made no promise, not even to itself, although it may have won. A freeze would end its promotion, and
        // no other member would learn of that promotion (E8).
        let leads = without_vote && view.lease_is_valid();
        if let Some(lease) = view.leadership.lease.filter(|_| leads) {
            return Some(Refusal::PromiseValid { holder: view.me(), left: left(lease.until, view.now) });
        }
        // A voter that sees the primary has a veto (E1).
        self.refuses_term(candidate, term, roster_number, of_votes).or_else(|| {
            let sees = !self.view.primary_status.verdict.is_down() && !planted(Plant::VotesWhileSeeing);
            let sees = sees.then_some(Refusal::SeesPrimary(self.view.primary_status.verdict));
            sees.or_else(|| self.goes_on_streaming(candidate))
        })
    }

    /// E7: a member that is streaming missing WAL does not freeze for a candidate that ranks after it. Each such freeze would
    /// interrupt the stream, which would then neither complete nor fail, and no member would ever be elected. The refusal lasts
    /// only as long as the stream may, and only while the source is alive.
    pub(super) fn goes_on_streaming(&self, candidate: MemberId) -> Option<Refusal> {
        let view = &self.view;
        let lives = |source: &MemberId| {
            view.heartbeat(*source)
                .is_some_and(|h| view.settings.is_witness(*source) || h.postgres.is_some_and(|p| p.alive))
        };
        self.caught_up_from.filter(|source| self.catching_up && lives(source))?;
        let (me, own) = (view.me(), view.rough_position()?);
        let heard = view.peer(candidate)?.heartbeat.as_ref()?;
        // A winner that failed to serve is often on a later timeline.
        if view.failed_in(candidate) > view.failed_in(me) {
            return Some(Refusal::CatchingUp);
        }
        let postgres = heard.postgres.filter(|p| p.timeline == Some(own.lineage.timeline))?;
        let theirs = postgres.received.max(postgres.replayed).map(|lsn| Position { lsn, ..own });
        let (mine, theirs) = (view.contender(me, Some(own)), view.contender(candidate, theirs));
        view.forecast([mine, theirs]).keeps_fetching(&mine, &theirs).then_some(Refusal::CatchingUp)
    }

    pub(super) fn freeze_for(
        &self,
        to: MemberId,
        term: Term,
        nonce: u64,
        roster_number: u32,
        out: &mut Vec<Event>,
    ) {
        if let Some(why) = self.refuses_freeze(to, term, roster_number) {
            out.push(Event::Decided(Decision::FreezeRefused { to, nonce, term, why }));
            return;
        }
        if (planted(Plant::FreezeLeftOut) || planted(Plant::UnfrozenPositionProves)) && to != self.view.me() {
            out.extend(self.view.sync_state().map(|_| self.sync_position_for(to, term, nonce)));
            return out.push(self.report(to, nonce, term, self.view.rough_position()));
        }
        out.push(Event::Decided(Decision::FreezePromised { term, candidate: to, nonce }));
        if !self.view.settings.has_postgres() {
            out.push(self.report(to, nonce, term, None));
        }
    }

    /// Freezes after all if the reason for a refusal disappears a moment later, so that the candidate need not lose this
    /// member's WAL.
    pub(super) fn freeze_after_all(&self, out: &mut Vec<Event>) {
        let Some(ask) = self.refused_freeze else { return };
        if self.refuses_freeze(ask.from, ask.term, ask.roster_number).is_none() {
            self.freeze_for(ask.from, ask.term, ask.nonce, ask.roster_number, out);
        }
    }

    /// E2: the promise remains, but the observed freeze no longer holds: PostgreSQL has been started since, a WAL receiver is
    /// running, or the freeze was never seen to complete. The freeze is ordered and observed again.
    pub(super) fn freeze_again(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        let inactive = self.freezing || self.catching_up || view.has_left(view.me());
        let Some(freeze) = view.voting.freeze.as_ref().filter(|_| !inactive) else { return };
        let Some(answer) = view.answer().filter(|a| a.in_recovery && view.leadership.tenure.is_none()) else {
            return;
        };
        // The standby may attach to a winner of that term or a later one, and it is attached to one because the operator set
        // it up again.
        let follows = |a: &&pgfo_events::Announcement| a.term >= freeze.term && a.primary != view.me();
        let winner = view.announced().filter(|a| !view.primary_status.verdict.is_down() && follows(a));
        if winner.is_some_and(|w| !answer.receiver || view.sender() == Some(w.primary)) {
            return;
        }
        let still = freeze.outcome.as_ref().is_some_and(|o| o.frozen().is_some())
            && self.frozen_in == Some(answer.postmaster_started)
            && !answer.receiver;
        if !still {
            // The member freezes on its own behalf, because the candidate already has its response.
            let nonce = view.process.nonce;
            let promised = Decision::FreezePromised { term: freeze.term, candidate: view.me(), nonce };
            out.push(Event::Decided(promised));
        }
    }

    pub(super) fn report(&self, to: MemberId, nonce: u64, term: Term, position: Option<Position>) -> Event {
        let electable = self.view.electable();
        Event::Decided(Decision::FreezeReported { to, nonce, term, position, electable })
    }

    /// A freeze was observed. Reports it to the candidate, and answers the vote request that waited for it.
    pub(super) fn after_freeze(&self, term: Term, out: &mut Vec<Event>) {
        let Some(freeze) = self.view.voting.freeze.as_ref().filter(|f| f.term == term) else { return };
        if freeze.candidate != self.view.me() {
            out.push(match &freeze.outcome {
                Some(FreezeOutcome::NotObserved { .. }) => Event::Decided(Decision::FreezeRefused {
                    to: freeze.candidate,
                    nonce: freeze.nonce,
                    term,
                    why: Refusal::FreezeNotObserved,
                }),
                Some(outcome) if outcome.frozen().is_some_and(|f| !f.settled) => {
                    Event::Decided(Decision::FreezeRefused {
                        to: freeze.candidate,
                        nonce: freeze.nonce,
                        term,
                        why: Refusal::Unsettled,
                    })
                }
                _ => self.report(freeze.candidate, freeze.nonce, term, self.view.frozen_position(term)),
            });
        }
        if let Some((from, ask)) = &self.pending
            && ask.ask.term == term
        {
            self.vote(*from, ask, out);
        }
    }
}
