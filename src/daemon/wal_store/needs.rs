//! Which WAL the data members still lack, according to their heartbeats.

use crate::core::MemberView;
use crate::events::{Announcement, Lsn, MemberId, PostgresState};
use crate::postgres::WalLayout;
use std::collections::BTreeMap;

/// The last position that each data member reported. A member that is away still has that WAL on its disk.
#[derive(Default)]
pub(super) struct Needs(BTreeMap<MemberId, Option<Lsn>>);

impl Needs {
    pub(super) fn update(&mut self, view: &MemberView, winner: &Announcement, layout: &WalLayout) {
        let has_data = |member: MemberId| !view.settings.is_witness(member) && !view.has_left(member);
        self.0.retain(|member, _| has_data(*member));
        for member in view.settings.others().filter(|member| has_data(*member)) {
            let state = view.peer(member).and_then(|peer| peer.heartbeat.as_ref()?.postgres);
            let known = self.0.entry(member).or_default();
            let is_primary = member == winner.primary;
            *known = state.and_then(|state| position(&state, is_primary, layout)).or(*known);
        }
        // A member that was invited and has not joined has no data yet. Its unknown position would keep all WAL in the store.
        self.0.retain(|member, at| at.is_some() || !view.is_awaited(*member));
    }

    /// Returns the position up to which every data member has the WAL, or `None` if a position is unknown.
    pub(super) fn all_have(&self) -> Option<Lsn> {
        self.0.values().copied().min().flatten()
    }

    /// Returns the known positions of the members other than the primary.
    pub(super) fn known(&self, winner: &Announcement) -> impl Iterator<Item = (MemberId, Lsn)> {
        let primary = winner.primary;
        self.0.iter().filter_map(move |(member, at)| Some((*member, at.filter(|_| *member != primary)?)))
    }

    /// Returns whether a standby is known to have reached `begin`, or the cluster has no standby.
    pub(super) fn is_reached(&self, winner: &Announcement, begin: Lsn) -> bool {
        self.0.keys().all(|member| *member == winner.primary) || self.known(winner).any(|(_, at)| at >= begin)
    }

    pub(super) fn of(&self, member: MemberId) -> Option<Lsn> {
        *self.0.get(&member)?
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
