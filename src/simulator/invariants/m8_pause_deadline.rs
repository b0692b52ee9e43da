//! M8: an operator's pause ends at its deadline, whatever the state of the primary's PostgreSQL instance is.
//!
//! Time is counted in the primary's heartbeats, so a daemon that is down or suspended is not checked.

use super::{Fact, Hearing, Invariant};
use pgfo_events::{Message, PauseId};
use pgfo_replay::WallNanos;
use std::collections::BTreeSet;

/// This limit is far more heartbeats than a pause waits for PostgreSQL after its deadline.
const OVERDUE_MAX: usize = 30;

pub(super) fn invariant() -> Invariant {
    // The lease requests that were sent after the deadline of a pause.
    let mut overdue: BTreeSet<(PauseId, u64)> = BTreeSet::new();
    let says = "a pause ends at its deadline while the primary's daemon runs";
    Invariant::new("M8", &[Hearing::Renewal], says, move |world, fact| {
        let Fact::Sent { from, message: Message::RenewalRequested(ask), .. } = fact else { return Ok(()) };
        let node = world.node(*from);
        let Some(view) = node.daemon.as_ref().map(|daemon| daemon.roles.promoter_view()) else {
            return Ok(());
        };
        let Some(pause) = view.pauses.paused.filter(|_| view.hands_off()) else { return Ok(()) };
        // After a reboot the deadline depends on the wall clock, and that case is not checked.
        let is_over = view.planned_pause_over_for(WallNanos(i64::MIN)).is_some();
        if !is_over || view.health.log_stalled || view.health.quarantined || node.is_poisoned(world.now()) {
            overdue.retain(|(of, _)| *of != pause);
            return Ok(());
        }
        overdue.insert((pause, ask.number));
        match overdue.iter().filter(|(of, _)| *of == pause).count() > OVERDUE_MAX {
            true => Err(format!("m{} is still paused {OVERDUE_MAX} heartbeats after the deadline", from.0)),
            false => Ok(()),
        }
    })
}
