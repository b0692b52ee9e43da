//! Which WAL the data members still lack, according to their heartbeats.

use pgfo_core::MemberView;
use pgfo_events::{Announcement, Lsn, MemberId, PostgresState};
use pgfo_postgres::WalLayout;
use std::collections::BTreeMap;

/// The positions that the data members have reported.
#[derive(Default)]
pub(super) struct Needs {
    /// A member that is away still has the WAL before its last position on its disk.
    last: BTreeMap<MemberId, Option<Lsn>>,
    /// A standby that has just restarted reports less WAL than it has.
    highest: BTreeMap<MemberId, Lsn>,
    /// A standby needs received WAL again if its copy turns out to be damaged (E18).
    replayed: BTreeMap<MemberId, Lsn>,
}

impl Needs {
    pub(super) fn update(&mut self, view: &MemberView, winner: &Announcement, layout: &WalLayout) {
        let has_data = |member: MemberId| {
            !view.settings.is_witness(member) && !view.has_left(member) && !view.disregards(member)
        };
        self.last.retain(|member, _| has_data(*member));
        self.highest.retain(|member, _| has_data(*member));
        self.replayed.retain(|member, _| has_data(*member) && *member != winner.primary);
        for member in view.settings.others().filter(|member| has_data(*member)) {
            // The last heartbeat of a member that was removed and added again may be that of its former host.
            let peer = view.peer(member).filter(|peer| peer.connected || !view.is_awaited(member));
            let state = peer.and_then(|peer| peer.heartbeat.as_ref()?.postgres);
            let known = self.last.entry(member).or_default();
            let is_primary = member == winner.primary;
            *known = state.and_then(|state| position(&state, is_primary, layout)).or(*known);
            let standby = state.filter(|state| !is_primary && state.in_recovery == Some(true));
            self.replayed.extend(standby.and_then(|state| Some((member, state.replayed?))));
            let highest = self.highest.entry(member).or_default();
            *highest = known.unwrap_or_default().max(*highest);
        }
        // A member that was invited and has not joined has no data yet. Its unknown position would keep all WAL in the store.
        let incarnations = &view.membership.roster.incarnations;
        let has_joined =
            |member: MemberId| incarnations.get(usize::from(member.0)).is_some_and(Option::is_some);
        self.last.retain(|member, at| at.is_some() || !view.is_awaited(*member) || has_joined(*member));
    }

    /// Forgets what was known about the WAL after `shared`, because the store switches to a history that has other WAL there.
    pub(super) fn forget_after(&mut self, shared: Lsn) {
        for at in self.last.values_mut() {
            *at = at.map(|at| at.min(shared)).filter(|_| shared > Lsn(0));
        }
        self.highest.values_mut().for_each(|at| *at = shared.min(*at));
    }

    /// Returns the position up to which every data member has the WAL, or `None` if a position is unknown.
    pub(super) fn all_have(&self) -> Option<Lsn> {
        self.last.values().copied().min().flatten()
    }

    /// Returns the lowest position up to which a standby has replayed.
    pub(super) fn all_replayed(&self) -> Option<Lsn> {
        self.replayed.values().copied().min()
    }

    /// Returns the known positions of the members other than the primary.
    pub(super) fn known(&self, primary: MemberId) -> impl Iterator<Item = (MemberId, Lsn)> {
        self.last.iter().filter_map(move |(member, at)| Some((*member, at.filter(|_| *member != primary)?)))
    }

    /// Returns whether a standby is known to have reached `begin`, or the cluster has no standby.
    pub(super) fn is_reached(&self, primary: MemberId, begin: Lsn) -> bool {
        self.furthest(primary) >= Some(begin)
    }

    /// Returns the highest known position of a standby. Without a standby, no member could use any stored WAL.
    pub(super) fn furthest(&self, primary: MemberId) -> Option<Lsn> {
        let is_alone = self.last.keys().all(|member| *member == primary);
        self.known(primary).map(|(_, at)| at).chain(is_alone.then_some(Lsn(u64::MAX))).max()
    }

    /// Returns whether positions of standbys are known, and none of them has ever reached `begin`.
    pub(super) fn all_lack(&self, primary: MemberId, begin: Lsn) -> bool {
        let highest = self.known(primary).filter_map(|(member, _)| self.highest.get(&member)).max();
        highest.is_some_and(|at| *at < begin)
    }

    pub(super) fn of(&self, member: MemberId) -> Option<Lsn> {
        *self.last.get(&member)?
    }
}

/// Returns how far a member has the stored history. Its WAL after the end of its timeline belongs to another history.
fn position(state: &PostgresState, is_primary: bool, layout: &WalLayout) -> Option<Lsn> {
    let lsn = state.received.max(state.replayed).filter(|_| state.system_id == Some(layout.system_id))?;
    let newest = layout.timelines.last()?;
    match state.timeline {
        Some(timeline) if timeline == newest.timeline && (is_primary || state.in_recovery == Some(true)) => {
            Some(lsn)
        }
        Some(timeline) => Some(lsn.min(layout.end_of(timeline)?)),
        // A standby without a WAL receiver shows no timeline.
        None if newest.begins == Lsn(0) || lsn <= newest.begins => Some(lsn),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_that_restarts_opens_no_gap_but_the_removal_of_the_furthest_one_does() {
        let primary = MemberId(0);
        let (restarted, behind, begin) = (MemberId(1), MemberId(2), Lsn(500));
        let mut needs = Needs {
            last: [(primary, Some(Lsn(900))), (restarted, Some(Lsn(100))), (behind, Some(Lsn(200)))].into(),
            highest: [(primary, Lsn(900)), (restarted, Lsn(800)), (behind, Lsn(200))].into(),
            ..Needs::default()
        };
        assert!(!needs.all_lack(primary, begin) && !needs.is_reached(primary, begin));
        let mut forked =
            Needs { last: needs.last.clone(), highest: needs.highest.clone(), ..Needs::default() };
        forked.forget_after(Lsn(400));
        assert!(forked.all_lack(primary, begin) && forked.of(primary) == Some(Lsn(400)));
        needs.last.remove(&restarted);
        assert!(needs.all_lack(primary, begin));
        needs.last.remove(&behind);
        assert!(!needs.all_lack(primary, begin) && needs.is_reached(primary, begin));
    }
}
