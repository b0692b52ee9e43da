//! S2: two PostgreSQL instances never accept writes at the same time.
//!
//! There are two exceptions. If a host was suspended during its lease, its backends run for an instant before its guard, which
//! then fences at once. If a guard is killed in the last second of the lease and the daemon cannot fence either, the restarted
//! guard fences up to one second later.

use super::{Fact, Invariant, REST, World};
use pgfo_core::Nanos;
use pgfo_events::{Fencing, MemberId};

/// The maximum duration of the exception after a host resumes.
const AFTER_THAW: Nanos = Nanos::from_millis(1_000);
const FENCE_MAX: Nanos = Nanos::from_millis(200);

pub(super) fn invariant() -> Invariant {
    Invariant::new(
        "S2",
        REST,
        "two PostgreSQL instances never accept writes at the same time (no split brain)",
        |world, fact| {
            // Without fencing there is no lease and no seal, so two primaries are possible.
            if !matches!(fact, Fact::WritabilityChanged | Fact::WritersOverlap)
                || world.scenario.fencing == Fencing::Off
            {
                return Ok(());
            }
            let mut writers = world.writers();
            writers.retain(|w| !is_excepted(world, *w));
            if writers.len() > 1 {
                Err(format!("members {writers:?} accept writes at the same time"))
            } else {
                Ok(())
            }
        },
    )
}

/// Returns whether one of the two exceptions applies to a member now.
pub(super) fn is_excepted(world: &World, member: MemberId) -> bool {
    let (now, node) = (world.now(), world.node(member));
    let thawed = node.thawed_at.0 > 0 && now.since(node.thawed_at) < AFTER_THAW;
    // The host's own thaw event may still be queued at this instant.
    // A daemon that has just started or resumed needs a moment for its fence.
    let is_new = node.view().is_none_or(|view| node.boot(now).nanos_since(view.started_at) < FENCE_MAX.0);
    let unguarded = is_new || now < node.daemon_frozen_until().plus(FENCE_MAX);
    let late = unguarded && node.guard.is_late(node.boot(now), node.settings.fence_reserve);
    late || thawed && (node.guard.fencing || node.thawed_at == now)
}
