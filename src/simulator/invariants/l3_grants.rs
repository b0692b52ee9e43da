//! L3: a member grants a lease only if it has voted for no other member in a later term, and knows no other winner of that term
//! or a later one. L1 checks the third condition, valid promises to other members.
//!
//! The check uses the voter's own decisions. A first grant is checked when it is decided, because its flush takes time, and a
//! renewal is checked when it is sent. The voter need not remember records that it lost in a crash.

use super::{Fact, GRANTS, Invariant};
use pgfo_events::{Decision, MemberId, Message, Term};
use std::collections::BTreeMap;

/// The votes and winners that bind one voter.
#[derive(Default)]
struct Bound {
    voted: Option<(Term, MemberId)>,
    winners: BTreeMap<Term, MemberId>,
    /// The first grants that wait for their flush, by holder, process and request. The value is a count, because a request may
    /// arrive twice.
    waiting: BTreeMap<(MemberId, u64, u64), u32>,
}

pub(super) fn invariant() -> Invariant {
    let mut voters: BTreeMap<MemberId, Bound> = BTreeMap::new();
    let says =
        "a member that voted for another member in a later term, or knows another winner, grants no lease";
    Invariant::new("L3", GRANTS, says, move |world, fact| {
        match fact {
            Fact::Decided { member, decision } => {
                let bound = voters.entry(*member).or_default();
                match decision {
                    Decision::VoteGranted { candidate, ask, .. } => {
                        bound.voted = bound.voted.max(Some((ask.term, *candidate)));
                    }
                    Decision::AnnouncementAdopted(a) | Decision::PrimaryAnnounced(a) => {
                        bound.winners.insert(a.term, a.primary);
                    }
                    Decision::LeaseGranted { to, ask, .. } => {
                        *bound.waiting.entry((*to, ask.process.nonce, ask.number)).or_default() += 1;
                        return bound.judge(*member, *to, ask.term);
                    }
                    _ => {}
                }
            }
            Fact::Sent { from, to, message: Message::LeaseGranted(ask) } => {
                let Some(bound) = voters.get_mut(from) else { return Ok(()) };
                match bound.waiting.get_mut(&(*to, ask.process.nonce, ask.number)) {
                    Some(times) if *times > 0 => *times -= 1,
                    _ => return bound.judge(*from, *to, ask.term),
                }
            }
            Fact::LogLost { member, .. } => {
                voters.remove(member);
            }
            Fact::DaemonStarted { member, .. } => {
                if let (Some(bound), Some(view)) = (voters.get_mut(member), world.node(*member).view()) {
                    bound.waiting.clear();
                    let kept = |v: &(Term, MemberId)| view.voting.voted.is_some_and(|k| k.ask.term >= v.0);
                    bound.voted = bound.voted.filter(kept);
                    bound.winners.retain(|term, _| view.winners.history.iter().any(|a| a.term == *term));
                }
            }
            _ => {}
        }
        Ok(())
    })
}

impl Bound {
    fn judge(&self, voter: MemberId, to: MemberId, term: Term) -> Result<(), String> {
        if let Some((voted, candidate)) = self.voted.filter(|(t, candidate)| *t > term && *candidate != to) {
            return Err(format!(
                "m{} granted m{} a lease for term {term}, but had voted for m{} in term {voted}",
                voter.0, to.0, candidate.0
            ));
        }
        match self.winners.range(term..).find(|(_, winner)| **winner != to) {
            Some((won, winner)) => Err(format!(
                "m{} granted m{} a lease for term {term}, but knows that m{} won term {won}",
                voter.0, to.0, winner.0
            )),
            None => Ok(()),
        }
    }
}
