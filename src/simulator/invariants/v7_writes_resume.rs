//! V7: with quorum commit, a primary commits again within a bound if a majority and a complete copy are reachable.
//!
//! Unlike V1, this invariant also holds while members are down, and judges the members' data by what it is rather than by what their
//! daemons conclude. A copy counts as complete if the reachable members can prove that (Q3).

use super::needed::reach;
use super::{Fact, Fault, Hearing, Invariant, World, has_left};
use crate::liveness_bound::resumes_within;
use crate::node::Node;
use crate::postgres::{BranchId, Fit, Postgres, Process};
use crate::time::SimNanos;
use pgfo_core::{MemberView, Nanos, Quorum};
use pgfo_events::SyncState;

/// The manual promises that a standby whose replay is this late is passed over.
const LATE_AFTER_MS: u64 = 3_000;

pub(super) fn invariant() -> Invariant {
    let mut since = SimNanos(0);
    let mut acknowledged_at = SimNanos(0);
    let mut had_choice = false;
    let says =
        "with quorum commit, writes resume within a bound if a majority and a complete copy are reachable";
    Invariant::new("V7", &[Hearing::Tick, Hearing::Commit, Hearing::Rest], says, move |world, fact| {
        let (now, idle) = (world.now(), world.now().since(since));
        match fact {
            Fact::Acknowledged { .. } => (since, acknowledged_at) = (now, now),
            Fact::Decided { decision: pgfo_events::Decision::ElectionWon { .. }, .. } => {
                had_choice = could_commit(world)
            }
            Fact::FaultBegan(_) | Fact::Healed => since = now,
            Fact::Tick if idle < Nanos::from_millis(world.scenario.write_every_ms) => {}
            Fact::Tick if !could_commit(world) || winner_replays(world, acknowledged_at, had_choice) => {
                since = now
            }
            Fact::Tick if idle > resumes_within(&world.scenario) => {
                return Err(format!("no commit has been acknowledged for {idle}"));
            }
            _ => {}
        }
        Ok(())
    })
}

/// Returns whether a winner is replaying its WAL, and was the only choice or became slow too shortly before the outage for the
/// members to know (E15).
fn winner_replays(world: &World, outage_began: SimNanos, had_choice: bool) -> bool {
    let noticed_ms = LATE_AFTER_MS + 2 * world.scenario.timings.heartbeat_ms;
    world.scenario.faults.iter().any(|timed| {
        let Fault::SlowReplay { member, .. } = timed.fault else { return false };
        let node = world.node(member);
        (!had_choice || SimNanos::from_millis(timed.at_ms + noticed_ms) > outage_began)
            && node.view().is_some_and(|view| view.leadership.tenure.is_some())
            && node.postgres.as_ref().is_some_and(|p| p.in_recovery && p.slow_replay.is_some())
    })
}

fn could_commit(world: &World) -> bool {
    let now = world.now();
    let is_disturbed = world.scenario.faults.iter().any(|timed| {
        let is_absence = matches!(
            timed.fault,
            Fault::KillHost { .. } | Fault::StopPostgres { .. } | Fault::SlowReplay { .. }
        );
        !is_absence && (SimNanos::from_millis(timed.at_ms)..world.scenario.end_of(timed)).contains(&now)
    });
    let views = || world.nodes.iter().filter_map(Node::view);
    let needs_operator = |view: &MemberView| {
        view.is_pausing()
            || view.health.quarantined
            || !view.listed_before().is_empty()
            || view.is_unidentified()
    };
    let newest = views().max_by_key(|view| (view.quorum_commit.version(), view.announced_term()));
    let Some((view, state)) = newest.and_then(|view| Some((view, view.binding_sync_state()?))) else {
        return false;
    };
    let voters = views().filter(|it| view.votes(it.me()) && it.registered()).count();
    if is_disturbed || views().any(needs_operator) || voters < Quorum::of(&view.settings).needed() {
        return false;
    }
    let has_copies = |leader: &Node, place| {
        let mut copies =
            world.nodes.iter().filter(|n| n.id != leader.id && can_confirm(world, view, n, place));
        let required = usize::from(leader.view().map_or(u8::MAX, |view| view.sync_count_min(state)));
        required == 0
            || copies.clone().count() >= required && copies.any(|n| !view.is_second_choice(n.id, leader.id))
    };
    match world.writers()[..] {
        [] => world
            .nodes
            .iter()
            .any(|node| complete_at(world, node, state).is_some_and(|at| has_copies(node, at))),
        [writer] => {
            let node = world.node(writer);
            node.postgres.as_ref().is_some_and(|p| has_copies(node, (p.branch, p.lsn)))
        }
        _ => false,
    }
}

/// Returns a member's standby, unless its daemon has reason not to know where the data came from.
fn known_standby<'w>(world: &World, node: &'w Node) -> Option<(&'w MemberView, &'w Postgres)> {
    let (view, p) = node.view().zip(node.postgres.as_ref())?;
    let is_known = view.lineage().is_some() && !view.has_strayed() && view.foreign_history().is_none();
    let runs = p.process == Process::Up && p.in_recovery && !p.spoilt && !has_left(world, node.id);
    (runs && is_known && view.registered() && !view.keeps_its_data()).then_some((view, p))
}

/// Returns where a member would be promoted, if it may be elected and can be made complete.
fn complete_at(world: &World, node: &Node, state: &SyncState) -> Option<(BranchId, pgfo_events::Lsn)> {
    let (view, p) = known_standby(world, node)?;
    if !node.settings.automatic
        || node.settings.priority == 0
        || view.is_passive(node.id)
        || p.slow_replay.is_some()
    {
        return None;
    }
    let lineage = view.lineage()?;
    let is_own_promotion = state.primary == node.id
        && state.floor.is_some()
        && view.promotion_ordered() == Some(state.version.term)
        && view.announced_term() < state.version.term
        && !view.may_have_gone_back();
    if is_own_promotion {
        return Some((p.branch, p.lsn));
    }
    // Q3: a timeline that left the history before the floor does not contain that floor.
    let openers = view.winners.history.iter().filter(|w| w.lineage == lineage && w.primary != state.primary);
    if openers.filter_map(|w| w.fork()).any(|fork| state.floor_after(fork).is_some()) {
        return None;
    }
    let is_on_lineage = world.histories.get(p.branch).timeline == lineage.timeline;
    let own = pgfo_events::Position { lineage, lsn: p.lsn };
    let end = reach(world, state, node.id, own).filter(|_| is_on_lineage)?;
    (end.lineage == lineage).then_some((p.branch, end.lsn))
}

/// Returns whether a member could stream from a primary at `place`, and would count as a copy.
fn can_confirm(world: &World, view: &MemberView, node: &Node, place: (BranchId, pgfo_events::Lsn)) -> bool {
    let stores = node
        .store
        .as_ref()
        .is_some_and(|store| store.failure(world.now()).is_none() && store.size_max > 1 << 20);
    let follows = known_standby(world, node).is_some_and(|(own, p)| {
        // E3: a member that the operator named may not have known which history it forked from. Its standbys then need a rejoin.
        let needs_rejoin = super::is_named(world) && own.past_fork_bytes().is_none();
        world.histories.fit(p.branch, p.lsn, place.0, place.1) == Fit::Streams
            && !own.diverged()
            && !needs_rejoin
    });
    let is_willing = node.view().is_some_and(MemberView::registered) && !node.settings.extensions.nosync;
    view.votes(node.id) && is_willing && (stores || follows)
}
