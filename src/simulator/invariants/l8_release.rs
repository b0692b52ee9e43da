//! L8: a release comes when nothing writes any more, and ends the tenure: nobody is granted a term that its
//! holder asked for after releasing it.
//!
//! Who stood above its own lease in vain keeps the votes that it got: that lease counts them (E9).
//!
//! A release that the log has lost again, because its process ended before the flush, was none: nobody was told.
//!
//! What was asked when is told by the process that asked, and only within it by the request's number: a log that was
//! rolled back counts on from a lower one, and a voter may still grant what an earlier process had asked for.

use super::{Fact, GRANTS, Invariant};
use crate::events::{Decision, MemberId, Message, Term};
use std::collections::BTreeMap;

/// A release.
struct Release {
    term: Term,
    /// Which process released, and the number of its last request before.
    process: usize,
    number: u64,
    /// How many records the log held before it.
    behind: usize,
}

pub(super) fn invariant() -> Invariant {
    // The processes of each member, in the order of their starts, and its releases.
    let mut processes: BTreeMap<MemberId, Vec<u64>> = BTreeMap::new();
    let mut released: BTreeMap<MemberId, Vec<Release>> = BTreeMap::new();
    let says =
        "a tenure is released only once nothing writes any more, and its term is never asked for again";
    Invariant::new("L8", GRANTS, says, move |world, fact| {
        // One that was not seen to start is the latest.
        let which = |processes: &BTreeMap<MemberId, Vec<u64>>, member, nonce| {
            let seen = processes.get(member).and_then(|all| all.iter().position(|n| *n == nonce));
            seen.unwrap_or(usize::MAX)
        };
        match fact {
            Fact::Decided { member, decision: Decision::CandidacyClosed { term, .. } }
                if world.node(*member).view().is_some_and(|l| l.tenure.is_some() && l.lease_stands()) =>
            {
                return Err(format!("m{} gives up its votes of term {term} under its lease", member.0));
            }
            Fact::Decided { member, decision: Decision::LeaseReleased { term, last_number } } => {
                if world.writers().contains(member) {
                    return Err(format!("m{} releases term {term}, and still accepts writes", member.0));
                }
                let node = world.node(*member);
                let nonce = node.daemon.as_ref().map_or(0, |d| d.process.nonce);
                let (process, behind) = (which(&processes, member, nonce), node.log.records.len());
                let release = Release { term: *term, process, number: *last_number, behind };
                released.entry(*member).or_default().push(release);
            }
            Fact::DaemonStarted { member, .. } => {
                let nonce = world.node(*member).daemon.as_ref().map(|d| d.process.nonce);
                processes.entry(*member).or_default().extend(nonce);
            }
            Fact::DaemonEnded { member, .. } => {
                let kept = world.node(*member).log.records.len();
                released.entry(*member).or_default().retain(|r| r.behind < kept);
            }
            Fact::LogLost { member, .. } => {
                released.remove(member);
            }
            Fact::Sent { from, to, message: Message::LeaseGranted(ask) | Message::VoteGranted(ask) } => {
                let asked = (which(&processes, to, ask.process.nonce), ask.number);
                let before = |r: &&Release| ask.term <= r.term && asked > (r.process, r.number);
                if let Some(release) = released.get(to).and_then(|all| all.iter().find(before)) {
                    return Err(format!(
                        "m{} released term {}, asked for term {} afterwards, and m{} granted it",
                        to.0, release.term, ask.term, from.0
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
