//! H5: a member whose PostgreSQL cannot be reached is not elected again and again while another member could serve.
//!
//! The invariant counts only the elections during which the blocked port is the only fault.

use super::{Fact, Fault, Invariant, REST, World};
use crate::healing::{Electorate, may_be_promoted};
use crate::node::Node;
use crate::time::SimNanos;
use pgfo_events::{CandidacyKind, Decision, MemberId};

/// The first election may be the one that reveals the blocked port.
const WINS_MAX: u32 = 1;

pub(super) fn invariant() -> Invariant {
    let (mut wins, mut disturbed_until) = (0, SimNanos(0));
    let says = "a member that cannot be reached is not elected repeatedly while another member could serve";
    Invariant::new("H5", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => {
                wins = 0;
                if !matches!(timed.fault, Fault::BlockPort { .. }) {
                    disturbed_until = disturbed_until.max(world.scenario.end_of(timed));
                }
            }
            Fact::Decided {
                member,
                decision: Decision::ElectionWon { kind: CandidacyKind::Failover, .. },
            } if world.now() > disturbed_until
                && world.network.is_port_blocked(world.now(), *member)
                && world.nodes.iter().any(|other| could_serve(world, other, *member)) =>
            {
                wins += 1;
                if wins > WINS_MAX {
                    return Err(format!("m{} has won {wins} times although its port is blocked", member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}

fn could_serve(world: &World, node: &Node, winner: MemberId) -> bool {
    may_be_promoted(node)
        && Electorate::of(world).is_some_and(|it| it.is_reliable(node) && !it.lags(node))
        && !world.network.is_port_blocked(world.now(), node.id)
        && world.importable(node.id, winner).is_some()
}
