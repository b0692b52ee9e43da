//! V7: with quorum commit, a primary commits again within a bound if a majority and a complete copy are reachable.
//!
//! Unlike V1, this invariant also holds before the faults have ended. A copy counts as complete if the reachable members can prove
//! that (Q3).

use super::{Fact, Fault, Hearing, Invariant, World};
use crate::healing::{Electorate, may_be_promoted, was_lost_unidentified};
use crate::liveness_bound::resumes_within;
use crate::node::Node;
use crate::time::SimNanos;
use pgfo_core::{MemberView, Nanos};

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
            _ if !world.tracks_commits => {}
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
/// members to know (E5).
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
    let is_disturbed = world.active_faults().any(|timed| {
        !matches!(
            timed.fault,
            Fault::KillHost { .. }
                | Fault::StopPostgres { .. }
                | Fault::SlowReplay { .. }
                | Fault::Interrupt { .. }
        )
    });
    let needs_operator =
        |log: &MemberView| log.is_pausing() || log.health.quarantined || !log.listed_before().is_empty();
    if is_disturbed || world.nodes.iter().filter_map(Node::view).any(needs_operator) {
        return false;
    }
    let Some(electorate) = Electorate::of(world).filter(|it| it.winner.is_some()) else { return false };
    if electorate.holder().is_some_and(|holder| was_lost_unidentified(world, holder)) {
        return false;
    }
    let has_quorum =
        electorate.is_majority(|node| node.daemon.is_some() && !electorate.is_unregistered(node));
    let Some(state) = electorate.state.filter(|_| has_quorum) else { return false };
    let has_copies = |leader: &Node, place| {
        let mut copies = world.nodes.iter().filter(|n| n.id != leader.id && electorate.can_confirm(n, place));
        let required = if state.policy.strict { state.reached.min(state.policy.standbys) } else { 0 };
        let is_remote = |n: &Node| n.settings.location(n.id) != n.settings.location(leader.id);
        required == 0
            || copies.clone().count() >= usize::from(required)
                && (!state.policy.other_location || copies.any(is_remote))
    };
    let replays = |node: &Node| node.postgres.as_ref().is_some_and(|p| p.slow_replay.is_none());
    match world.writers()[..] {
        [] => world
            .nodes
            .iter()
            .filter(|node| may_be_promoted(node) && replays(node))
            .any(|node| electorate.complete_at(node).is_some_and(|at| has_copies(node, at))),
        [writer] => {
            let node = world.node(writer);
            node.postgres.as_ref().is_some_and(|p| has_copies(node, (p.branch, p.lsn)))
        }
        _ => false,
    }
}
