//! The takeover by another location (O4), and its abandonment (O5).

use super::instances::{divergence_of, postgres_of};
use super::{Adoption, MemberView};
use pgfo_events::loss::Count;
use pgfo_events::{Announcement, MemberList, NoAdoption, Term, Verdict};

/// Returns a number that each takeover raises.
fn takeover_of(term: Term) -> u64 {
    term.0 / u64::from(Adoption::STEP)
}

impl MemberView {
    /// O4: returns whether this member may give the votes to the active locations of `list`.
    pub fn may_take_over(&self, list: &MemberList) -> Result<(), NoAdoption> {
        if list.extensions.abandons {
            // O5: the primary of the other location is fenced when it receives the list.
            self.answer().filter(|it| it.in_recovery).ok_or(NoAdoption::PostgresNotReady)?;
            if !self.is_passive(self.me()) || self.takeover_term() == Term(0) {
                return Err(NoAdoption::QuorumReachable);
            }
        } else {
            self.may_continue_alone(false)?;
            let sees_primary = |m| self.heartbeat(m).is_some_and(|h| h.verdict == Verdict::Reachable);
            if let Some(member) =
                self.primary().filter(|_| self.settings.others().any(sees_primary) || self.is_writable())
            {
                return Err(NoAdoption::PrimaryLives { member });
            }
        }
        // A member that has a newer list shares it within a heartbeat.
        let knows_more = |m| {
            !self.has_left(m)
                && self.heartbeat(m).is_some_and(|h| h.roster_number > self.membership.roster.number)
        };
        if self.settings.others().any(knows_more) {
            return Err(NoAdoption::TooEarly);
        }
        let voters = list.voters();
        let able = voters.iter().filter(|m| self.reaches(**m) && self.has_joined(**m)).count();
        let is_valid = self.registered() && list.may_follow(&self.settings, self.me());
        if is_valid && able > voters.len() / 2 { Ok(()) } else { Err(NoAdoption::NoQuorum) }
    }

    /// O4: returns the term above which the elections after the last takeover take place.
    pub fn takeover_term(&self) -> Term {
        self.membership.listed.as_ref().map_or(Term(0), |listed| listed.list.extensions.takeover)
    }

    /// O4: returns whether a takeover has moved the votes, and no primary has been announced since.
    pub fn is_taking_over(&self) -> bool {
        self.takeover_term() > self.announced_term()
    }

    /// O1, O4: returns whether another member has a forced member list that this one has not received yet. The former voters
    /// could otherwise win a term above that of the survivors.
    pub(crate) fn is_overruled(&self) -> bool {
        let is_forced =
            |number: u32| number / Adoption::STEP > self.membership.roster.number / Adoption::STEP;
        let peers = self.settings.others().filter(|m| !self.has_left(*m));
        peers.filter_map(|m| self.peer(m)?.heartbeat.as_ref()).any(|h| is_forced(h.roster_number))
    }

    /// O1, O4: returns whether a forced election has overtaken this member's valid lease. The member then fences at once, because
    /// its guard would do so later, perhaps after a rejoin.
    pub(crate) fn is_lease_overruled(&self, by: Term) -> bool {
        let step = u64::from(Adoption::STEP);
        let is_forced = self.leadership.tenure.is_some_and(|own| own.0 / step < by.0 / step);
        is_forced && self.leases() && self.lease_is_valid()
    }

    /// O5: returns whether the votes have returned to the location that a takeover had replaced, and it has no primary yet.
    pub fn is_abandoning(&self) -> bool {
        self.is_taking_over() && self.membership.listed.as_ref().is_some_and(|it| it.list.extensions.abandons)
    }

    /// O5: returns whether a winner belongs to the takeover that the primary's voters are abandoning. A member that has missed the
    /// abandonment may still report it, which would fence the primary.
    pub(crate) fn abandons_winner(&self, winner: &Announcement) -> bool {
        self.announced_term() < winner.term
            && winner.term < self.takeover_term()
            && self.is_passive(winner.primary)
            && self.primary().is_some_and(|primary| !self.is_passive(primary))
            && !self.is_abandoning()
            && !self.primary_status.verdict.is_down()
    }

    /// O5: returns the term at which the voters continue, so that they outrank up to two takeovers that are unknown to them.
    pub fn term_above_takeovers(&self) -> Term {
        let step = u64::from(Adoption::STEP);
        Term((self.term_heard().0.max(u64::from(self.next_edition())) / step + 3).saturating_mul(step))
    }

    /// O5: returns whether the primary has kept its timeline although this term opened a later one.
    pub(crate) fn is_abandoned(&self, opened: Term) -> bool {
        opened < self.takeover_term()
            && self.announced().is_some_and(|it| it.lineage.opened < opened && self.takeover_term() < it.term)
    }

    /// O5: returns whether no primary has written the timeline of the local data since the last takeover.
    pub(super) fn predates_takeover(&self) -> bool {
        let since = self.takeover_term();
        self.lineage().is_some_and(|own| {
            own.opened < since && !self.winners.history.iter().any(|it| it.term > since && it.lineage == own)
        })
    }

    /// O5: returns whether the data is on the timeline of a winner of which the takeover did not know. The other members cannot tell
    /// that from the timeline ID, which both locations may have used.
    pub fn is_left_behind(&self) -> bool {
        self.predates_takeover()
            && self.past_fork_bytes().is_none()
            && !self.misses_winners()
            && !self.diverged()
    }

    /// O5: returns whether this WAL store keeps the WAL that a takeover has left behind, instead of following the new primary. It does
    /// so until the member that wrote this WAL has rejoined, because the operator may abandon the takeover.
    pub(crate) fn keeps_stored_wal(&self) -> bool {
        let stored = self.quorum_commit.store.as_ref().and_then(|it| it.range);
        let Some(((_, end), newest)) = stored.zip(self.announced()) else { return false };
        let is_awaited = |writer| {
            let follows = postgres_of(self, writer).is_some_and(|it| it.streaming)
                && divergence_of(self, writer).is_none();
            !follows && !self.has_left(writer)
        };
        (self.is_passive(self.me()) || self.is_overruled() || self.is_abandoning())
            && self.history().shared_with_newest(end) != Some(end)
            && self.winners.history.iter().rfind(|it| it.lineage == end.lineage).is_some_and(|it| {
                takeover_of(it.term) < takeover_of(newest.lineage.opened)
                    && it.primary != newest.primary
                    && is_awaited(it.primary)
            })
    }

    /// O5: the commits that an abandoned takeover has reported as lost are the cluster's again.
    pub(super) fn close_abandoned_losses(&mut self) {
        for at in 0..self.winners.losses.len() {
            let loss = self.winners.losses[at];
            let is_promoted_again = self.announced().is_some_and(|it| {
                it.primary == loss.member
                    && takeover_of(loss.term) < takeover_of(it.term)
                    && it.fork().is_some_and(|(parent, at)| {
                        parent.opened < loss.term && at.bytes_since(loss.fork) >= loss.bytes
                    })
            });
            let is_void = loss.count == Count::Uncounted
                && (self.is_abandoned(loss.term) || is_promoted_again)
                || self.is_abandoning() && takeover_of(loss.term) == takeover_of(self.announced_term());
            self.winners.losses[at].acknowledged |= is_void && !self.is_passive(loss.member);
        }
    }
}
