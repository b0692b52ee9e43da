//! I4: a primary that runs but does not serve clients is replaced, if a standby can take over. Any other instance that
//! accepts no new session is restarted, if that helps.
//!
//! The invariant counts only the time in which the member's daemon was able to act, and knew of a standby and a quorum or of no
//! reason against a restart.

use super::{Hearing, Invariant};
use crate::node::Node;
use crate::serving::NOT_SERVING_MAX;
use crate::time::SimNanos;
use pgfo_core::Nanos;
use pgfo_events::MemberId;
use std::collections::BTreeMap;

/// The time allowed for the probe that detects the failure, and for the fence.
const SLACK: Nanos = Nanos::from_millis(6_000);

pub(super) fn invariant() -> Invariant {
    // Since when each member's PostgreSQL instance has failed to serve clients although it could be replaced or restarted.
    let mut failing: BTreeMap<MemberId, SimNanos> = BTreeMap::new();
    let says = "an instance that runs but does not serve clients is replaced or restarted, if that helps";
    // Every primary requests a renewal with each heartbeat.
    Invariant::new("I4", &[Hearing::Renewal, Hearing::Rest], says, move |world, _| {
        let strikes = |n: &Node| n.postgres.as_ref().is_some_and(|p| p.unserved.is_some());
        if !world.nodes.iter().any(strikes) {
            return Ok(());
        }
        let now = world.now();
        for node in &world.nodes {
            if !fails(node, now) {
                failing.remove(&node.id);
                continue;
            }
            let lasted = now.since(*failing.entry(node.id).or_insert(now)).0;
            if lasted > NOT_SERVING_MAX.0 + SLACK.0 {
                return Err(format!(
                    "m{} has not served clients for {} s, but was neither replaced nor restarted",
                    node.id.0,
                    lasted / 1_000_000_000
                ));
            }
        }
        Ok(())
    })
}

fn fails(node: &Node, now: SimNanos) -> bool {
    let Some(p) = node.postgres.as_ref().filter(|p| p.unserving(now).is_some() && !p.is_halted(now)) else {
        return false;
    };
    // The faults that prevent the daemon from detecting the failure or from acting on it.
    let hampered = [
        node.daemon_frozen_until(),
        node.log.full_until,
        node.log.slow.0,
        node.log.slow_flush_until,
        node.slow_answers.1,
        node.no_descriptors_until,
        node.stubborn_until,
        p.crowded_until,
        p.locked_until,
        node.losing.iter().map(|(_, _, until)| *until).max().unwrap_or_default(),
    ];
    let acts =
        hampered.into_iter().all(|until| now >= until) && !node.is_poisoned(now) && !node.guard.fencing;
    let leads = |l: &pgfo_core::MemberView| {
        l.leadership.tenure.is_some() && l.leadership.tenure == Some(l.announced_term())
    };
    // An election may postpone the restart.
    let is_due = |view: &pgfo_core::MemberView| {
        view.restart_due().is_ok_and(|due| view.now >= due) && !view.primary_status.verdict.is_down()
    };
    acts && node
        .view()
        .is_some_and(|view| leads(view) && p.is_writable() && view.can_be_replaced() || is_due(view))
}
