//! Determines whether quorum commit lets any member be elected without the operator (Q3, Q5).

use super::{World, has_left};
use crate::core::MemberView;
use crate::events::{MemberId, Position};

/// Returns whether the candidate can obtain the WAL and the positions that the newest synchronous state requires.
pub(super) fn can_be_proven(world: &World, candidate: &MemberView) -> bool {
    let views = world.nodes.iter().filter_map(|node| node.view());
    let newest = views.max_by_key(|view| (view.quorum_commit.version(), view.announced_term()));
    let Some(state) = newest.and_then(MemberView::binding_sync_state) else { return true };
    let Some(own) = candidate.rough_position() else { return false };
    let is_obtainable = |member: MemberId, theirs: Position| match world.node(member).store {
        Some(_) => world.fetchable(candidate.me(), member).is_some(),
        None => theirs.lineage == own.lineage,
    };
    let covered =
        |member| position(world, member).filter(|theirs| *theirs <= own || is_obtainable(member, *theirs));
    let reach = world.scenario.ids().filter_map(covered).fold(own, Position::max);
    state.is_satisfied(Some(reach), |member| covered(member).is_some())
}

/// Returns a member's position, unless that proves nothing.
fn position(world: &World, member: MemberId) -> Option<Position> {
    let node = world.node(member);
    let view = node.view().filter(|view| !view.may_have_gone_back() && !has_left(world, member))?;
    match &node.store {
        Some(store) => store.wal.map(|wal| wal.end),
        None => view.rough_position(),
    }
}
