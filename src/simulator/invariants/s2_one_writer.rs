//! S2: never two PostgreSQL accept writes at one instant.
//!
//! Two exceptions. A host that was frozen within its lease runs its backends for an instant before its guard, which fences
//! at once. And a guard that is killed in the lease's last second, beside a daemon that can't fence either, is back and
//! fences up to a second later.

use super::{Fact, Invariant, REST};
use crate::core::Nanos;
use crate::events::{Fencing, MemberId};

/// How long the exception may last.
const AFTER_THAW: Nanos = Nanos::from_millis(1_000);

pub(super) fn invariant() -> Invariant {
    Invariant::new("S2", REST, "never two PostgreSQL accept writes at one instant", |world, fact| {
        // Without fences there is neither lease nor seal, and two are possible.
        if !matches!(fact, Fact::WritabilityChanged) || world.scenario.fencing == Fencing::Off {
            return Ok(());
        }
        let now = world.now();
        let is_excepted = |w: &MemberId| {
            let node = world.node(*w);
            let thawed = node.thawed_at.0 > 0 && now.since(node.thawed_at) < AFTER_THAW;
            // Its own thaw may still be queued at this very instant.
            let unguarded = now < node.daemon_frozen_until() || node.daemon.is_none();
            let late = unguarded && node.guard.is_late(node.boot(now), node.settings.fence_reserve);
            late || thawed && (node.guard.fencing || node.thawed_at == now)
        };
        let mut writers = world.writers();
        writers.retain(|w| !is_excepted(w));
        if writers.len() > 1 { Err(format!("members {writers:?} accept writes")) } else { Ok(()) }
    })
}
