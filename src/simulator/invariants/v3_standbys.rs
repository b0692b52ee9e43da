//! V3: at the end, every standby streams from the primary, directly or through other standbys (M11). A standby that stays frozen
//! forever for an election that no member won would violate neither V1 nor V2.

use super::{AT_END, Invariant, World, has_left, is_live};
use crate::healing::{excuse_of_standby, may_be_promoted, stranded};
use crate::node::Node;
use crate::postgres::Postgres;
use pgfo_core::MemberView;

/// A rejoin or a rebuild may still be under way for this long after the faults have ended.
const REJOINS_MS: u64 = 60_000;

pub(super) fn invariant() -> Invariant {
    let says = "after all faults have ended, every standby streams from the primary and could take over";
    Invariant::new("V3", AT_END, says, |world, _| {
        let [writer] = world.writers()[..] else { return Ok(()) };
        let is_early = world.scenario.end_at_ms < world.scenario.heal_at_ms + REJOINS_MS;
        for node in stranded(world, writer).filter(|node| excuse_of_standby(world, node, writer).is_none()) {
            let may_rejoin = is_early && (node.rebuild_queued || world.scenario.rebuild_ms.is_none());
            if let Some(p) = node.postgres.as_ref().filter(|_| !may_rejoin) {
                return Err(format!("m{} does not stream from m{}: {}", node.id.0, writer.0, instead(p)));
            }
        }
        let standbys = world.nodes.iter().filter(|it| it.id != writer && world.streams_from(it.id, writer));
        standbys.filter(|_| !is_early && is_live(world)).try_for_each(|node| reports_healthy(world, node))
    })
}

/// Checks that a streaming standby does not keep the status unhealthy.
fn reports_healthy(world: &World, node: &Node) -> Result<(), String> {
    let is_fit =
        may_be_promoted(node) && !has_left(world, node.id) && world.past.of(node.id).knows_its_data();
    let is_held_by_operator =
        |log: &MemberView| log.pauses.planned_pause.is_some() || log.pending_list().is_some();
    match node.view().filter(|log| is_fit && !is_held_by_operator(log)).map(MemberView::electable) {
        Some(Err(why)) => {
            Err(format!("m{} streams, but reports that it cannot be elected: {why:?}", node.id.0))
        }
        _ => Ok(()),
    }
}

/// Describes the state of a standby that receives no WAL from the primary.
fn instead(p: &Postgres) -> String {
    let upstream = p.upstream.map_or("nobody".to_owned(), |up| format!("m{}", up.0));
    match p.receiver {
        _ if !p.lives() => "PostgreSQL is not running".to_owned(),
        _ if p.held => format!("its replication is stopped, and its upstream is {upstream}"),
        None => format!("it has no WAL receiver, and its upstream is {upstream}"),
        Some(receiver) => format!("it streams from m{}", receiver.source.0),
    }
}
