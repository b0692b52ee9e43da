//! Simulates the jobs of an automatic rejoin, which measures the diverged WAL and obeys the core's verdict (R4). This module
//! makes no decisions.

use super::fact::Fact;
use super::postgres::BranchId;
use super::queue::Happening;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::{Nanos, RejoinJob};
use pgfo_events::loss::{DiscardVerdict, Divergence};
use pgfo_events::rejoin::{News, Outcome, RejoinReport, RunId};
use pgfo_events::{Lsn, MemberId, Observation, RejoinCheck, Term};
use pgfo_replay::WallNanos;
use std::sync::Arc;

/// An automatic rejoin fails unless the standby streams within this time.
pub(super) const REJOIN_MAX: Nanos = Nanos::from_millis(12_000);
pub(super) const POLL: Nanos = Nanos::from_millis(500);

/// A measured divergence that waits for the core's verdict.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    run: RunId,
    source: MemberId,
    found: Divergence,
}

impl World {
    pub(super) fn run_rejoin_job(&mut self, id: MemberId, job: RejoinJob) {
        match job {
            // No simulated standby delays replay, and a simulated rejoin replaces the data in one step.
            RejoinJob::Check => {
                let runs = self.node(id).postgres.as_ref().is_some_and(|p| p.lives());
                let check = RejoinCheck { interrupted: false, replay_delay: runs.then_some(Nanos(0)) };
                self.deliver_when_running(id, Observation::RejoinChecked(check));
            }
            RejoinJob::Rejoin { term, run } => {
                self.rejoin_automatically(id, run);
                let started = self.now();
                self.for_daemon(id, POLL, Happening::RejoinPoll { term, run, started });
            }
            RejoinJob::CountLoss { term } => {
                let source = self.rejoin_source(id);
                if let Some(found) = source.and_then(|source| self.divergence(id, source)) {
                    let (run, found) = (RunId(self.fresh()), Arc::new(found));
                    self.deliver_when_running(
                        id,
                        Observation::DivergenceMeasured { run, found, limit: None },
                    );
                }
                let succeeded = source.is_some();
                self.deliver_when_running(id, Observation::LossCountCompleted { term, succeeded });
            }
        }
    }

    /// Asks the core for a verdict, unless no WAL would be discarded.
    fn rejoin_automatically(&mut self, id: MemberId, run: RunId) {
        let Some(source) = self.rejoin_source(id) else { return };
        let Some(found) = self.divergence(id, source) else { return self.rejoin(id, run) };
        self.at_postgres(id, |p| p.measured = Some(Measured { run, source, found }));
        let limit = self.scenario.rejoin_settings().map(|settings| settings.limit);
        self.deliver_when_running(id, Observation::DivergenceMeasured { run, found: Arc::new(found), limit });
    }

    /// Ends an automatic rejoin once the standby streams, or its time is up.
    pub(super) fn rejoin_poll(&mut self, id: MemberId, term: Term, run: RunId, started: SimNanos) {
        let succeeded = self.has_rejoined(id);
        if !succeeded && self.now().since(started) < REJOIN_MAX {
            return self.for_daemon(id, POLL, Happening::RejoinPoll { term, run, started });
        }
        self.at_postgres(id, |p| p.measured = None);
        let why = (!succeeded).then(|| "the standby does not stream".to_owned());
        let result = News::Result(Outcome { streams: succeeded, why, ..Outcome::default() });
        self.deliver_when_running(id, Observation::RejoinReported(Arc::new(RejoinReport::new(run, result))));
        self.deliver_when_running(id, Observation::AutomaticRejoinCompleted { term, succeeded });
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
            return;
        }
        self.rejoin(id, run);
        if self.node(id).postgres.as_ref().is_some_and(|p| (p.branch, p.lsn) != (branch, end)) {
            let bytes = end.bytes_since(found.fork);
            self.fact(Fact::DiscardedAutomatically { member: id, branch, fork: found.fork, bytes });
        }
    }

    /// Returns the WAL of `id` that `source` lacks. Every simulated write is a commit, and has no timestamp.
    fn divergence(&self, id: MemberId, source: MemberId) -> Option<Divergence> {
        let (own, theirs) = (self.node(id).postgres.as_ref()?, self.node(source).postgres.as_ref()?);
        let fork = self.fork_between(own.branch, own.lsn, theirs.branch).min(theirs.lsn);
        let line = self.histories.get(own.branch);
        let has_commits = own.lsn > fork;
        // A promotion writes a record on its new timeline, even if no client does.
        let has_own_timeline = self.histories.shared(own.branch, theirs.branch).is_none();
        (has_commits || has_own_timeline).then(|| Divergence {
            system_id: own.system_id(),
            timeline: line.timeline,
            timeline_begin: line.parent.map_or(Lsn(0), |(_, at)| at),
            fork,
            committed_bytes: own.lsn.bytes_since(fork),
            transactions: has_commits.into(),
            commit_times: has_commits.then_some((WallNanos(0), WallNanos(0))),
            complete: !own.spoilt,
        })
    }

    /// Returns the last position that the history of `tip` shares with data that ends at `end` on `branch`.
    pub(super) fn fork_between(&self, branch: BranchId, end: Lsn, tip: BranchId) -> Lsn {
        match (self.histories.shared(branch, tip), self.histories.get(branch).parent) {
            (Some(until), _) => until.min(end),
            (None, Some((parent, at))) => self.fork_between(parent, at, tip),
            (None, None) => Lsn(0),
        }
    }
}
