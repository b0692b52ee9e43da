//! Passive locations (M13), a primary in one of them (G7), and the forecast for the loss of a whole location.

use super::MemberView;
use crate::{Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Lsn, MemberId, Refusal, SyncObstacle, Unelectable};

/// What would follow if all members of one location failed now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocationLoss {
    /// The primary keeps acknowledging commits.
    Harmless,
    /// This member takes over, and acknowledges commits.
    Failover(MemberId),
    /// There is a primary, but the policy `strict` lets its commits wait.
    CommitsWait,
    NoQuorum,
    NoSuccessor,
    /// No election succeeds, because an acknowledged commit may be only in that location (Q3).
    CommitsNeeded,
}

impl MemberView {
    pub fn passive_locations(&self) -> &[String] {
        self.membership.listed.as_ref().map_or(&[], |listed| &listed.list.extensions.passive)
    }

    /// Returns whether a member is in a passive location.
    pub fn is_passive(&self, member: MemberId) -> bool {
        let list = self.membership.listed.as_ref().map(|listed| &listed.list);
        list.is_some_and(|list| list.members.get(usize::from(member.0)).is_some_and(|it| list.is_passive(it)))
    }

    /// Returns whether this member must not wait for another one, because the link to a passive location may be slow.
    pub fn disregards(&self, member: MemberId) -> bool {
        self.is_passive(member)
            && !self.is_passive(self.me())
            && !self.votes(member)
            && self.primary() != Some(member)
            && !self.is_synchronous(member)
    }

    /// Returns why this member is promoted only if the operator names it, apart from the manual mode.
    pub(crate) fn needs_naming(&self) -> Option<Unelectable> {
        if self.is_passive(self.me()) && !planted(Plant::PassiveTakesOver) {
            return Some(Unelectable::Passive);
        }
        (self.settings.priority == 0).then_some(Unelectable::PriorityZero)
    }

    /// G7: returns the primary, if it is replaced automatically only by a standby that has all of its WAL.
    pub fn passive_primary(&self) -> Option<MemberId> {
        if planted(Plant::SwapOutrunsPrimary) {
            return None;
        }
        if self.binding_sync_state().is_some() || self.is_taking_over() {
            return None;
        }
        self.primary().filter(|primary| self.is_passive(*primary))
    }

    /// G7: returns that primary with the position that its successor needs, which is `None` while it is unknown.
    pub(crate) fn wal_of_passive_primary(&self) -> Option<(MemberId, Option<Lsn>)> {
        let primary = self.passive_primary().filter(|it| *it != self.me())?;
        // It writes nothing after its release, so its last heartbeat stays true when the link fails.
        let last = self.peer(primary).and_then(|it| it.heartbeat.as_deref());
        let last = last.filter(|_| self.voting.released >= self.announced_term());
        let Some(heard) = self.heartbeat(primary).or(last) else { return Some((primary, None)) };
        let end = match heard.electable {
            Err(Unelectable::Restarting { wal_end }) => Some(wal_end),
            Err(Unelectable::Primary | Unelectable::Unsettled) => None,
            // Data that does not start or has left the history is not awaited.
            _ if self.heartbeat(primary).is_some() => {
                Some(self.heard_position(primary, self.announced()?.lineage)?.lsn)
            }
            _ => None,
        };
        Some((primary, end))
    }

    /// Applies the rules of the lease (L1), the election (Q3, E5) and the commits (Q7, Q15) to the members outside a location.
    /// The caller may know more than the heartbeats: whether a member's promotion would work, and whether its WAL could be used.
    pub fn loss_of_location(
        &self,
        location: &str,
        is_promotable: impl Fn(MemberId) -> bool,
        has_usable_wal: impl Fn(MemberId) -> bool,
        can_freeze: impl Fn(MemberId) -> bool,
    ) -> LocationLoss {
        let standing = |member| match member == self.me() {
            _ if self.settings.location(member) == Some(location) || self.has_left(member) => None,
            true => Some((self.ability(), self.electable(), self.sync_obstacle())),
            false => self.heartbeat(member).map(|it| (it.able, it.electable, it.extensions.sync.obstacle)),
        };
        let votes = |member| {
            matches!(
                standing(member),
                Some((Ok(()) | Err(Refusal::Paused | Refusal::SilentAfterRestart { .. }), ..))
            )
        };
        let confirms = |member| {
            matches!(standing(member), Some((.., None | Some(SyncObstacle::Cascades))))
                && has_usable_wal(member)
        };
        let with = |primary, loss| {
            if self.would_acknowledge(primary, confirms) { loss } else { LocationLoss::CommitsWait }
        };
        if let Some(primary) = self.primary().filter(|it| self.settings.location(*it) != Some(location)) {
            let keeps_lease = self.is_blocking(votes) || self.pause_known().is_some() || !self.leases();
            return if keeps_lease { with(primary, LocationLoss::Harmless) } else { LocationLoss::NoQuorum };
        }
        if !self.is_quorum(|member| votes(member) && can_freeze(member)) {
            return LocationLoss::NoQuorum;
        }
        let electable = self
            .settings
            .ids()
            .filter(|it| matches!(standing(*it), Some((_, Ok(()), _))) && is_promotable(*it));
        let Some(successor) = self.forecast(electable.map(|it| self.contender(it, None))).favorite() else {
            return LocationLoss::NoSuccessor;
        };
        let reports = |member| standing(member).is_some() && has_usable_wal(member) && can_freeze(member);
        match self.binding_sync_state() {
            Some(state) if !state.is_satisfied(state.floor, reports) => LocationLoss::CommitsNeeded,
            None if self.passive_primary().is_some() => LocationLoss::CommitsNeeded,
            _ => with(successor, LocationLoss::Failover(successor)),
        }
    }
}
