//! Tracks the commits that quorum commit has to preserve, and the exceptions to that guarantee (`docs/testing.md` lists
//! them). A commit stands for all earlier commits of its history, so one position per branch is enough.

use super::s2_one_writer::is_excepted;
use super::{Fact, Fault, World};
use crate::fact::Commit;
use crate::postgres::{BranchId, Postgres};
use pgfo_events::{
    CandidacyKind, Decision, Event, Lsn, MemberId, Record, SyncDecision, SyncRule, SyncVersion,
};
use std::collections::{BTreeMap, BTreeSet};

/// The commits that must survive.
#[derive(Default)]
pub(super) struct Ledger {
    commits: BTreeMap<BranchId, Lsn>,
    /// The branch on which the guarantee began. It is `None` while there is no guarantee.
    base: Option<BranchId>,
    /// The guarantee begins once a later synchronous state of quorum commit is in force.
    void_until: SyncVersion,
    /// The members that the operator has named with `--accept-data-loss`.
    named: BTreeSet<MemberId>,
    /// The position from which a standby last went back unnoticeably. Its confirmations may still be in transit.
    restored: Option<(BranchId, Lsn)>,
    /// Whether a pause has taken effect, and no state has relied on the standbys since (Q6).
    is_paused: bool,
}

impl Ledger {
    /// Adds a commit, unless an exception applies to it.
    pub(super) fn add(&mut self, world: &World, commit: &Commit) {
        let view = world.node(commit.member).view().filter(|view| view.sync_state_is_in_force());
        let state = view.and_then(|view| view.sync_state());
        let state = state.filter(|state| state.primary == commit.member && state.version > self.void_until);
        // No member can know of the operator's change before the primary's daemon has found it.
        if commit.by_hand && !self.is_paused && state.is_none_or(|state| state.rule != SyncRule::ALONE) {
            return;
        }
        if self.restored.is_some_and(|(branch, had)| commit.branch == branch && commit.lsn <= had) {
            return;
        }
        self.base = self.base.or(state.map(|_| commit.branch));
        if self.base.is_some_and(|base| world.histories.shared(base, commit.branch).is_some()) {
            self.insert(world, commit.branch, commit.lsn);
        }
    }

    fn insert(&mut self, world: &World, branch: BranchId, lsn: Lsn) {
        match world.histories.get(branch).parent {
            Some((parent, at)) if lsn <= at => self.insert(world, parent, lsn),
            _ => {
                let known = self.commits.entry(branch).or_default();
                *known = lsn.max(*known);
            }
        }
    }

    /// Applies the exceptions that a fact brings, and checks that a writable primary has every commit.
    pub(super) fn check(&mut self, world: &World, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Decided { member, decision } => self.note(*member, decision),
            Fact::FaultBegan(timed) => {
                if let Fault::AdoptWithLoss { member, .. } = timed.fault {
                    self.named.insert(member);
                }
            }
            Fact::LogLost { .. } if !is_remembered(world) => self.void(SyncVersion::default()),
            Fact::BackupRestored { branch, lsn, had, is_noticeable: false } => {
                self.restored = Some((*branch, *had));
                for (own, end) in std::mem::take(&mut self.commits) {
                    self.insert(world, own, world.fork_between(own, end, *branch).min(*lsn));
                }
            }
            Fact::WritabilityChanged | Fact::Settled => {
                // Without fencing, a replaced primary keeps running beside its successor.
                let writers = world.writers().into_iter().filter(|id| !is_excepted(world, *id));
                let newest = writers.max_by_key(|id| world.node(*id).postgres.as_ref().map(|p| p.branch));
                return newest.map_or(Ok(()), |id| self.is_complete(world, id));
            }
            _ => {}
        }
        Ok(())
    }

    fn note(&mut self, member: MemberId, decision: &Decision) {
        match decision {
            Decision::QuorumCommit(SyncDecision::Proposed { state, .. }) => {
                self.is_paused &= state.rule == SyncRule::ALONE;
                if !state.policy.is_quorum() && state.version > self.void_until {
                    self.void(state.version);
                }
            }
            Decision::ElectionWon { term, kind, .. }
                if *kind == CandidacyKind::NewHistory
                    || kind.is_by_name() && self.named.contains(&member) =>
            {
                self.void(SyncVersion { term: *term, number: 0 });
            }
            Decision::PauseConfirmed { .. } => self.is_paused = true,
            _ => {}
        }
    }

    fn void(&mut self, until: SyncVersion) {
        self.commits.clear();
        (self.base, self.void_until) = (None, until);
    }

    fn is_complete(&self, world: &World, id: MemberId) -> Result<(), String> {
        let Some(p) = world.node(id).postgres.as_ref().filter(|p| Postgres::is_writable(p)) else {
            return Ok(());
        };
        for (branch, lsn) in &self.commits {
            if world.histories.shared(*branch, p.branch).is_none_or(|until| until.min(p.lsn) < *lsn) {
                let timeline = world.histories.get(*branch).timeline;
                return Err(format!(
                    "m{} accepts writes without the commit at {lsn} of timeline {timeline}",
                    id.0
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether any log still contains a synchronous state. Otherwise the cluster counts as a new one.
fn is_remembered(world: &World) -> bool {
    world.tracks_commits && world.nodes.iter().any(|node| has_sync_state(&node.log.records))
}

pub(super) fn has_sync_state(records: &[Record]) -> bool {
    records.iter().any(|record| {
        matches!(
            record.event,
            Event::Decided(Decision::QuorumCommit(SyncDecision::Proposed { .. } | SyncDecision::Adopted(_)))
        )
    })
}
