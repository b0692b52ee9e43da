//! L1: a member that granted a lease or a vote votes for no other member until that promise has expired or was released.

use super::{Fact, GRANTS, Invariant, World};
use crate::time::SimNanos;
use pgfo_events::{Decision, MemberId, Message, Term};
use std::collections::{BTreeMap, BTreeSet};

/// A promise that a voter has sent, as seen from outside.
#[derive(Clone, Copy)]
struct Promise {
    holder: MemberId,
    term: Term,
    until: SimNanos,
}

/// The state of the invariant: the promises of each voter, and the highest term that each holder has released (L8).
#[derive(Default)]
struct PromiseKept {
    promises: BTreeMap<MemberId, Vec<Promise>>,
    released: BTreeMap<MemberId, Term>,
    /// The term that each holder has won and not released. A tenure outlives a candidacy in a higher term (E9).
    won: BTreeMap<MemberId, Term>,
    /// Candidacies that the candidate abandoned while it could not notify the members that voted for it.
    abandoned: BTreeSet<(MemberId, Term)>,
    /// Candidacies that their process has closed. Their votes no longer count.
    closed: BTreeSet<(MemberId, Term, u64)>,
}

pub(super) fn invariant() -> Invariant {
    let mut all = PromiseKept::default();
    let says = "a member that granted a lease or a vote votes for no other member until that promise has expired or was released";
    Invariant::new("L1", GRANTS, says, move |world, fact| all.check_fact(world, fact))
}

impl PromiseKept {
    fn check_fact(&mut self, world: &World, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Sent { from, to, message } => {
                let (ask, votes) = match message {
                    Message::VoteGranted(ask) => (ask, true),
                    Message::LeaseGranted(ask) => (ask, false),
                    _ => return Ok(()),
                };
                // A request may be answered after the holder has given up the term.
                let closed = (*to, ask.term, ask.process.nonce);
                if self.released.get(to).is_some_and(|t| ask.term <= *t) || self.closed.contains(&closed) {
                    return Ok(());
                }
                let now = world.now();
                let promises = self.promises.entry(*from).or_default();
                promises.retain(|p| p.until > now);
                if let Some(p) = promises.iter().find(|p| p.holder != *to) {
                    let what = if votes { "voted for" } else { "granted a lease to" };
                    return Err(format!(
                        "m{} {what} m{} in term {}, but its promise to m{} (term {}) is valid for another {}",
                        from.0,
                        to.0,
                        ask.term,
                        p.holder.0,
                        p.term,
                        p.until.since(now)
                    ));
                }
                // The holder relies on 98 % of the duration, measured by its own clock from the time of its request. No other
                // member relies on the promise.
                let holder = world.node(*to);
                if holder.boot_id != ask.process.boot_id {
                    return Ok(());
                }
                let until = holder.clock.instant(ask.sent_at.plus_nanos(ask.duration.0 / 100 * 98));
                // A later promise to the same holder does not shorten an earlier one.
                match promises.iter_mut().find(|p| p.term == ask.term) {
                    Some(p) => p.until = p.until.max(until),
                    None => promises.push(Promise { holder: *to, term: ask.term, until }),
                }
            }
            Fact::Decided { member, decision } => {
                self.decided(*member, decision);
            }
            // A candidacy ends with its process (E6), but a tenure does not.
            Fact::DaemonEnded { member, .. } => {
                let won = self.won.get(member).copied();
                self.forget(*member, |term| won.is_none_or(|won| term > won));
            }
            _ => {}
        }
        Ok(())
    }

    fn decided(&mut self, member: MemberId, decision: &Decision) {
        match decision {
            Decision::ElectionWon { term, .. } => {
                self.won.insert(member, *term);
            }
            Decision::ElectionAbandoned { term: Some(term), .. } => {
                self.abandoned.insert((member, *term));
            }
            Decision::CandidacyClosed { term, nonce } => {
                let abandoned = std::mem::take(&mut self.abandoned);
                // A voter may still send a vote for an earlier candidacy of that process.
                let earlier = abandoned.iter().filter(|(m, t)| *m == member && t < term).map(|(_, t)| *t);
                self.closed.extend(earlier.chain([*term]).map(|term| (member, term, *nonce)));
                self.forget(member, |t| t == *term || t < *term && abandoned.contains(&(member, t)));
                self.abandoned = abandoned;
            }
            Decision::LeaseReleased { term, .. } => {
                self.released.insert(member, *term);
                if self.won.get(&member).is_some_and(|won| won <= term) {
                    self.won.remove(&member);
                }
                self.forget(member, |t| t <= *term);
            }
            _ => {}
        }
    }

    /// Removes the promises to `holder` in the given terms, because no member relies on them any more.
    fn forget(&mut self, holder: MemberId, of: impl Fn(Term) -> bool) {
        for promises in self.promises.values_mut() {
            promises.retain(|p| p.holder != holder || !of(p.term));
        }
    }
}
