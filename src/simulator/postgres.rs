//! Simulates a PostgreSQL instance: its data, which is a position in a tree of timeline histories, its processes and its WAL
//! receiver. This module makes no failover decisions.

use super::commits::Commits;
use super::fault::Unserving;
use super::frozen::Frozen;
use super::queue::Run;
use super::replay::Damage;
use super::serving::{UNDEFINED_FILE, Unserved};
use super::time::SimNanos;
use pgfo_core::{Plant, planted};
use pgfo_events::{Answer, Lsn, MemberId, ProbeFailure, ProbeReport, SignOfLife, SystemId, Timeline};

/// Identifies a branch: the timeline that one promotion created. Two branches can have the same timeline number (E3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BranchId(pub usize);

/// One branch in the tree of timeline histories.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Branch {
    pub timeline: Timeline,
    pub parent: Option<(BranchId, Lsn)>,
    /// Whether a server outside the cluster left the branch in the WAL archive (E13).
    pub stray: bool,
}

/// All branches that exist.
#[derive(Clone, Debug, Hash)]
pub struct Histories(Vec<Branch>);

/// How PostgreSQL behaves when a standby tries to stream from a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// The standby streams, and its history matches the source.
    Streams,
    /// The standby streams, but its data belongs to another history with the same timeline number and becomes corrupt.
    StreamsWrongly,
    /// The standby is past the fork. It reports "streaming" and loops without progress.
    PastFork,
}

impl Default for Histories {
    fn default() -> Self {
        Self(vec![Branch { timeline: Timeline(1), parent: None, stray: false }])
    }
}

impl Histories {
    /// Returns a branch.
    pub fn get(&self, id: BranchId) -> Branch {
        self.0[id.0]
    }

    /// Creates a branch by a promotion at the given position. PostgreSQL increments the timeline number that it knows.
    pub fn fork(&mut self, from: BranchId, at: Lsn) -> BranchId {
        let timeline = Timeline(self.get(from).timeline.0 + 1);
        self.begin(timeline, from, at)
    }

    /// Like [`Histories::fork`], with an archive that has the history file of every branch. The new branch gets the next unused
    /// timeline number.
    pub fn fork_archived(&mut self, from: BranchId, at: Lsn) -> BranchId {
        let mut timeline = Timeline(self.get(from).timeline.0 + 1);
        while self.0.iter().any(|known| known.timeline == timeline) {
            timeline.0 += 1;
        }
        self.begin(timeline, from, at)
    }

    /// Like [`Histories::fork_archived`], for a promotion of a server outside the cluster.
    pub fn fork_stray(&mut self, from: BranchId, at: Lsn) -> BranchId {
        let branch = self.fork_archived(from, at);
        self.0[branch.0].stray = true;
        branch
    }

    /// Returns each ancestor's timeline with the position at which the branch's history leaves it.
    pub fn history_file(&self, branch: BranchId) -> Vec<(Timeline, Lsn)> {
        let forks = std::iter::successors(self.get(branch).parent, |(parent, _)| self.get(*parent).parent);
        forks.map(|(parent, at)| (self.get(parent).timeline, at)).collect()
    }

    /// Returns the timeline that the daemon reads for data on a branch.
    pub fn timeline_read(&self, branch: BranchId) -> Timeline {
        match self.get(branch) {
            Branch { stray: true, parent: Some((parent, _)), .. }
                if planted(Plant::TimelineOfReceiverOnly) =>
            {
                self.get(parent).timeline
            }
            line => line.timeline,
        }
    }

    fn begin(&mut self, timeline: Timeline, from: BranchId, at: Lsn) -> BranchId {
        self.0.push(Branch { timeline, parent: Some((from, at)), stray: false });
        BranchId(self.0.len() - 1)
    }

    /// Returns whether the archive has WAL of another branch under the timeline number of this branch. The files that were
    /// archived first are kept, and a standby that follows this branch replays them.
    pub fn is_archived_as_another(&self, branch: BranchId) -> bool {
        self.0[..branch.0].iter().any(|known| known.timeline == self.get(branch).timeline)
    }

    /// Returns the last position of `branch` that is part of the history of `tip`. The result is `Lsn(u64::MAX)` for `tip`
    /// itself, and `None` if `branch` is not in that history.
    pub fn shared(&self, branch: BranchId, tip: BranchId) -> Option<Lsn> {
        let mut line = tip;
        let mut limit = Lsn(u64::MAX);
        loop {
            if line == branch {
                return Some(limit);
            }
            let (parent, at) = self.get(line).parent?;
            limit = limit.min(at);
            line = parent;
        }
    }

    /// Returns how PostgreSQL behaves when it streams from the source. PostgreSQL compares timeline numbers, not histories.
    pub fn fit(&self, branch: BranchId, lsn: Lsn, source: BranchId, source_lsn: Lsn) -> Fit {
        let number = self.get(branch).timeline;
        let mut line = source;
        let mut limit = source_lsn;
        loop {
            if self.get(line).timeline == number {
                return match (lsn <= limit, line == branch) {
                    (false, _) => Fit::PastFork,
                    (true, true) => Fit::Streams,
                    (true, false) => Fit::StreamsWrongly,
                };
            }
            let Some((parent, at)) = self.get(line).parent else { return Fit::PastFork };
            limit = at;
            line = parent;
        }
    }
}

/// A WAL receiver's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receiver {
    pub source: MemberId,
    pub run: Run,
    /// Whether the WAL receiver loops because the standby is past the fork.
    pub loops: bool,
    /// The WAL in transit, as the position that the standby will have when it arrives.
    pub on_its_way: Option<(BranchId, Lsn)>,
}

/// The state of the processes of a PostgreSQL instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Process {
    /// None.
    #[default]
    Down,
    /// The instance is starting up, and reports that to every client.
    Starting,
    Up,
}

/// A PostgreSQL.
#[derive(Clone, Debug, Default)]
pub struct Postgres {
    pub process: Process,
    /// The number of this start. Events for earlier starts are ignored.
    pub run: Run,
    /// The time of this start, in microseconds since 1970.
    pub started: i64,
    /// Whether the data directory contains `standby.signal`, the seal.
    pub signal: bool,
    pub in_recovery: bool,
    /// The branch that the data is on.
    pub branch: BranchId,
    /// The end of the instance's WAL.
    pub lsn: Lsn,
    /// The number of bytes of an incomplete record after `lsn`.
    pub torn: u64,
    /// Whether replay has reached the end of local WAL.
    pub replayed: bool,
    /// Whether a WAL receiver has run since the start.
    pub received: bool,
    /// The member that `primary_conninfo` points to.
    pub upstream: Option<MemberId>,
    pub receiver: Option<Receiver>,
    /// Whether pgfo has frozen the instance. It then runs no WAL receiver until it is ordered to follow (E2).
    pub held: bool,
    /// Whether a freeze was ordered and has not taken effect yet, so that the WAL receiver keeps streaming.
    pub freezes: bool,
    /// The suspension (SIGSTOP) of the daemon.
    pub frozen: Frozen,
    /// Whether the guard has stopped the processes (L14).
    pub suspended: bool,
    /// The instance must not be started before this time.
    pub stopped_until: SimNanos,
    /// Whether the standby grants no session, and how much too early the start time in its daemon's answers is (E21).
    pub sessionless: Option<i64>,
    /// The WAL lets no standby open for sessions until this time.
    pub sessionless_until: SimNanos,
    pub crowded_until: SimNanos,
    /// The instance refuses all logins until this time.
    pub locked_until: SimNanos,
    /// The instance's disk is full until this time.
    pub full_until: SimNanos,
    /// The fault that prevents the running instance from serving clients.
    pub unserved: Option<Unserved>,
    /// Whether the last report to the daemon was that the instance does not serve clients.
    pub unserved_reported: bool,
    /// The last run that was stopped for a switchover.
    pub stopped_cleanly: Option<Run>,
    /// The instance receives no WAL until this time.
    pub lags_until: SimNanos,
    /// The position that a slow replay has reached, and the time at which that replay catches up.
    pub slow_replay: Option<(Lsn, SimNanos)>,
    pub damage: Option<Damage>,
    /// Backends that outlived their postmaster may write until this time (D3).
    pub orphans_until: SimNanos,
    /// Whether the data is corrupt because the instance streamed from another history with the same timeline number.
    pub spoilt: bool,
    /// What a comparison of this data finds.
    pub verdict: pgfo_events::DataVerdict,
    /// The branch on which a comparison has found that the primary's timeline of the same ID is another one.
    pub marked: Option<BranchId>,
    /// Whether an instance of another cluster answers in place of this one.
    pub of_other_system: bool,
    /// The divergence that an automatic rejoin has submitted to the core (R4).
    pub measured: Option<super::automatic_rejoin::Measured>,
    pub commits: Commits,
}

/// The system identifier of every simulated cluster.
const SYSTEM: SystemId = SystemId(7_300_000_000_000_000_001);
const OTHER_SYSTEM: SystemId = SystemId(7_300_000_000_000_000_002);

impl Postgres {
    /// Creates a running PostgreSQL instance in a cluster where replication is already set up.
    pub fn running(primary: bool, upstream: Option<MemberId>, start: Run) -> Self {
        Self {
            process: Process::Up,
            run: start,
            started: Self::start_micros(start),
            signal: !primary,
            in_recovery: !primary,
            lsn: Lsn(0x0300_0000),
            replayed: true,
            received: !primary,
            upstream,
            ..Self::default()
        }
    }

    /// Returns the start time of a run.
    pub fn start_micros(run: Run) -> i64 {
        1_700_000_000_000_000 + i64::try_from(run).unwrap_or(0) * 1_000_000
    }

    /// Returns the start time by which the daemon knows the postmaster.
    pub(super) fn name(&self) -> i64 {
        self.started - self.sessionless.unwrap_or(0)
    }

    /// Ends all processes of the instance.
    pub fn end(&mut self, next: Run) {
        (self.process, self.run, self.receiver) = (Process::Down, next, None);
        (self.orphans_until, self.frozen, self.suspended) = (SimNanos(0), Frozen::default(), false);
        self.commits.waiting.clear();
        self.slow_replay = None;
        self.reach_damage();
    }

    /// Returns whether a fault or the guard has stopped the processes.
    pub fn is_halted(&self, now: SimNanos) -> bool {
        self.suspended || now < self.frozen.until
    }

    /// Returns whether the instance has any processes.
    pub fn lives(&self) -> bool {
        self.process != Process::Down
    }

    /// Returns whether the instance would accept a write, provided that it is not suspended.
    pub fn is_writable(&self) -> bool {
        self.process == Process::Up && !self.in_recovery
    }

    pub(super) fn system_id(&self) -> SystemId {
        if self.of_other_system { OTHER_SYSTEM } else { SYSTEM }
    }

    /// Returns the instance's response to a probe.
    pub fn answer(&self, histories: &Histories) -> Answer {
        let timeline = Some(histories.timeline_read(self.branch));
        let streaming = self.receiver.is_some();
        // While replay is in progress, only part of the local WAL is visible (E4).
        let seen = if self.replayed { self.lsn } else { Lsn(self.lsn.0.saturating_sub(0x10_0000)) };
        let seen = self.slow_replay.map_or(seen, |(reached, _)| reached.min(seen));
        let seen = seen.min(self.intact_until());
        // The querying actor ignores an incomplete record.
        let end = if planted(Plant::TornRecordCounts) { Lsn(self.lsn.0 + self.torn) } else { self.lsn };
        Answer {
            system_id: self.system_id(),
            in_recovery: self.in_recovery,
            timeline,
            received: if !self.in_recovery || self.received { Some(end) } else { None },
            replayed: self.in_recovery.then_some(seen),
            streaming,
            receiver: streaming,
            waits_for_wal: self.in_recovery
                && self.replayed
                && (seen == self.lsn || self.is_stuck() && seen == self.intact_until()),
            postmaster_started: self.name(),
        }
    }

    /// Returns the probe response of another cluster's primary on this host.
    pub(super) fn other_primary(&self, histories: &Histories) -> Answer {
        let (streaming, receiver, waits_for_wal, in_recovery) = (false, false, false, false);
        let own = Answer { streaming, receiver, waits_for_wal, in_recovery, ..self.answer(histories) };
        Answer { system_id: OTHER_SYSTEM, postmaster_started: 1, ..own }
    }

    pub(super) fn was_stopped_cleanly(&self, now: SimNanos) -> bool {
        now < self.stopped_until || self.stopped_cleanly == Some(self.run)
    }

    /// Returns the result of a probe that reaches this host, or `None` if there is no response.
    pub fn probed(&self, now: SimNanos, histories: &Histories) -> Option<ProbeReport> {
        match self.process {
            Process::Down => Some(ProbeReport::Failed(ProbeFailure::Refused)),
            _ if self.is_halted(now) => None,
            Process::Starting => Some(ProbeReport::Alive(SignOfLife::StartingUp)),
            Process::Up if now < self.crowded_until => Some(ProbeReport::Alive(SignOfLife::TooManyClients)),
            Process::Up if now < self.locked_until => {
                Some(ProbeReport::Alive(SignOfLife::AuthenticationFailed))
            }
            Process::Up => Some(match self.unserving(now) {
                Some(Unserving::NoSessions | Unserving::MemoryRemoved) => ProbeReport::Alive(UNDEFINED_FILE),
                Some(Unserving::StopHangs) => ProbeReport::Alive(SignOfLife::ShuttingDown),
                Some(_) | None => ProbeReport::Answered(self.answer(histories)),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_promotions_from_one_point_collide_in_number() {
        let mut histories = Histories::default();
        let one = histories.fork(BranchId(0), Lsn(100));
        let other = histories.fork(BranchId(0), Lsn(100));
        assert_eq!(histories.get(one).timeline, histories.get(other).timeline);
        assert_eq!(histories.fit(one, Lsn(110), other, Lsn(120)), Fit::StreamsWrongly);
        assert_eq!(histories.fit(one, Lsn(130), other, Lsn(120)), Fit::PastFork);
        assert_eq!(histories.fit(BranchId(0), Lsn(100), other, Lsn(120)), Fit::Streams);
        assert_eq!(histories.fit(BranchId(0), Lsn(101), other, Lsn(120)), Fit::PastFork);
        assert_eq!(histories.shared(BranchId(0), one), Some(Lsn(100)));
        assert_eq!(histories.shared(one, other), None);
        assert!(histories.is_archived_as_another(other) && !histories.is_archived_as_another(one));
    }

    #[test]
    fn an_archive_knows_which_numbers_are_taken() {
        let mut histories = Histories::default();
        let dead = histories.fork_archived(BranchId(0), Lsn(100));
        let winner = histories.fork_archived(BranchId(0), Lsn(100));
        assert_eq!(histories.get(dead).timeline, Timeline(2));
        assert_eq!(histories.get(winner).timeline, Timeline(3));
        assert!(!histories.is_archived_as_another(winner));
        assert_eq!(histories.fit(dead, Lsn(110), winner, Lsn(120)), Fit::PastFork);
        assert_eq!(histories.fit(BranchId(0), Lsn(100), winner, Lsn(120)), Fit::Streams);
    }
}
