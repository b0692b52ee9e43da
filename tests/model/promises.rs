//! Tracks the promises that voters made with their grants and votes, and the holders that rely on them. The checks (L1, S5,
//! E11) use the messages that were sent, regardless of what the voters remember. This module makes no decisions.

use super::member::Mind;
use super::state::{Host, Promised, State};
use super::steps::ClusterModel;
use pgfo_core::{Effect, Quorum};
use pgfo_events::{LeaseAsk, MemberId, Message, Term};

/// The share of a promise that its holder may rely on, in percent (L1).
const COUNTED: u64 = 98;

impl Host {
    /// Records the members that granted a request of this process (E11).
    pub(super) fn count_grant(&mut self, from: MemberId, message: &Message) {
        let (Message::VoteGranted(ask) | Message::LeaseGranted(ask)) = message else { return };
        if ask.process.nonce != self.mind.view().process.nonce || ask.term < self.granted.0 {
            return;
        }
        if ask.term > self.granted.0 {
            self.granted = (ask.term, 0);
        }
        self.granted.1 |= 1 << from.0;
    }
}

/// Returns whether a holder's daemon still relies on a promise, either in its current state or in the state that a crash would
/// leave.
fn counts(mind: &Mind, promised: &Promised) -> bool {
    let view = mind.view();
    let is_candidate = |ask: &LeaseAsk| ask.term == promised.term && ask.process.nonce == promised.nonce;
    view.leadership.tenure == Some(promised.term)
        || mind.promoter().open_vote_request().is_some_and(is_candidate)
}

impl ClusterModel {
    /// Returns the number of grants from other members that a member needs for a promotion (E11).
    pub(super) fn needs_grants(s: &State, id: MemberId) -> usize {
        let view = s.hosts[usize::from(id.0)].mind.view();
        Quorum::of(&view.settings).blocking().saturating_sub(1)
    }

    pub(super) fn judge_promise(&self, s: &mut State, id: MemberId, effect: &Effect, on_disk: &Mind) {
        let Effect::Send { to, message: message @ (Message::VoteGranted(ask) | Message::LeaseGranted(ask)) } =
            effect
        else {
            return;
        };
        let kept = on_disk.view();
        let known = kept.voting.promise.is_some_and(|p| p.holder == *to && p.term == ask.term)
            || kept.voting.voted.is_some_and(|v| v.candidate == *to && v.ask.term == ask.term);
        if matches!(message, Message::LeaseGranted(_)) && !known {
            let how = format!(
                "member {} granted member {} a lease for term {}, but has no record of that on disk",
                id.0, to.0, ask.term
            );
            s.break_it("S5", how);
        }
        let until = self.moment(*to, ask.sent_at.plus_nanos(ask.duration.0 / 100 * COUNTED));
        let other = |p: &&Promised| {
            p.voter == id
                && p.holder != *to
                && p.until > s.now
                && counts(&s.hosts[usize::from(p.holder.0)].mind, p)
        };
        if let Some(p) = s.ghosts.promises.iter().find(other) {
            let how = format!(
                "member {} made a promise to member {} in term {}, but member {} relies on its promise for term {}",
                id.0, to.0, ask.term, p.holder.0, p.term
            );
            s.break_it("L1", how);
        }
        let nonce = ask.process.nonce;
        let promised = Promised { voter: id, holder: *to, term: ask.term, nonce, until };
        let same = |p: &&mut Promised| (p.voter, p.holder, p.term, p.nonce) == (id, *to, ask.term, nonce);
        match s.ghosts.promises.iter_mut().find(same) {
            // A later promise does not shorten an earlier one.
            Some(p) => p.until = p.until.max(until),
            None => {
                s.ghosts.promises.push(promised);
                s.ghosts.promises.sort_unstable_by_key(|p| (p.voter, p.holder, p.term, p.nonce));
            }
        }
    }

    /// Removes promises that have expired or that no member will rely on again.
    pub(super) fn forget_promises(&self, s: &mut State) {
        for id in self.bounds.ids() {
            let enough = Self::needs_grants(s, id);
            let host = &mut s.hosts[usize::from(id.0)];
            let is_candidate = host.mind.promoter().open_vote_request().map(|a| a.term);
            if ![is_candidate, host.mind.view().leadership.tenure].contains(&Some(host.granted.0)) {
                host.granted = (Term(0), 0);
            } else if host.granted.1.count_ones() as usize >= enough {
                // Additional grants make no difference.
                host.granted.1 = u8::MAX;
            }
        }
        let (now, hosts) = (s.now, &s.hosts);
        s.ghosts.promises.retain(|p| {
            let host = &hosts[usize::from(p.holder.0)];
            p.until > now
                && (counts(&host.mind, p) || host.durable.as_ref().is_some_and(|left| counts(left, p)))
        });
    }
}
