//! S5: a binding decision has no effect before it is durable.
//!
//! The binding effects are listed here and where they are performed, independently of the core's own list of decisions that
//! need a flush. Only the first grant of a term has to be on disk (L5).

use super::{Fact, GRANTS, Invariant};
use pgfo_events::{Decision, Event, MemberId, Message, Term};
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    // The first grants that were found on disk.
    let mut found: BTreeSet<(MemberId, MemberId, Term)> = BTreeSet::new();
    let says = "a binding decision has no effect before it is durable";
    Invariant::new("S5", GRANTS, says, move |world, fact| {
        match fact {
            Fact::EffectTooEarly { member, what } => {
                return Err(format!(
                    "m{} performed an effect before its decision was durable: {what}",
                    member.0
                ));
            }
            Fact::LogLost { member, .. } => found.retain(|(from, ..)| from != member),
            Fact::Sent { from, to, message: Message::LeaseGranted(ask) } => {
                if found.contains(&(*from, *to, ask.term)) {
                    return Ok(());
                }
                let log = &world.node(*from).log;
                // The record is usually near the end of the log.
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
                    let grants = format!("m{} granted m{} a lease for term {}", from.0, to.0, ask.term);
                    return Err(format!("{grants}, but has no record of that on disk"));
                }
                found.insert((*from, *to, ask.term));
            }
            _ => {}
        }
        Ok(())
    })
}
