//! V2: once faults have ended, all agree on term and primary within a bound, and probe that one (D1): who
//! watches another would not notice when it dies.

use super::{Invariant, SETTLED, is_live};
use crate::core::Nanos;
use crate::events::{MemberId, Term};
use crate::simulator::liveness_bound::silent_ms;
use crate::simulator::node::Node;

/// Within that a member whose daemon was started with an empty log has heard of the winner.
const REBUILT_MAX: Nanos = Nanos::from_millis(10_000);

pub(super) fn invariant() -> Invariant {
    let says = "once faults have ended, all agree on term and primary within a bound";
    Invariant::new("V2", SETTLED, says, |world, _| {
        if !is_live(world) {
            return Ok(());
        }
        // A member that the operator makes anew has to be told first, whenever that is.
        let settled = |n: &&Node| n.rebuilt_at.is_none_or(|at| world.now() > at.plus(REBUILT_MAX));
        let nodes: Vec<&Node> = world.nodes.iter().filter(settled).collect();
        let view = |n: &Node| n.view().and_then(|l| l.announced().map(|a| (a.term, a.primary)));
        let views: Vec<_> = nodes.iter().map(|n| view(n)).collect();
        for (node, view) in nodes.iter().zip(&views) {
            let watched = node.daemon.as_ref().and_then(|d| d.watch.winner()).map(|a| (a.term, a.primary));
            if watched != *view {
                let (watched, known) = (words(watched), words(*view));
                return Err(format!("m{} probes {watched}, and knows {known}", node.id.0));
            }
        }
        let agree = views.windows(2).all(|w| w[0] == w[1]);
        let writer = world.writers().first().copied();
        let right = views.first().copied().flatten().map(|(_, p)| p) == writer;
        if agree && right {
            // M6: `pgfo status` would wait for it for ever.
            let leading = writer.and_then(|id| world.node(id).view());
            let silent = Nanos::from_millis(silent_ms(&world.scenario));
            let registered =
                |n: &&&Node| n.rebuilt_at.is_none_or(|at| world.now() > at.plus(REBUILT_MAX).plus(silent));
            let awaited =
                nodes.iter().filter(registered).find(|n| leading.is_some_and(|l| l.is_awaited(n.id)));
            return awaited.map_or(Ok(()), |n| Err(format!("m{} is there, and has not joined", n.id.0)));
        }
        let held = |(node, view): (&&Node, _)| format!("{} by m{}", words(view), node.id.0);
        let held: Vec<String> = nodes.iter().zip(views).map(held).collect();
        let writes = writer.map_or("nobody".to_owned(), |id| format!("m{}", id.0));
        Err(format!("the primary is held to be {}; {writes} accepts writes", held.join(", ")))
    })
}

fn words(winner: Option<(Term, MemberId)>) -> String {
    winner.map_or("nobody".to_owned(), |(term, id)| format!("m{} of term {term}", id.0))
}
