//! Grants: the promises that a voter makes to a primary, the reasons to refuse them (L1 to L5), and the reasons against a vote
//! in a term (E6). This module does not change the voter's state.

use super::Voter;
use crate::{BootNanos, Plant, Vote, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, LeaseAsk, MemberId, Refusal, Term};

impl Voter {
    /// Grants or refuses regardless of this member's `fencing.mode`. That setting is changed on one member at a time, and the
    /// primary may still need its lease.
    pub(super) fn grant_or_refuse(
        &self,
        from: MemberId,
        ask: &LeaseAsk,
        announced: bool,
        out: &mut Vec<Event>,
    ) {
        out.push(Event::Decided(match self.refuses_lease(from, ask, announced) {
            Some(why) => Decision::LeaseRefused { to: from, ask: Box::new(*ask), why },
            None => Decision::LeaseGranted {
                to: from,
                ask: *ask,
                until: self.promised_until(ask),
                first: self.is_first(from, ask),
            },
        }));
    }

    /// L1: a shorter request never shortens a valid promise, because its holder still relies on it. The holder is the
    /// requester, because any other request was refused.
    pub(super) fn promised_until(&self, ask: &LeaseAsk) -> BootNanos {
        let duration = if planted(Plant::OwnDurationPromised) {
            self.view.settings.lease_duration
        } else {
            ask.duration
        };
        let asked = self.view.now.plus_nanos(duration.0);
        if planted(Plant::PromiseShortened) {
            return asked;
        }
        self.view.valid_promise().map_or(asked, |p| p.until.max(asked))
    }

    /// L4, L5: returns whether a grant must be flushed. That applies to the first grant of a term, the first grant to another
    /// boot (I6), and a grant longer than any before. It also applies to every grant until that flush is known to be complete,
    /// and until the winner's timeline history is flushed.
    pub(super) fn is_first(&self, from: MemberId, ask: &LeaseAsk) -> bool {
        if planted(Plant::FirstGrantUnflushed) {
            return false;
        }
        ask.duration > self.view.voting.promise_longest
            || self.view.voting.promised_boot.is_some_and(|boot| boot != ask.process.boot_id)
            || self.view.voting.bound_at > self.view.flushed && !planted(Plant::RenewalOvertakesFirst)
            || self.view.winners.winner_at > self.view.flushed && !planted(Plant::RenewalOvertakesFirst)
            || !self.view.voting.promise.is_some_and(|p| p.holder == from && p.term == ask.term)
    }

    /// L3: the reasons against a grant, in the order in which they are reported.
    pub(super) fn refuses_lease(&self, from: MemberId, ask: &LeaseAsk, announced: bool) -> Option<Refusal> {
        let view = &self.view;
        if !view.votes(view.me()) {
            return Some(Refusal::NoVoter);
        }
        if !view.registered() || !view.peer_registered(from, &ask.process) {
            return Some(Refusal::NotRegistered);
        }
        if !view.heard_from(from) {
            return Some(Refusal::NoHeartbeatYet);
        }
        // M2: the quorums of two rosters need not have a member in common.
        if ask.roster_number != view.membership.roster.number {
            return Some(Refusal::OtherConfiguration { own: view.membership.roster.number });
        }
        if ask.term <= view.voting.released && !planted(Plant::TenureOutlivesRelease) {
            return Some(Refusal::Released(view.voting.released));
        }
        // Only a vote counts, not a term that was merely seen, because a failed candidacy must not end a healthy lease.
        if let Some(v) = view.voting.voted.filter(|v| v.ask.term > ask.term && v.candidate != from)
            && !planted(Plant::GrantsAfterVote)
        {
            return Some(Refusal::VotedInTerm { term: v.ask.term, candidate: v.candidate });
        }
        if let Some(term) = self.overtaken(from, ask) {
            return Some(Refusal::Overtaken { term });
        }
        if let Some(a) = view.winners.history.iter().find(|a| a.term >= ask.term && a.primary != from)
            && !planted(Plant::GrantsAgainstWinner)
        {
            return Some(Refusal::OtherWinner { primary: a.primary, term: a.term });
        }
        // L5: a voter that keeps a primary writing must know which history that primary writes, even after a crash, because it
        // must not vote for a candidate that lacks that history. A request in a term that another member won was refused
        // above.
        if announced && !view.winners.history.iter().any(|a| a.term == ask.term) {
            return Some(Refusal::WinnerUnknown);
        }
        let other_boot = view.is_promised_to_other_boot(from, ask.process.boot_id);
        if let Some(p) = view.valid_promise().filter(|p| p.holder != from || other_boot)
            && !planted(Plant::GrantsAgainstPromise)
        {
            return Some(Refusal::PromiseValid { holder: p.holder, left: left(p.until, view.now) });
        }
        let promised_to_it = view.voting.promise.is_some_and(|p| p.holder == from);
        if view.silence_left().0 > 0 && !promised_to_it {
            return Some(Refusal::SilentAfterRestart { left: view.silence_left() });
        }
        if view.health.log_stalled && self.is_first(from, ask) {
            return Some(Refusal::LogStalled);
        }
        let about_it = view.announced().is_some_and(|a| a.primary == from && a.term == ask.term);
        if about_it
            && view.pauses.paused.is_none()
            && view.primary_status.verdict.is_down()
            && view.quorum_holds_down()
            // D5: without a successor, the end of the lease would only cut off the clients that still reach the primary.
            && (view.holders_of_down().contains(&from)
                || view.settings.ids().any(|m| view.could_be_adopted(m)))
        {
            let holders = u8::try_from(view.holders_of_down().len()).unwrap_or(u8::MAX);
            return Some(Refusal::QuorumHoldsDown { holders });
        }
        None
    }

    /// L3: returns the later term in which a newer request has bound this member to the requester. Granting the delayed request
    /// would replace that promise, and the release of the old term would then end it. A holder may keep its lease while it runs
    /// for election in a higher term (E9); its lease requests are then newer than its vote request.
    fn overtaken(&self, from: MemberId, ask: &LeaseAsk) -> Option<Term> {
        let view = &self.view;
        // A new log restarts the numbering of its requests.
        let of_its_log =
            |v: &Vote| v.candidate == from && v.ask.process.incarnation == ask.process.incarnation;
        let voted = view.voting.voted.filter(of_its_log).map(|v| (v.ask.term, v.ask.number));
        let promised = view.valid_promise().filter(|p| p.holder == from).map(|p| (p.term, p.number));
        let later = |(term, number): &(Term, u64)| *term > ask.term && *number > ask.number;
        let heeds = !planted(Plant::LateRequestGranted);
        voted.into_iter().chain(promised).filter(|_| heeds).find(later).map(|(term, _)| term)
    }

    /// The reasons against freezing or voting for a candidate in a term that apply regardless of the candidate's position.
    pub(super) fn refuses_term(
        &self,
        candidate: MemberId,
        term: Term,
        roster_number: u32,
        waived: impl Fn(&Refusal) -> bool,
    ) -> Option<Refusal> {
        let view = &self.view;
        let promised_to_it = view.valid_promise().is_some_and(|p| p.holder == candidate);
        let silent = |why: &Refusal| matches!(why, Refusal::SilentAfterRestart { .. });
        if let Err(why) = view.ability_but(|why| promised_to_it && silent(why) || waived(why)) {
            return Some(why);
        }
        if !view.heard_from(candidate) {
            return Some(Refusal::NoHeartbeatYet);
        }
        if roster_number != view.membership.roster.number {
            return Some(Refusal::OtherConfiguration { own: view.membership.roster.number });
        }
        let any_term = planted(Plant::VotesInOldTerm);
        let twice = planted(Plant::VotesTwice);
        if let Some(v) =
            view.voting.voted.filter(|v| v.ask.term >= term && !any_term && !(twice && v.ask.term == term))
        {
            return Some(Refusal::VotedInTerm { term: v.ask.term, candidate: v.candidate });
        }
        if view.voting.term_frozen > term && !any_term {
            return Some(Refusal::FrozenForTerm(view.voting.term_frozen));
        }
        if term <= view.voting.released {
            return Some(Refusal::Released(view.voting.released));
        }
        if let Some(a) = view.winners.history.iter().find(|a| a.term >= term) {
            return Some(Refusal::OtherWinner { primary: a.primary, term: a.term });
        }
        // L3: the candidate has since run in a higher term, and this member is bound to it in that term.
        if let Some(p) = view.valid_promise().filter(|p| p.holder == candidate && p.term > term)
            && !planted(Plant::LateRequestGranted)
        {
            return Some(Refusal::Overtaken { term: p.term });
        }
        if let Some(p) =
            view.valid_promise().filter(|p| p.holder != candidate || view.may_be_clone(candidate))
            && !planted(Plant::VotesAgainstPromise)
        {
            return Some(Refusal::PromiseValid { holder: p.holder, left: left(p.until, view.now) });
        }
        None
    }
}

/// Returns the time remaining until `until`.
pub(super) fn left(until: BootNanos, now: BootNanos) -> crate::Nanos {
    crate::Nanos(until.nanos_since(now))
}
