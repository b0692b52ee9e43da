//! S8: a member that may have forgotten neither votes nor grants until it is registered anew.

use super::memory::Memory;
use super::{Fact, GRANTS, Invariant};
use crate::events::{Decision, MemberId, Message};
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    let (mut forgot, mut told) = (BTreeSet::<MemberId>::new(), BTreeSet::new());
    let mut rosters = false;
    // Once nobody remembers, there is nothing left that a vote could contradict: the first adoption of such a cluster
    // is a first one.
    let mut memory = Memory::default();
    let says = "a member that may have forgotten neither votes nor grants until it is registered anew";
    Invariant::new("S8", GRANTS, says, move |world, fact| {
        memory.note(world, fact);
        match fact {
            // What nobody can notice by itself counts once a peer has told it, and it came back (M1).
            Fact::LogLost { member, noticed: true } => {
                forgot.insert(*member);
            }
            Fact::DaemonStarted { member, .. } if told.remove(member) => {
                forgot.insert(*member);
            }
            Fact::Decided { member, decision: Decision::RollbackDetected { .. } } => {
                told.insert(*member);
            }
            Fact::Decided { decision, .. } if let Some(roster) = decision.committed_roster() => {
                rosters = true;
                let registered = |m: MemberId| roster.incarnations.get(usize::from(m.0)).copied().flatten();
                forgot.retain(|m| registered(*m) != Some(world.node(*m).log.incarnation));
            }
            Fact::Sent {
                from,
                message: message @ (Message::VoteGranted(_) | Message::LeaseGranted(_)),
                ..
            } if rosters && memory.is_left() && forgot.contains(from) => {
                return Err(format!("m{} lost its log, and binds itself: {message:?}", from.0));
            }
            _ => {}
        }
        Ok(())
    })
}
