//! V3: at the end, every standby streams from the primary, directly or through other standbys (M4). A standby that stays frozen
//! forever for an election that no member won would violate neither V1 nor V2.

use super::{AT_END, Invariant, World, has_left, is_live};
use crate::postgres::Postgres;
use pgfo_events::MemberId;

pub(super) fn invariant() -> Invariant {
    Invariant::new(
        "V3",
        AT_END,
        "after all faults have ended, every standby streams from the primary",
        |world, _| {
            // Diverged standbys stay diverged unless the operator rebuilds them.
            let [writer] = world.writers()[..] else { return Ok(()) };
            if !is_live(world) || world.scenario.rebuild_ms.is_none() {
                return Ok(());
            }
            for node in &world.nodes {
                let Some(p) =
                    node.postgres.as_ref().filter(|_| node.id != writer && !has_left(world, node.id))
                else {
                    continue;
                };
                if !streams(world, node.id, writer) && !node.rebuild_queued {
                    return Err(format!("m{} does not stream from m{}: {}", node.id.0, writer.0, instead(p)));
                }
            }
            Ok(())
        },
    )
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

/// Returns whether WAL flows from the primary to a member, directly or through other standbys.
fn streams(world: &World, id: MemberId, writer: MemberId) -> bool {
    let mut at = id;
    for _ in &world.nodes {
        if at == writer {
            return true;
        }
        let receiver = world.node(at).postgres.as_ref().and_then(|p| p.receiver).filter(|r| !r.loops);
        let Some(receiver) = receiver else { return false };
        at = receiver.source;
    }
    at == writer
}
