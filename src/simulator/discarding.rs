//! Simulates an automatic rejoin, which measures the diverged WAL and obeys the core's verdict (R4). The operator handles data
//! that the verdict protects.

use super::fact::Fact;
use super::postgres::BranchId;
use super::world::World;
use crate::core::Nanos;
use crate::events::loss::{DiscardVerdict, Divergence, Limit};
use crate::events::rejoin::RunId;
use crate::events::{Lsn, MemberId, Observation};
use pgfo_replay::WallNanos;
use std::sync::Arc;

/// A measured divergence that waits for the core's verdict.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    run: RunId,
    source: MemberId,
    found: Divergence,
}

impl World {
    /// Starts an automatic rejoin. Returns false if the scenario has no automatic rejoins, or if no WAL would be discarded.
    pub(super) fn rejoin_automatically(&mut self, id: MemberId, source: MemberId) -> bool {
        let Some(bytes) = self.scenario.rejoin_loss_max else { return false };
        let may =
            self.node(id).view().is_some_and(|view| view.settings.automatic && view.pauses.paused.is_none());
        let Some(found) = self.divergence(id, source).filter(|_| may) else { return false };
        let run = RunId(self.fresh());
        // The operator takes over if the previous attempt got no verdict.
        let mut unanswered = None;
        self.at_postgres(id, |p| unanswered = p.measured.replace(Measured { run, source, found }));
        let limit = Some(Limit { bytes, span: Nanos(0) });
        self.deliver_when_running(id, Observation::DivergenceMeasured { run, found: Arc::new(found), limit });
        unanswered.is_none()
    }

    pub(super) fn obey_verdict(&mut self, id: MemberId, run: RunId, verdict: DiscardVerdict) {
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        let Some(Measured { source, found, .. }) = p.measured.take_if(|measured| measured.run == run) else {
            return;
        };
        let (branch, end) = (p.branch, p.lsn);
        // The real command measures again once PostgreSQL has stopped.
        let primary = self.node(id).view().and_then(|view| view.primary());
        let unchanged = primary == Some(source) && self.divergence(id, source) == Some(found);
        if verdict != DiscardVerdict::Allowed || !unchanged {
            return self.ask_for_rejoin(source, id);
        }
        self.rejoin(id, run);
        if self.node(id).postgres.as_ref().is_some_and(|p| (p.branch, p.lsn) != (branch, end)) {
            let bytes = end.bytes_since(found.fork);
            self.fact(Fact::DiscardedAutomatically { member: id, branch, bytes });
        }
    }

    /// Returns the WAL of `id` that `source` lacks. Every simulated write is a commit, and has no timestamp.
    fn divergence(&self, id: MemberId, source: MemberId) -> Option<Divergence> {
        let (own, theirs) = (self.node(id).postgres.as_ref()?, self.node(source).postgres.as_ref()?);
        let fork = self.fork_between(own.branch, own.lsn, theirs.branch).min(theirs.lsn);
        let line = self.histories.get(own.branch);
        (own.lsn > fork).then(|| Divergence {
            system_id: own.system_id(),
            timeline: line.timeline,
            timeline_begin: line.parent.map_or(Lsn(0), |(_, at)| at),
            fork,
            committed_bytes: own.lsn.bytes_since(fork),
            transactions: 1,
            commit_times: Some((WallNanos(0), WallNanos(0))),
            complete: !own.spoilt,
        })
    }

    /// Returns the last position that the history of `tip` shares with data that ends at `end` on `branch`.
    fn fork_between(&self, branch: BranchId, end: Lsn, tip: BranchId) -> Lsn {
        match (self.histories.shared(branch, tip), self.histories.get(branch).parent) {
            (Some(until), _) => until.min(end),
            (None, Some((parent, at))) => self.fork_between(parent, at, tip),
            (None, None) => Lsn(0),
        }
    }
}
