//! Q7: under the strict policy, no commit is acknowledged with fewer confirmations than an earlier commit had.
//!
//! The count starts over when the operator changes the policy or the members, or overrides an election. It is at most the number
//! of other voters that keep WAL. A commit is not checked while the operator has emptied the setting, or an exception of S2 applies.

use super::s2_one_writer::is_excepted;
use super::{COMMITS, Fact, Invariant};
use pgfo_events::{Decision, MemberId, SyncDecision, SyncPolicy};

pub(super) fn invariant() -> Invariant {
    // The policy of the last proposal, and the confirmations that a state in force has required under that policy.
    let (mut policy, mut reached) = (SyncPolicy::default(), 0);
    let says =
        "under the strict policy, no commit is acknowledged with fewer confirmations than earlier commits";
    Invariant::new("Q7", COMMITS, says, move |world, fact| {
        match fact {
            Fact::Decided { decision, .. } => match decision {
                Decision::QuorumCommit(SyncDecision::Proposed { state, .. }) if state.policy != policy => {
                    (policy, reached) = (state.policy, 0);
                }
                Decision::MembersCommitted(_) | Decision::OthersDeclaredGone { .. } => reached = 0,
                Decision::ElectionWon { kind, .. } if kind.is_by_name() => reached = 0,
                _ => {}
            },
            Fact::LogLost { .. }
                if world.nodes.iter().all(|n| n.view().is_none_or(|v| v.sync_state().is_none())) =>
            {
                reached = 0;
            }
            Fact::Acknowledged { commit, .. } if commit.by_hand || is_excepted(world, commit.member) => {}
            Fact::Acknowledged { commit, confirmations, .. } if policy.strict => {
                let settings = &world.node(commit.member).settings;
                let keeps_wal = |m: &MemberId| !settings.is_witness(*m) || world.node(*m).store.is_some();
                let possible = settings.others().filter(|m| settings.votes(*m)).filter(keeps_wal).count();
                reached = reached.min(u8::try_from(possible).unwrap_or(u8::MAX));
                if *confirmations < reached {
                    let member = commit.member.0;
                    return Err(format!(
                        "m{member} acknowledged with {confirmations} of {reached} confirmations"
                    ));
                }
                let view = world.node(commit.member).view().filter(|view| view.sync_state_is_in_force());
                let state = view.and_then(|view| view.sync_state()).filter(|state| state.policy == policy);
                reached = reached.max(state.map_or(0, |state| state.rule.count().min(policy.standbys)));
            }
            _ => {}
        }
        Ok(())
    })
}
