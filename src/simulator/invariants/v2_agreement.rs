//! V2: within a bounded time after all faults have ended, all members agree on the term and the primary, and probe that primary
//! (D1). A member that probes another instance would not notice when the primary dies.

use super::{Invariant, SETTLED, is_live};
use crate::liveness_bound::silent_ms;
use crate::node::Node;
use pgfo_core::Nanos;
use pgfo_events::{MemberId, Term};

/// The time within which a member whose daemon started with an empty log learns the winner.
const REBUILT_MAX: Nanos = Nanos::from_millis(10_000);

pub(super) fn invariant() -> Invariant {
    let says =
        "within a bounded time after all faults have ended, all members agree on the term and the primary";
    Invariant::new("V2", SETTLED, says, |world, _| {
        if !is_live(world) {
            return Ok(());
        }
        // A member that the operator rebuilds needs time to learn the winner, whenever the rebuild happens.
        let settled = |n: &&Node| n.rebuilt_at.is_none_or(|at| world.now() > at.plus(REBUILT_MAX));
        let nodes: Vec<&Node> = world.nodes.iter().filter(|n| n.powered).filter(settled).collect();
        let view = |n: &Node| n.view().and_then(|view| view.announced().map(|a| (a.term, a.primary)));
        let views: Vec<_> = nodes.iter().map(|n| view(n)).collect();
        for (node, view) in nodes.iter().zip(&views) {
            let watched = node.daemon.as_ref().and_then(|d| d.watch.winner()).map(|a| (a.term, a.primary));
            if watched != *view {
                let (watched, known) = (words(watched), words(*view));
                return Err(format!("m{} probes {watched}, but its known primary is {known}", node.id.0));
            }
        }
        let agree = views.windows(2).all(|w| w[0] == w[1]);
        let writer = world.writers().first().copied();
        let right = views.first().copied().flatten().map(|(_, p)| p) == writer;
        if agree && right {
            // M6: `pgfo status` would wait for this member forever.
            let leading = writer.and_then(|id| world.node(id).view());
            let silent = Nanos::from_millis(silent_ms(&world.scenario));
            let registered =
                |n: &&&Node| n.rebuilt_at.is_none_or(|at| world.now() > at.plus(REBUILT_MAX).plus(silent));
            let awaited =
                nodes.iter().filter(registered).find(|n| leading.is_some_and(|view| view.is_awaited(n.id)));
            return awaited
                .map_or(Ok(()), |n| Err(format!("m{} is running, but has not joined the cluster", n.id.0)));
        }
        let held = |(node, view): (&&Node, _)| format!("{} according to m{}", words(view), node.id.0);
        let held: Vec<String> = nodes.iter().zip(views).map(held).collect();
        let writes = writer.map_or("no member".to_owned(), |id| format!("m{}", id.0));
        Err(format!("the primary is {}; {writes} accepts writes", held.join(", ")))
    })
}

fn words(winner: Option<(Term, MemberId)>) -> String {
    winner.map_or("nobody".to_owned(), |(term, id)| format!("m{} in term {term}", id.0))
}
