//! L13: two members never pass the primary check at the same time, however many updates their subscribers have missed. Once
//! the cluster has settled, its primary passes it.
//!
//! A check whose lease has an end needs no exception. A check with an open lease relies on the fence, and has the exceptions of S2.

use super::s2_one_writer::is_excepted;
use super::{Fact, Hearing, Invariant, World, is_live};
use crate::node::Node;
use crate::subscribers::Check;
use pgfo_core::routing::LeaseEnd;
use pgfo_events::Fencing;

pub(super) fn invariant() -> Invariant {
    let says =
        "only one member passes the primary check at a time, and the primary of a settled cluster passes it";
    // A member that begins to pass requests a renewal within one heartbeat, if no other fact comes first.
    let hears = &[Hearing::Renewal, Hearing::Rest, Hearing::Settled];
    Invariant::new("L13", hears, says, |world, fact| match fact {
        _ if world.scenario.fencing == Fencing::Off => Ok(()),
        Fact::Settled => primary_passes(world),
        _ => at_most_one_passes(world),
    })
}

fn at_most_one_passes(world: &World) -> Result<(), String> {
    let now = world.now();
    let counts = |node: &Node, check: &Check| {
        let Some(lease) = check.lease() else { return false };
        node.passes(check, now) && (lease.end != LeaseEnd::Open || !is_excepted(world, node.id))
    };
    let passes = |node: &&Node| {
        node.runs(now) && (counts(node, &node.subscribers.prompt) || counts(node, &node.subscribers.stale))
    };
    let mut passing = world.nodes.iter().filter(passes);
    match (passing.next(), passing.next()) {
        (Some(one), Some(other)) => {
            Err(format!("m{} and m{} both pass the primary check", one.id.0, other.id.0))
        }
        _ => Ok(()),
    }
}

fn primary_passes(world: &World) -> Result<(), String> {
    let now = world.now();
    let is_established = |node: &&Node| {
        let leads = node.view().is_some_and(|view| view.primary() == Some(node.id) && view.is_writable());
        leads && node.writes(now)
    };
    match world.nodes.iter().filter(is_established).find(|node| !node.passes(&node.subscribers.prompt, now)) {
        Some(node) if is_live(world) => Err(format!("the primary m{} fails the primary check", node.id.0)),
        _ => Ok(()),
    }
}
