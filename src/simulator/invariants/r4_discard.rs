//! R4: no automatic action discards more than the configured bound, or WAL of a timeline that no elected primary wrote. With quorum
//! commit, the bound does not apply to WAL that has no acknowledged commit.

use super::{COMMITS, Fact, Invariant};
use crate::postgres::BranchId;
use pgfo_events::Decision;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn invariant() -> Invariant {
    // The first timeline, and every timeline that the winner of an election has created.
    let mut elected = BTreeSet::from([BranchId(0)]);
    let mut winners = BTreeSet::new();
    let says = "no automatic action discards more WAL than the configured limit";
    let mut acknowledged = BTreeMap::new();
    Invariant::new("R4", COMMITS, says, move |world, fact| {
        match fact {
            Fact::Decided { member, decision: Decision::ElectionWon { .. } } => {
                winners.insert(*member);
            }
            Fact::Promoted { member, .. } if winners.contains(member) => {
                elected.extend(world.node(*member).postgres.as_ref().map(|p| p.branch));
            }
            Fact::Acknowledged { commit, .. } if !commit.by_hand => {
                acknowledged.insert(commit.branch, commit.lsn);
            }
            // Q3 does not cover the commits that such a restore takes.
            Fact::BackupRestored { branch, is_noticeable: false, .. } => {
                acknowledged.remove(branch);
            }
            Fact::DiscardedAutomatically { member, branch, fork, bytes } => {
                let max = world.scenario.rejoin_loss_max.unwrap_or(0);
                let is_unacknowledged =
                    world.tracks_commits && acknowledged.get(branch).is_none_or(|at| at <= fork);
                if *bytes > max && !is_unacknowledged {
                    return Err(format!(
                        "m{} discarded {bytes} bytes automatically, but the limit is {max}",
                        member.0
                    ));
                }
                // After a log was lost, the member assumes that the timeline which its standby streams is the winner's.
                let past = world.past.of(*member);
                if !(elected.contains(branch) || past.is_impaired && past.log_lost_at.is_some()) {
                    return Err(format!("m{} discarded WAL that no elected primary wrote", member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
