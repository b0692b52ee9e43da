//! The promoter's shape, and the responses that it waits for. The model checker uses both.

use super::Promoter;
use super::candidate::{FreezeAnswer, Phase};
use super::lease::counts_until;
use super::reunion::REUNION_LEASES;
use crate::{BootNanos, Shape, request};
use pgfo_events::prelude::*;
use pgfo_events::{LeaseAsk, MemberId, Refusal, Term};

impl Promoter {
    /// Returns the term for which the promoter waits for freezes.
    pub fn freezing_for(&self) -> Option<Term> {
        match &self.candidate.phase {
            Phase::Freezing { term, .. } => Some(*term),
            _ => None,
        }
    }

    /// Returns the request for which the promoter waits for votes.
    pub fn open_vote_request(&self) -> Option<&LeaseAsk> {
        match &self.candidate.phase {
            Phase::AwaitingVotes { ask, .. } => Some(ask),
            _ => None,
        }
    }

    /// Returns whether the promoter waits for pre-vote responses.
    pub fn is_asking(&self) -> bool {
        matches!(self.candidate.phase, Phase::Asking { .. })
    }

    /// Returns when the promoter plans to run for election, and the term that it would use now.
    pub fn plan_of(&self) -> Option<(BootNanos, Term)> {
        match &self.candidate.phase {
            Phase::Planned { at, .. } => Some((*at, self.next_term())),
            _ => None,
        }
    }

    /// Returns whether no election step is in progress.
    pub fn is_idle(&self) -> bool {
        matches!(self.candidate.phase, Phase::Idle)
    }

    /// Returns whether a grant for this request would already have expired.
    pub fn is_over(&self, echo: &LeaseAsk) -> bool {
        counts_until(echo) <= self.now()
    }

    /// Adds the promoter's state, without the view, to the shape. The model has no automatic rejoins and no configured upstreams,
    /// so their machines stay in their initial state.
    pub fn project(&self, s: &mut Shape<'_>) {
        self.project_phase(s);
        s.instant("retry_at", self.candidate.retry_at);
        for at in &self.lease.grants {
            s.instant("grants", *at);
        }
        s.put("extended", self.lease.extended);
        s.put(
            "fencing",
            (
                self.orders.fencing,
                self.lease.repeated,
                self.lease.guard_present,
                self.orders.freezing,
                self.departure.leaving,
            ),
        );
        // As in the view's shape, a heartbeat interval never elapses in the model.
        s.put("unattached", (self.follower.unattached_since.is_some(), self.follower.doubt_since.is_some()));
        // A member runs only once per term. The term that it opened matters only while no other known term is as high.
        let known = self.view.term_seen().max(self.view.voting.released);
        s.put("opened", self.candidate.opened.filter(|t| *t > known));
        s.put("asked_in", self.candidate.asked_in);
        s.put("starting", self.starting);
        let reunion = REUNION_LEASES * self.settings().lease_duration.0;
        s.maybe("reunited", self.reunion.reunited_at.map(|at| at.plus_nanos(reunion)));
        s.put("reunited", self.reunion.apart_since.is_some());
        s.put("seen_writing", self.follower.seen_writing);
        for (member, (log, _)) in &self.registrar.unregistered {
            s.put("strangers", (member, log));
            s.maybe("strangers", self.owes_until(*member, *log));
        }
        s.put("asked_roster", &self.candidate.asked_roster);
        let is_open = matches!(self.candidate.phase, Phase::AwaitingVotes { .. } | Phase::Promoting { .. });
        s.put("voted_postmaster", is_open && self.runs_another_postmaster());
        s.instant("fencing", self.orders.fence_again_at);
        let pausing = self
            .departure
            .pausing
            .as_ref()
            .map(|p| (p.pause, &p.agreed, p.confirmed, p.confirmed_in, p.lost, p.rearmed));
        s.put("pausing", pausing);
        s.maybe("pausing", self.departure.pausing.as_ref().map(|p| p.ends_at));
        s.put("proposal", &self.registrar.proposal);
        s.put("following", self.follower.following.map(|f| (f.term, f.under_way, f.refused)));
        s.maybe("following", self.follower.following.map(|f| f.due_at));
        s.put(
            "intent",
            (
                self.candidate.tries.named,
                self.candidate.tries.accepts_loss,
                self.candidate.tries.accepts_unknown,
                self.candidate.tries.preferred,
                self.candidate.tries.withheld,
            ),
        );
        if self.candidate.tries.accepts_data_loss {
            s.put("intent", true);
        }
        s.put("tried", (self.candidate.tries.yields, self.candidate.tries.patience));
        s.maybe(
            "waited",
            self.candidate.tries.waited_since.map(|since| since.plus_nanos(self.settings().lease_duration.0)),
        );
        // A daemon that restarted waits for its guard for a while.
        let waits = self.view.leadership.tenure.is_some() && !self.lease.guard_present;
        s.maybe("started_at", waits.then_some(self.view.started_at));
    }

    fn project_phase(&self, s: &mut Shape<'_>) {
        s.put("phase", core::mem::discriminant(&self.candidate.phase));
        let mut ends = None;
        match &self.candidate.phase {
            Phase::Idle => {}
            Phase::Asking { ends_at, answers, .. } => {
                ends = Some(*ends_at);
                for (member, (heard_at, t)) in answers {
                    s.put("testimony", (member, t.about, t.verdict, t.promise, t.able, t.term_seen));
                    s.put("testimony", (t.position, t.electable, t.priority, t.roster_number));
                    s.instant("testimony", *heard_at);
                }
            }
            Phase::Planned { at, above } => {
                ends = Some(*at);
                let known = self.view.term_seen().max(self.view.voting.released);
                s.put("above", Some(*above).filter(|t| *t > known));
            }
            Phase::Freezing { term, ends_at, answers } => {
                ends = Some(*ends_at);
                s.put("phase_term", term);
                for (member, answer) in answers {
                    s.put("freeze_answers", *member);
                    if let FreezeAnswer::Frozen { position, electable, priority } = answer {
                        s.put("freeze_answers", (position, electable, priority));
                    }
                }
            }
            Phase::AwaitingVotes { ask, kind, ends_at, granted, refused } => {
                ends = Some(*ends_at);
                s.put("phase_term", (request(ask), kind));
                s.instant("asked_at", counts_until(ask));
                let votes: u128 = granted.iter().map(|m| 1 << m.0.min(127)).fold(0, |all, bit| all | bit);
                s.put("votes", votes);
                let refused = refused.iter().map(|(m, why)| (*m, Self::matters(why)));
                s.put("votes_refused", refused.collect::<Vec<(MemberId, Option<Refusal>)>>());
            }
            Phase::Promoting { term, armed, ordered, ends_at, .. } => {
                ends = Some(*ends_at);
                s.put("phase_term", (term, armed, ordered));
            }
            Phase::CatchingUp { ends_at, .. } => ends = Some(*ends_at),
        }
        s.maybe("phase_ends", ends);
    }

    /// These refusals also show which member is better placed.
    fn matters(why: &Refusal) -> Option<Refusal> {
        matches!(why, Refusal::PositionBehind { .. } | Refusal::CatchingUp | Refusal::MoreWalElsewhere { .. })
            .then_some(*why)
    }
}
