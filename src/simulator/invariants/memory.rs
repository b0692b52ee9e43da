//! Tracks the members whose log still contains a roster or, before the first roster, a vote. When no such log is left, neither
//! a log nor a peer can provide information about an earlier term. The cluster then counts as a new one: its terms start over,
//! and earlier promises of its members no longer bind them (S8).

use super::{Fact, World};
use pgfo_events::{Decision, Event, MemberId, Record};
use std::collections::BTreeSet;

/// The members whose log contains a roster.
#[derive(Default)]
pub(super) struct Memory(BTreeSet<MemberId>);

impl Memory {
    /// Processes a fact. Returns whether the fact removed the last log that remembered a term.
    pub(super) fn note(&mut self, world: &World, fact: &Fact) -> bool {
        match fact {
            Fact::LogLost { member, .. } if world.node(*member).log.records.is_empty() => {
                let last = self.0.remove(member);
                self.0.is_empty() && (last || !any_vote(world))
            }
            // A crash discards records that were not flushed.
            Fact::DaemonEnded { member, .. } if self.0.contains(member) && !holds_roster(world, *member) => {
                self.0.remove(member);
                self.0.is_empty() && !any_vote(world)
            }
            Fact::Decided { member, decision } if names_roster(decision) => {
                self.0.insert(*member);
                false
            }
            _ => false,
        }
    }

    /// Returns whether the log of any member contains a roster.
    pub(super) fn is_left(&self) -> bool {
        !self.0.is_empty()
    }
}

fn holds_roster(world: &World, member: MemberId) -> bool {
    let roster = |r: &Record| matches!(&r.event, Event::Decided(decision) if names_roster(decision));
    world.node(member).log.records.iter().any(roster)
}

/// Returns whether the log of any member contains a vote, such as one from a first adoption that was not won.
fn any_vote(world: &World) -> bool {
    let vote = |r: &Record| matches!(&r.event, Event::Decided(Decision::VoteGranted { .. }));
    world.scenario.ids().any(|m| world.node(m).log.records.iter().any(vote))
}

fn names_roster(decision: &Decision) -> bool {
    decision.adopted_roster().or(decision.committed_roster()).is_some()
}
