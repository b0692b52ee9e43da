//! S11: replaying the log reproduces every recorded decision.

use super::{AT_END, Invariant};
use pgfo_core::roles;
use pgfo_replay::Auditor;

/// An audit costs as much as the run itself, so only one in this many seeds is audited.
const ONE_SEED_IN: u64 = 8;

pub(super) fn invariant() -> Invariant {
    Invariant::new("S11", AT_END, "replaying the event log reproduces every recorded decision", |world, _| {
        let is_audited = world.scenario.seed.is_multiple_of(ONE_SEED_IN);
        for node in world.nodes.iter().filter(|_| is_audited) {
            let mut auditor = Auditor::new(roles(&node.settings));
            let mut found = Vec::new();
            for batch in node.log.records.chunk_by(|_, next| next.cause.is_some()) {
                auditor.check(batch, &mut found);
                if let Some(d) = found.first() {
                    return Err(format!("m{}: {d:?}", node.id.0));
                }
            }
        }
        Ok(())
    })
}
