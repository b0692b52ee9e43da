//! M6: checks that the cluster can commit a new member list now, and would still work afterwards.

use pgfo_core::instances::is_primary;
use pgfo_core::{MemberView, Quorum};
use pgfo_events::MemberId;
use pgfo_events::prelude::*;

/// Why the member list cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoChange {
    NoPrimary,
    /// The change would remove this primary, or make it passive.
    IsPrimary(MemberId),
    Paused,
    /// Too few of the new voters are reachable.
    NoQuorum {
        voters: usize,
        reachable: usize,
    },
    /// This new voter has no registered log.
    NotJoined(MemberId),
}

/// Checks a change after which `voters` vote. `deposes` says whether a member can no longer be the primary then.
pub fn may_change_members(
    view: &MemberView,
    voters: &[MemberId],
    deposes: impl Fn(MemberId) -> bool,
) -> Result<(), NoChange> {
    let is_working = |primary: &MemberId| is_primary(view, *primary) && view.reaches(*primary);
    let primary = view.primary().filter(is_working).ok_or(NoChange::NoPrimary)?;
    if deposes(primary) {
        return Err(NoChange::IsPrimary(primary));
    }
    if view.pauses.paused.is_some() || view.pauses.planned_pause.is_some() {
        return Err(NoChange::Paused);
    }
    let reachable = voters.iter().filter(|voter| view.reaches(**voter)).count();
    if voters.is_empty() || reachable < (Quorum { voters: voters.len() }).needed() {
        return Err(NoChange::NoQuorum { voters: voters.len(), reachable });
    }
    voters
        .iter()
        .find(|voter| !view.has_joined(**voter))
        .map_or(Ok(()), |voter| Err(NoChange::NotJoined(*voter)))
}

pub(crate) fn may_remove(view: &MemberView, member: MemberId) -> Result<(), NoChange> {
    let voters: Vec<_> =
        view.settings.ids().filter(|other| *other != member && view.settings.votes(*other)).collect();
    may_change_members(view, &voters, |primary| primary == member)
}
