//! M9: no member wins a failover with the vote of a member that has accepted its removal.

use super::{Fact, Invariant, REST};
use pgfo_events::{CandidacyKind, Decision, MemberId};

pub(super) fn invariant() -> Invariant {
    Invariant::new("M9", REST, "a member that is being removed is not elected", |world, fact| {
        let Fact::Decided {
            member,
            decision: Decision::ElectionWon { voters, kind: CandidacyKind::Failover, .. },
        } = fact
        else {
            return Ok(());
        };
        let accepted_removal = |voter: &&MemberId| {
            let pending = world.node(**voter).view().and_then(|view| view.pending_list());
            pending.and_then(|list| list.members.get(usize::from(member.0))).is_some_and(|m| m.removed)
        };
        match voters.iter().find(accepted_removal) {
            Some(voter) => Err(format!(
                "m{} won with the vote of m{}, which had accepted its removal",
                member.0, voter.0
            )),
            None => Ok(()),
        }
    })
}
