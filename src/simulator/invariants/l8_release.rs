//! L8: a lease is released only after the instance has stopped accepting writes, and the release ends the tenure. No request
//! for a term is granted if the holder sent it after releasing that term.
//!
//! A lease holder that ran for a higher term without success keeps the votes that it received, because its lease counts them
//! (E9).
//!
//! A release that was lost from the log, because the process exited before the flush, does not count: it was never sent.
//!
//! Requests are ordered by the process that sent them, and by their number only within one process. A log that was rolled back
//! continues from a lower number, and a voter may still grant a request of an earlier process.

use super::{Fact, GRANTS, Invariant};
use pgfo_events::{Decision, MemberId, Message, Term};
use std::collections::BTreeMap;

/// A release.
struct Release {
    term: Term,
    /// The process that released the lease, and the number of its last request before the release.
    process: usize,
    number: u64,
    /// The number of records in the log before the release.
    behind: usize,
}

pub(super) fn invariant() -> Invariant {
    // The processes of each member, in the order in which they started, and the member's releases.
    let mut processes: BTreeMap<MemberId, Vec<u64>> = BTreeMap::new();
    let mut released: BTreeMap<MemberId, Vec<Release>> = BTreeMap::new();
    let says = "a lease is released only after the instance has stopped accepting writes, and its term is never requested again";
    Invariant::new("L8", GRANTS, says, move |world, fact| {
        // A process whose start was not observed counts as the latest.
        let which = |processes: &BTreeMap<MemberId, Vec<u64>>, member, nonce| {
            let seen = processes.get(member).and_then(|all| all.iter().position(|n| *n == nonce));
            seen.unwrap_or(usize::MAX)
        };
        match fact {
            Fact::Decided { member, decision: Decision::CandidacyClosed { term, .. } }
                if world
                    .node(*member)
                    .view()
                    .is_some_and(|view| view.leadership.tenure.is_some() && view.lease_is_valid()) =>
            {
                return Err(format!(
                    "m{} gave up its votes for term {term} while its lease was valid",
                    member.0
                ));
            }
            Fact::Decided { member, decision: Decision::LeaseReleased { term, last_number } } => {
                if world.writers().contains(member) {
                    return Err(format!(
                        "m{} released its lease for term {term}, but still accepts writes",
                        member.0
                    ));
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
                        "m{} released its lease for term {} and then requested term {}, which m{} granted",
                        to.0, release.term, ask.term, from.0
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
