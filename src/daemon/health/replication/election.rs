//! Predicts from the heartbeats whether an election finds the positions that prove its winner to have every acknowledged commit.

use crate::health::readiness::cannot_freeze;
use pgfo_core::MemberView;
use pgfo_core::instances::{divergence_of, postgres_of};
use pgfo_events::{Capability, Fencing, MemberId, SyncObstacle};
use pgfo_story::sync_obstacle;
use pgfo_system::finding::Check;

/// Returns why an election could not use a member's position, as a clause whose subject is that member.
pub(crate) fn unusable(view: &MemberView, member: MemberId) -> Option<&'static str> {
    let Some(standing) = view.sync_standing_of(member).filter(|_| !view.has_left(member)) else {
        return Some("its daemon is unreachable");
    };
    if let Some(why @ (SyncObstacle::MayHaveGoneBack | SyncObstacle::Diverged)) = standing.obstacle {
        return Some(sync_obstacle(why));
    }
    if view.settings.is_witness(member) {
        let Some((begin, _)) = standing.stored else { return Some("its WAL store is empty") };
        // The store drops the WAL that a streaming standby has, and that standby's heartbeat may be older.
        let can_fetch = |standby: MemberId| {
            postgres_of(view, standby)
                .is_none_or(|it| it.streaming || it.received.max(it.replayed).is_none_or(|lsn| lsn >= begin))
        };
        let mut standbys = view
            .settings
            .ids()
            .filter(|m| !view.settings.is_witness(*m) && !view.has_left(*m) && view.primary() != Some(*m));
        return (!standbys.any(can_fetch)).then_some("its WAL store begins after the WAL of every standby");
    }
    // A stopped former primary reports the end of the WAL on its disk.
    let runs = view.primary() == Some(member) || postgres_of(view, member).is_some_and(|it| it.alive);
    match (runs, divergence_of(view, member)) {
        (false, _) => Some("its PostgreSQL is not running"),
        (true, Some(_)) => Some(sync_obstacle(SyncObstacle::Diverged)),
        (true, None) => cannot_freeze(view, member).then_some("pgfo cannot stop its WAL receiver"),
    }
}

/// Returns the members that an election would wait for if the primary's host failed now, or `None` if it would not wait. `returns`
/// says whether a member is expected back.
pub(crate) fn would_await(view: &MemberView, returns: impl Fn(MemberId) -> bool) -> Option<Vec<MemberId>> {
    let state = view.binding_sync_state()?;
    let reports =
        |member| view.primary() != Some(member) && (unusable(view, member).is_none() || returns(member));
    (!state.is_satisfied(state.floor, reports)).then(|| state.needed(reports))
}

/// Returns the members that an election waits for now. `refused` has those that this member's last candidacy lacked, which also
/// shows a position that proved nothing although the heartbeats give no reason.
pub(super) fn awaited(view: &MemberView, refused: Option<&[MemberId]>) -> Option<Vec<MemberId>> {
    let state = view.binding_sync_state()?;
    let reports = |member| unusable(view, member).is_none();
    let predicted = (!state.is_satisfied(state.floor, reports)).then(|| state.needed(reports));
    predicted.or_else(|| refused.map(<[MemberId]>::to_vec))
}

/// Returns the voters whose release would vote without regard to the synchronous state.
pub(super) fn older_voters(view: &MemberView) -> impl Iterator<Item = MemberId> {
    let is_older = |member: &MemberId| view.lacks(*member, Capability::QuorumCommit);
    view.settings.others().filter(|member| view.votes(*member) && !view.has_left(*member)).filter(is_older)
}

/// Returns whether a failover would take place now, and is certain to keep every acknowledged commit.
pub(crate) fn is_lossless(view: &MemberView) -> bool {
    keeps_guarantee(view) && would_await(view, |_| false).is_none()
}

/// Returns whether the acknowledged commits are where the synchronous state says.
pub(crate) fn keeps_guarantee(view: &MemberView) -> bool {
    view.binding_sync_state().is_some()
        && view.settings.fencing != Fencing::Off
        && older_voters(view).next().is_none()
        && !view.settings.ids().any(|member| lowers_synchronous_commit(view, member))
}

/// Returns whether a member's whole server acknowledges commits without waiting for a standby's flush.
fn lowers_synchronous_commit(view: &MemberView, member: MemberId) -> bool {
    view.readiness_of(member)
        .is_some_and(|readiness| readiness.found.iter().any(|one| Check::of(one) == Check::SynchronousCommit))
}
