//! E18: the winner of a failover is announced only if its timeline contains the position for which the members voted.

use super::{Fact, Invariant, REST};
use pgfo_events::{CandidacyKind, Decision};
use std::collections::BTreeMap;

pub(super) fn invariant() -> Invariant {
    let (mut voted_for, mut won_at) = (BTreeMap::new(), BTreeMap::new());
    Invariant::new("E18", REST, "an announced winner has all WAL with which it won", move |world, fact| {
        let Fact::Decided { member, decision } = fact else { return Ok(()) };
        match decision {
            Decision::VoteGranted { candidate, ask, position: Some(at), .. } => {
                voted_for.insert((*candidate, ask.term), at.lsn);
            }
            Decision::ElectionWon { term, kind: CandidacyKind::Failover, .. } => {
                won_at.extend(voted_for.remove_entry(&(*member, *term)));
            }
            Decision::PrimaryAnnounced(winner) => {
                let fork =
                    world.node(*member).postgres.as_ref().and_then(|p| world.histories.get(p.branch).parent);
                if let Some(((_, fork), claimed)) = fork.zip(won_at.remove(&(*member, winner.term)))
                    && fork < claimed
                {
                    return Err(format!("m{} won at {claimed}, but was promoted at {fork}", member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
