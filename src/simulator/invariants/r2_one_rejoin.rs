//! R2: members rejoin one at a time. Reports can be lost or late, so only those in the member's own log count.

use super::{Fact, Invariant, REST};
use pgfo_events::rejoin::{News, SILENCE_MAX, Step};
use pgfo_events::{Decision, Event, Message, Observation};
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    let says = "no automatic rejoin starts while another member reports that its rejoin is changing data";
    Invariant::new("R2", REST, says, |world, fact| {
        let Fact::Decided { member, decision: Decision::AutomaticRejoinOrdered { .. } } = fact else {
            return Ok(());
        };
        let node = world.node(*member);
        let Some(now) = node.view().map(|view| view.now) else { return Ok(()) };
        // Only the latest report of each member counts.
        let mut reporters = BTreeSet::new();
        for record in node.log.records.iter().rev().take_while(|r| now.nanos_since(r.boot) < SILENCE_MAX.0) {
            match &record.event {
                // A role that was restarted or rebuilt has missed reports.
                Event::Observed(Observation::ProcessStarted(_))
                | Event::Decided(Decision::RoleFailed { .. }) => {
                    break;
                }
                Event::Observed(Observation::MessageReceived {
                    from,
                    message: Message::RejoinReported(report),
                    ..
                }) if reporters.insert(*from)
                    && matches!(report.news, News::Step(step) if step != Step::Start) =>
                {
                    return Err(format!("m{} starts a rejoin during the rejoin of m{}", member.0, from.0));
                }
                _ => {}
            }
        }
        Ok(())
    })
}
