//! E19: once the primary has crashed on two hosts, a further crash does not move it. Only runs are checked whose faults are crashes
//! that lie well apart, and in which PostgreSQL is restarted quickly.

use super::{Fact, Fault, Invariant, REST};
use pgfo_core::RECURRENCE_WINDOW;
use pgfo_events::Decision;
use std::collections::BTreeSet;

const APART_MS: u64 = 20_000;
const RESTART_MAX_MS: u64 = 5_000;

pub(super) fn invariant() -> Invariant {
    let (mut struck, mut stays, mut last_ms, mut is_checked) = (BTreeSet::new(), None, 0, true);
    let says = "once the primary has crashed on two hosts, a further crash does not move it";
    Invariant::new("E19", REST, says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => {
                let crashed =
                    timed.fault.member().filter(|_| matches!(timed.fault, Fault::KillPostgres { .. }));
                let view = crashed.and_then(|member| world.node(member).view());
                is_checked &= view.is_some_and(|view| view.primary() == crashed)
                    && (last_ms + APART_MS..RECURRENCE_WINDOW.as_millis()).contains(&timed.at_ms)
                    && world.scenario.postgres_restart_ms.is_some_and(|ms| ms <= RESTART_MAX_MS);
                (stays, last_ms) = (crashed.filter(|_| is_checked && struck.len() >= 2), timed.at_ms);
                struck.extend(crashed);
            }
            // A daemon forgets its faults when it restarts.
            Fact::DaemonStarted { member, .. } => _ = struck.remove(member),
            Fact::Decided { member, decision: Decision::ElectionWon { .. } }
                if stays.is_some_and(|it| it != *member) =>
            {
                return Err(format!("m{} took over, although the crashes follow the primary", member.0));
            }
            _ => {}
        }
        Ok(())
    })
}
