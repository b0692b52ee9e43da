//! V3: in the end every standby streams from the primary, or from one that does (M4). One that was frozen for an election that
//! nobody won, and for ever, would be neither an error of one writer nor of agreement.

use super::{AT_END, Invariant, World, has_left, is_live};
use crate::events::MemberId;
use crate::simulator::postgres::Postgres;

pub(super) fn invariant() -> Invariant {
    Invariant::new("V3", AT_END, "once faults end, every standby streams from the primary", |world, _| {
        // Without an operator who rebuilds them, diverged standbys stay as they are.
        let [writer] = world.writers()[..] else { return Ok(()) };
        if !is_live(world) || world.scenario.rebuild_ms.is_none() {
            return Ok(());
        }
        for node in &world.nodes {
            let Some(p) = node.postgres.as_ref().filter(|_| node.id != writer && !has_left(world, node.id))
            else {
                continue;
            };
            if !streams(world, node.id, writer) && !node.rebuild_queued {
                return Err(format!("m{} does not stream from m{}: {}", node.id.0, writer.0, instead(p)));
            }
        }
        Ok(())
    })
}

/// What a standby that gets no WAL does.
fn instead(p: &Postgres) -> String {
    let upstream = p.upstream.map_or("nobody".to_owned(), |up| format!("m{}", up.0));
    match p.receiver {
        _ if !p.lives() => "it does not run".to_owned(),
        _ if p.held => format!("it is frozen, and was to stream from {upstream}"),
        None => format!("it is to stream from {upstream}, and gets nothing"),
        Some(receiver) => format!("it streams from m{}", receiver.source.0),
    }
}

/// Whether WAL gets from the primary to a member, over other standbys or not.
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
