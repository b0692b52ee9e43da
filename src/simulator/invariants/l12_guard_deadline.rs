//! L12: a restarted daemon does not fence for an expired lease while its guard holds a later deadline.

use super::{Fact, Invariant, REST};
use pgfo_events::{Decision, FenceReason};

pub(super) fn invariant() -> Invariant {
    let says =
        "a restarted daemon does not fence for an expired lease while its guard holds a later deadline";
    Invariant::new("L12", REST, says, |world, fact| {
        let Fact::Decided { member, decision } = fact else { return Ok(()) };
        let Decision::FenceOrdered { term, why: FenceReason::LeaseExpired } = decision else { return Ok(()) };
        let node = world.node(*member);
        let (Some(view), Some((armed_for, until))) = (node.view(), node.guard.armed()) else { return Ok(()) };
        let just_started = view.now.nanos_since(view.started_at) < view.settings.heartbeat_interval.0;
        // A daemon that has lost its guard, cannot identify its PostgreSQL, or had a role fail does not rely on the guard.
        let relies = view.health.unguarded_since.is_none()
            && !view.is_unidentified()
            && view.health.role_failures.is_none();
        let expired = view.leadership.lease.is_some_and(|lease| lease.until <= view.now);
        if just_started && relies && expired && armed_for == *term && until > view.now {
            return Err(format!(
                "m{} ordered a fence for term {term}, although its guard holds a later deadline",
                member.0
            ));
        }
        Ok(())
    })
}
