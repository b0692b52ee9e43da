//! E14: a standby that lacks more than 16 MB of a reachable former primary's WAL does not take over while that primary
//! restarts.

use super::{Fact, Invariant, REST, World};
use crate::fault::Fault;
use crate::time::SimNanos;
use pgfo_core::{Nanos, RESTART_WAIT, TAKEOVER_GAP_MAX};
use pgfo_events::{CandidacyKind, Decision, MemberId};

/// Any other fault may prevent the members from reaching each other for this long after it ends.
const SETTLES: Nanos = Nanos::from_millis(30_000);

pub(super) fn invariant() -> Invariant {
    let (mut disturbed_until, mut written_at) = (SimNanos(0), SimNanos(0));
    let says = "a standby that lacks more than 16 MB of a reachable former primary's WAL does not take over";
    Invariant::new("E14", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => {
                if !world.writers().is_empty() {
                    written_at = world.now();
                }
                if !leaves_daemons_alone(&timed.fault) {
                    let ends = world.scenario.end_of(timed).max(world.now());
                    disturbed_until = disturbed_until.max(ends.plus(SETTLES));
                }
            }
            Fact::Decided {
                member,
                decision: Decision::ElectionWon { kind: CandidacyKind::Failover, .. },
            } => {
                // The former primary's clock may run 2 % fast.
                let awaited = world.now().since(written_at).0 < RESTART_WAIT.0 / 100 * 98;
                if awaited && world.now() > disturbed_until {
                    return judge(world, *member);
                }
            }
            _ => {}
        }
        Ok(())
    })
}

fn leaves_daemons_alone(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::LagStandby { .. }
            | Fault::BulkWrite { .. }
            | Fault::KillPrimary
            | Fault::KillPostgres { .. }
            | Fault::StopPostgres { .. }
            | Fault::RestartPostgres { .. }
            | Fault::TornRecord { .. }
            | Fault::ReceiverDies { .. }
            | Fault::Duplicate { .. }
    )
}

fn judge(world: &World, winner: MemberId) -> Result<(), String> {
    let node = world.node(winner);
    let Some(old) = node.view().and_then(|view| view.primary()).map(|m| world.node(m)) else { return Ok(()) };
    let Some((won, had)) = node.postgres.as_ref().zip(old.postgres.as_ref()) else { return Ok(()) };
    let intact = old.daemon.is_some() && world.past.of(old.id).knows_its_data();
    // Q3: with quorum commit, the proof decides which WAL the winner needs.
    let intact = intact && node.view().is_none_or(|view| view.binding_sync_state().is_none());
    let lacks = had.lsn.bytes_since(won.lsn);
    if intact && had.branch == won.branch && lacks > TAKEOVER_GAP_MAX {
        return Err(format!("m{} won although it lacks {lacks} bytes of the WAL of m{}", winner.0, old.id.0));
    }
    Ok(())
}
