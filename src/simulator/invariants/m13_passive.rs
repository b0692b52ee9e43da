//! M13: a member in a passive location does not run for election, unless the operator names it.

use super::{Fact, Invariant, REST};
use pgfo_events::{CandidacyKind, Decision};

pub(super) fn invariant() -> Invariant {
    Invariant::new("M13", REST, "no member of a passive location takes over by itself", |world, fact| {
        let Fact::Decided {
            member,
            decision: Decision::CandidacyOpened { kind: CandidacyKind::Failover, .. },
        } = fact
        else {
            return Ok(());
        };
        let list =
            world.node(*member).kept.as_ref().filter(|_| !world.past.of(*member).is_named(world.now()));
        if list.is_some_and(|list| list.is_passive(&list.members[usize::from(member.0)])) {
            return Err(format!("m{} runs for election although its location is passive", member.0));
        }
        Ok(())
    })
}
