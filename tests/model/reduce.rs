//! Reduces the state space by skipping actions when another order of events has the same result. No reduction hides anything
//! that an invariant could detect:
//!
//! - **A request that is only refused** is equivalent to a lost one, and may still arrive later. If the voter performs a
//!   refused freeze after all, that is equivalent to a request that arrives then.
//! - **Refusals**, except `PositionBehind`, have the same effect as the candidate's deadline, which may fire at any moment.
//! - **Responses to a request that is no longer pending** name a process, a term and a request, and none of these recurs.
//! - **Votes after the win, and expired grants,** do not extend the current lease.
//! - **Messages that the receiver refuses permanently or already knows** stay without effect, because votes, freezes, releases
//!   and history only grow, even across a crash. This does not apply while the log may still be lost.
//! - **Messages about an older synchronous state** stay without effect, because a member flushes each state that it adopts.
//! - **A known release** is dropped once its sender can no longer run for election. Before that, it may meet a promise for a
//!   later term.
//! - **Reports of frozen positions that change no candidate's decision** only end the candidate's wait, as its deadline may.
//! - **Old votes and promises** affect no invariant, because the invariants need only the highest vote and the promises that a
//!   holder relies on.
//! - **Records lost in a crash** are ignored if the restart has the same result without them. The roles compute both restarts,
//!   and the results are compared.
//! - **Heartbeats that only show that a member is alive** are skipped, because only renewals, pre-votes and the known flush
//!   position depend on heartbeats.

use super::actions::Action;
use super::bounds::{Bounds, MOMENT};
use super::judge::{REFUSED, UNREGISTERED};
use super::member::Mind;
use super::state::{Cast, Envelope, State, Task};
use super::steps::ClusterModel;
use pgfo_core::Effect;
use pgfo_events::{Deadline, Decision, LeaseAsk, MemberId, Message, Observation, Refusal, SyncMessage, Term};
use pgfo_replay::Seq;

/// This limit is more local steps than one action can cause.
const LOCAL_MAX: usize = 100;

/// Returns whether a message is a refusal that carries no more information than silence. Only the refusal of a better placed
/// member carries more.
pub(super) fn is_idle_refusal(message: &Message) -> bool {
    match message {
        Message::VoteRefused(_, why) => !matches!(why, Refusal::PositionBehind { .. }),
        Message::FreezeRefused { .. } | Message::LeaseRefused(..) => true,
        _ => false,
    }
}

impl ClusterModel {
    /// Delivers a message. A message that would only be refused is treated as lost.
    pub(super) fn arrive(&self, s: &mut State, e: &Envelope) {
        if !self.is_refused(s, e) {
            self.receive(s, e.to, e.from, e.message.clone());
        }
    }

    fn is_refused(&self, s: &State, e: &Envelope) -> bool {
        let asks = matches!(
            e.message,
            Message::FreezeRequested { .. }
                | Message::VoteRequested(_)
                | Message::LeaseRequested(_)
                | Message::RenewalRequested(_)
        );
        if !asks {
            return false;
        }
        let thought = self.peek(s, e.to, &received(e));
        let idle = |effect: &Effect| match effect {
            Effect::Send { message, .. } => is_idle_refusal(message),
            _ => false,
        };
        let refused = !thought.effects.is_empty() && thought.effects.iter().all(idle);
        if refused {
            self.pass(REFUSED);
            let unregistered = |effect: &Effect| {
                matches!(
                    effect,
                    Effect::Send {
                        message: Message::VoteRefused(_, Refusal::NotRegistered)
                            | Message::FreezeRefused { why: Refusal::NotRegistered, .. }
                            | Message::LeaseRefused(_, Refusal::NotRegistered),
                        ..
                    }
                )
            };
            if thought.effects.iter().any(unregistered) {
                self.pass(UNREGISTERED);
            }
        }
        refused
    }

    /// Performs the local steps that affect no other member.
    pub(super) fn settle(&self, s: &mut State) {
        for _ in 0..LOCAL_MAX {
            let mut any = false;
            for id in self.there(s) {
                any |= self.settle_one(s, id);
            }
            if !any {
                return;
            }
        }
    }

    fn settle_one(&self, s: &mut State, id: MemberId) -> bool {
        let host = &mut s.hosts[usize::from(id.0)];
        if host.asking.is_some() && !host.mind.promoter().is_asking() {
            host.asking = None;
        }
        // A check changes nothing in PostgreSQL, and its heartbeat may become due at any moment.
        if host.replication.as_ref().is_some_and(|own| own.changes_next() == Some(false)) {
            self.synchronize(s, id, None);
            return true;
        }
        if self.bounds.prompt {
            if let Some(task) = host.tasks.iter().copied().find(|t| matches!(t, Task::Freeze(_))) {
                self.work(s, id, task);
                return true;
            }
            if host.asking.is_some() {
                for by in self.there(s).filter(|b| *b != id) {
                    self.answer(s, id, by);
                }
                let host = &mut s.hosts[usize::from(id.0)];
                if host.mind.promoter().is_asking() {
                    // A member did not respond or is gone, so the candidate stops waiting.
                    self.act(s, &Action::Deadline(id, Deadline::PreVoteEnds));
                }
                s.hosts[usize::from(id.0)].asking = None;
                return true;
            }
        }
        if self.bounds.hasty && self.may_run_now(s, id) {
            self.act(s, &Action::Deadline(id, Deadline::CandidacyDue));
            return true;
        }
        let host = &s.hosts[usize::from(id.0)];
        let stale = host.postgres.filter(|p| p.up).map(|p| p.answer(&s.lines));
        if self.bounds.sees_changes_at_once && stale.is_some() && host.mind.view().local.answer != stale {
            let before = host.mind.id;
            self.check_own_postgres(s, id);
            return s.hosts[usize::from(id.0)].mind.id != before;
        }
        false
    }

    /// Returns whether a candidate has completed its pre-vote, waits for no promise, and has a term left within the bounds.
    fn may_run_now(&self, s: &State, id: MemberId) -> bool {
        let host = &s.hosts[usize::from(id.0)];
        let soon = host.boot(s.now).0 + MOMENT / 2;
        let plan = host.mind.promoter().plan_of();
        Bounds::within(self.bounds.candidates, id)
            && plan.is_some_and(|(at, term)| at.0 < soon && term.0 <= self.bounds.terms)
    }

    /// Returns whether a candidate's pre-vote leads to a term outside the bounds.
    pub(super) fn asks_in_vain(&self, s: &State, id: MemberId) -> bool {
        let plan = s.hosts[usize::from(id.0)].mind.promoter().plan_of();
        self.bounds.hasty && plan.is_some_and(|(_, term)| term.0 > self.bounds.terms)
    }

    /// Removes messages from the network that can never have an effect again. A message that existed in `before` is kept if its
    /// receiver is unchanged.
    pub(super) fn prune(&self, before: &State, s: &mut State) {
        let same = |id: MemberId| {
            let at = usize::from(id.0);
            (s.now, s.spent) == (before.now, before.spent) && s.hosts[at].same_daemon(&before.hosts[at])
        };
        let mut unchanged = 0_u8;
        for id in self.bounds.ids().filter(|id| same(*id)) {
            unchanged |= 1 << id.0;
        }
        let mut network = std::mem::take(&mut s.network);
        network.retain(|e| Bounds::within(unchanged, e.to) && before.network.holds(e) || self.lives(s, e));
        s.network = network;
        let votes = std::mem::take(&mut s.ghosts.votes);
        let last = |v: &Cast, all: &[Cast]| all.iter().all(|o| o.voter != v.voter || o.term <= v.term);
        let kept = votes.iter().filter(|v| last(v, &votes) || Self::may_use(s, v)).copied().collect();
        s.ghosts.votes = kept;
        self.forget_promises(s);
    }

    /// Returns whether the candidate of a vote may still win or promote with that vote.
    fn may_use(s: &State, vote: &Cast) -> bool {
        let host = &s.hosts[usize::from(vote.candidate.0)];
        let uses = |m: &Mind| {
            let open_request = m.promoter().open_vote_request();
            m.view().leadership.tenure == Some(vote.term)
                || open_request.is_some_and(|ask| ask.term == vote.term)
        };
        uses(&host.mind) || host.durable.as_ref().is_some_and(|left| uses(left))
    }

    fn lives(&self, s: &State, e: &Envelope) -> bool {
        let mind = &s.hosts[usize::from(e.to.0)].mind;
        let nonce = mind.view().process.nonce;
        let mine = |ask: &LeaseAsk| ask.process.nonce == nonce;
        let open_request = mind.promoter().open_vote_request();
        let for_good = |holds: &dyn Fn(&Mind) -> bool| self.for_good(s, e.to, holds);
        match &e.message {
            // A response is relevant as long as the requesting process and its request exist. After the candidate has won,
            // another vote does not extend its lease, because the votes of a quorum last equally long.
            Message::VoteGranted(ask) => open_request == Some(ask),
            Message::VoteRefused(ask, _) => open_request == Some(&**ask),
            // Time only moves forward, so an expired grant stays expired.
            Message::LeaseGranted(ask) => {
                let over = mind.promoter().is_over(ask);
                mine(ask) && mind.view().leadership.tenure == Some(ask.term) && !(over && self.does_nothing(s, e))
            }
            Message::FreezeReported { term, nonce: n, position, .. } => {
                let freezing = mind.promoter().freezing_for();
                *n == nonce
                    && position.is_some()
                    && (mind.view().term_seen() < *term || freezing == Some(*term) && self.is_informative(s, e))
            }
            // A permanent refusal and known information persist, even if a crash discards the unflushed records.
            Message::FreezeRequested { term, .. } => {
                !(for_good(&|m| refuses_for_good(m, *term, None)) && self.is_refused(s, e))
            }
            Message::VoteRequested(ask) => {
                let refuses = |m: &Mind| refuses_for_good(m, ask.ask.term, Some(&ask.ask));
                !(for_good(&refuses) && self.is_refused(s, e))
            }
            Message::LeaseRequested(ask) | Message::RenewalRequested(ask) => {
                !(for_good(&|m| refuses_lease_for_good(m, e.from, ask.term)) && self.is_refused(s, e))
            }
            Message::PrimaryAnnounced(a) => {
                !for_good(&|m| m.view().winners.history.iter().any(|k| k.term == a.term))
            }
            // The candidacy is already over, and the message enables no election that would be impossible without it.
            Message::CandidacyEnded { term, .. } => !for_good(&|m| {
                refuses_for_good(m, *term, None) && !promised(m, e.from, *term) && self.runs_no_more(m)
            }),
            Message::LeaseReleased { term, .. } => !for_good(&|m| {
                m.view().voting.released >= *term && !promised(m, e.from, *term) && self.runs_no_more(m)
            } && self.runs_no_more(&s.hosts[usize::from(e.from.0)].mind)),
            Message::QuorumCommit(message) => {
                let known = |m: &Mind| m.view().quorum_commit.version();
                match message {
                    SyncMessage::Proposed { state, .. } => !for_good(&|m| known(m) > state.version),
                    SyncMessage::Accepted(version) => !for_good(&|m| known(m) > *version),
                    SyncMessage::Shared(state) => !for_good(&|m| known(m) >= state.version),
                    SyncMessage::PositionReported { term, nonce: n, .. } => {
                        *n == nonce && mind.promoter().freezing_for() == Some(*term)
                    }
                }
            }
            _ => true,
        }
    }

    /// Returns whether a report of a frozen position does more than end the candidate's wait, which a deadline does too.
    fn is_informative(&self, s: &State, e: &Envelope) -> bool {
        let decisions = &self.peek(s, e.to, &received(e)).decisions;
        let better =
            |d: &Decision| matches!(d, Decision::CandidacyYielded { .. } | Decision::CatchUpOrdered { .. });
        decisions.is_empty() || decisions.iter().any(better)
    }

    /// Returns whether a predicate holds for a member now and for the state that a crash would leave. The predicate must be one
    /// that stays true as long as the log exists.
    fn for_good(&self, s: &State, id: MemberId, holds: &dyn Fn(&Mind) -> bool) -> bool {
        let b = &self.bounds;
        let host = &s.hosts[usize::from(id.0)];
        let keeps_log = !(Bounds::within(b.mortal, id) && s.spent.log_losses < b.log_losses);
        keeps_log && holds(&host.mind) && host.durable.as_ref().is_none_or(|left| holds(left))
    }

    /// Returns whether a member knows the highest term that the bounds allow, or is not a candidate.
    fn runs_no_more(&self, mind: &Mind) -> bool {
        let view = mind.view();
        let known = view.term_seen().max(view.voting.released);
        known.0 >= self.bounds.terms || !Bounds::within(self.bounds.candidates, view.me())
    }

    /// Returns whether a message would change nothing if it arrived now.
    fn does_nothing(&self, s: &State, e: &Envelope) -> bool {
        let thought = self.peek(s, e.to, &received(e));
        let mind = &s.hosts[usize::from(e.to.0)].mind;
        let same = thought.next.shape == mind.shape && thought.next.instants == mind.instants;
        same && thought.effects.is_empty()
    }
}

/// Returns whether a request to freeze or to vote in a term is refused permanently, whatever happens to the process.
fn refuses_for_good(mind: &Mind, term: Term, ask: Option<&LeaseAsk>) -> bool {
    let view = mind.view();
    let voted = view.voting.voted.is_some_and(|v| v.ask.term >= term && Some(&v.ask) != ask);
    voted
        || view.voting.term_frozen > term
        || view.voting.released >= term
        || view.winners.history.iter().any(|a| a.term >= term)
}

/// Returns whether a lease request is refused permanently.
fn refuses_lease_for_good(mind: &Mind, from: MemberId, term: Term) -> bool {
    let view = mind.view();
    view.voting.released >= term || view.winners.history.iter().any(|a| a.term >= term && a.primary != from)
}

/// Returns whether a member's last promise is to `holder` in `term`.
fn promised(mind: &Mind, holder: MemberId, term: Term) -> bool {
    mind.view().voting.promise.is_some_and(|p| p.holder == holder && p.term == term)
}

fn received(e: &Envelope) -> Observation {
    Observation::MessageReceived { from: e.from, sent_by: Seq(0), message: e.message.clone() }
}
