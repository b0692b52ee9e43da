//! S6: the position of the promoted standby is at least that of every voter that elected it.
//!
//! The check skips a voter that recorded a loss (E7) or had no running PostgreSQL instance. WAL that a voter has past an
//! announced fork is already lost, and a history that was never announced does not count (E3).

use super::{Fact, Invariant, REST};
use crate::postgres::BranchId;
use pgfo_events::{CandidacyKind, Decision, MemberId, SyncDecision, Term};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // Whether each vote compared a position, and the term in which each branch was first announced.
    let mut votes: BTreeMap<(MemberId, Term), bool> = BTreeMap::new();
    let mut announced: BTreeMap<BranchId, Term> = BTreeMap::new();
    let mut proven = BTreeSet::new();
    let says = "the promoted standby has at least as much WAL as every voter that elected it";
    Invariant::new("S6", REST, says, move |world, fact| {
        let Fact::Decided { member, decision } = fact else { return Ok(()) };
        match decision {
            Decision::VoteGranted { ask, own, loss_bytes, .. } => {
                votes.insert((*member, ask.term), own.is_some() && *loss_bytes == 0);
            }
            Decision::ElectionWon { term, voters, kind: CandidacyKind::Failover, .. } => {
                let Some(winner) = &world.node(*member).postgres else { return Ok(()) };
                for voter in voters.iter().filter(|v| *v != member) {
                    let counts = votes.get(&(*voter, *term)).copied().unwrap_or(false);
                    let Some(p) = world.node(*voter).postgres.as_ref().filter(|_| counts) else { continue };
                    // E16: the winner's own promotion that was never announced counts as the timeline that it left.
                    let left = |b| world.histories.get(b).parent.map(|(parent, _)| parent);
                    let lines = |b| std::iter::successors(Some(b), |b| left(*b));
                    let opened = |b| lines(b).find_map(|b| announced.get(&b).copied()).unwrap_or_default();
                    // Q13: a proven winner may skip a timeline. Q3 and Q8 check that it had no commit.
                    if opened(p.branch) > opened(winner.branch) && !proven.contains(&(*member, *term)) {
                        return Err(format!("voter m{} is on a newer history than the winner", voter.0));
                    }
                    if p.branch == winner.branch && p.intact_until() > winner.lsn {
                        let won = format!("m{} won at position {}", member.0, winner.lsn);
                        return Err(format!("{won}, but its voter m{} is at {}", voter.0, p.lsn));
                    }
                }
            }
            Decision::QuorumCommit(SyncDecision::Proven(proof)) => _ = proven.insert((*member, proof.term)),
            Decision::PrimaryAnnounced(a) => {
                if let Some(p) = &world.node(*member).postgres {
                    announced.entry(p.branch).or_insert(a.term);
                }
            }
            _ => {}
        }
        Ok(())
    })
}
