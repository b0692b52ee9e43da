//! Determines whether quorum commit lets any member be elected without the operator (Q3, Q5).

use super::{World, has_left};
use crate::node::Node;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, Position, SyncState};

/// Returns whether the candidate can obtain the WAL and the positions that the newest synchronous state requires.
pub(super) fn can_be_proven(world: &World, candidate: &MemberView) -> bool {
    let views = world.nodes.iter().filter_map(|node| node.view());
    let newest = views.max_by_key(|view| (view.quorum_commit.version(), view.announced_term()));
    let Some(state) = newest.and_then(MemberView::binding_sync_state) else { return true };
    let own = candidate.rough_position();
    own.and_then(|own| reach(world, state, candidate.me(), own)).is_some()
        || candidate.unannounced_promotion().is_some()
}

/// Returns the position that a candidate at `own` reaches by fetching, if the members' positions then prove it complete.
pub(super) fn reach(
    world: &World,
    state: &SyncState,
    candidate: MemberId,
    own: Position,
) -> Option<Position> {
    if world.nodes.iter().any(|node| lacks_intact_copy(world, node)) {
        return None;
    }
    let is_obtainable = |member: MemberId, theirs: Position| match world.node(member).store {
        Some(_) => world.fetchable(candidate, member).is_some(),
        None => theirs.lineage == own.lineage,
    };
    let is_disproved = |end: Position| {
        let of_store = |node: &Node| Some(node.store.as_ref()?.wal?.end);
        let mut copies =
            world.nodes.iter().filter_map(|node| of_store(node).or_else(|| node.view()?.rough_position()));
        // A rebuilt standby reveals a restore too, before its new log knows the timeline history.
        let of_primary = world.node(state.primary).postgres.as_ref().map(|p| p.branch);
        let mut standbys = world
            .nodes
            .iter()
            .filter(|n| n.id != state.primary && n.view().is_some())
            .filter_map(|n| n.postgres.as_ref());
        copies.any(|copy| copy.lineage == end.lineage && copy > end)
            || standbys.any(|p| p.lives() && Some(p.branch) == of_primary && p.lsn > end.lsn)
    };
    let covered = |member| {
        let theirs = if member == candidate {
            position(world, member).and(Some(own))
        } else {
            position(world, member)
        };
        theirs.filter(|at| {
            (*at <= own || is_obtainable(member, *at)) && (member != state.primary || !is_disproved(*at))
        })
    };
    let reach = world.scenario.ids().filter_map(covered).fold(own, Position::max);
    state.is_satisfied(Some(reach), |member| covered(member).is_some()).then_some(reach)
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

/// E18: returns whether a member has a damaged record that no reachable member has intact.
fn lacks_intact_copy(world: &World, node: &Node) -> bool {
    let Some(p) = node.postgres.as_ref().filter(|p| p.intact_until() < p.lsn) else { return false };
    let has_record = |other: &Node| {
        let is_known = other.view().is_some_and(|view| {
            view.registered() && (other.store.is_some() || view.rough_position().is_some())
        });
        is_known
            && world
                .intact_after(other.id, p.branch, p.intact_until())
                .is_some_and(|(_, end)| end > p.intact_until())
    };
    !world.nodes.iter().any(has_record)
}
