//! S5: no effect of a binding decision before the decision is durable.
//!
//! Which deeds bind is listed here and where they are performed, apart from what the core says that needs
//! a flush. Of grants only the first of a term has to be on the disk (L5).

use super::{Fact, GRANTS, Invariant};
use crate::events::{Decision, Event, MemberId, Message, Term};
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    // The first grants that were found on the disk.
    let mut found: BTreeSet<(MemberId, MemberId, Term)> = BTreeSet::new();
    let says = "no effect of a binding decision before the decision is durable";
    Invariant::new("S5", GRANTS, says, move |world, fact| {
        match fact {
            Fact::EffectTooEarly { member, what } => return Err(format!("m{}: {what}", member.0)),
            Fact::LogLost { member, .. } => found.retain(|(from, ..)| from != member),
            Fact::Sent { from, to, message: Message::LeaseGranted(ask) } => {
                if found.contains(&(*from, *to, ask.term)) {
                    return Ok(());
                }
                let log = &world.node(*from).log;
                // What is looked for is mostly near the end.
                let is_on_disk = log.records.iter().take(log.flushed).rev().any(|r| match &r.event {
                    Event::Decided(Decision::LeaseGranted { to: holder, ask: a, .. }) => {
                        holder == to && a.term == ask.term
                    }
                    Event::Decided(Decision::VoteGranted { candidate, ask: a, .. }) => {
                        candidate == to && a.term == ask.term
                    }
                    _ => false,
                });
                if !is_on_disk {
                    let grants = format!("m{} grants m{} term {}", from.0, to.0, ask.term);
                    return Err(format!("{grants}, and nothing of it is on its disk"));
                }
                found.insert((*from, *to, ask.term));
            }
            _ => {}
        }
        Ok(())
    })
}
