//! A simulated PostgreSQL: its data (a place on a tree of histories), its processes, its WAL receiver.
//! It decides nothing about failover.

use super::fault::Unserving;
use super::frozen::Frozen;
use super::queue::Run;
use super::serving::{UNDEFINED_FILE, Unserved};
use super::time::SimNanos;
use crate::core::{Plant, planted};
use crate::events::{Answer, Lsn, MemberId, ProbeFailure, ProbeReport, SignOfLife, SystemId, Timeline};

/// A line of history: what one promotion began. Two can bear the same timeline number (E3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BranchId(pub usize);

/// One line of history.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Branch {
    pub timeline: Timeline,
    pub parent: Option<(BranchId, Lsn)>,
    /// Whether a server outside the cluster left it in the WAL archive (E13).
    pub stray: bool,
}

/// All lines of history there are.
#[derive(Clone, Debug, Hash)]
pub struct Histories(Vec<Branch>);

/// What PostgreSQL itself makes of a standby that wants to stream from a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// It streams, and rightly so.
    Streams,
    /// It streams, but what it has is of another history with the same number: its data is spoilt.
    StreamsWrongly,
    /// It is past the fork: it says "streaming" and loops.
    PastFork,
}

impl Default for Histories {
    fn default() -> Self {
        Self(vec![Branch { timeline: Timeline(1), parent: None, stray: false }])
    }
}

impl Histories {
    /// Returns a line of history.
    pub fn get(&self, id: BranchId) -> Branch {
        self.0[id.0]
    }

    /// Begins a line by a promotion at a place; PostgreSQL counts on from the number it knows.
    pub fn fork(&mut self, from: BranchId, at: Lsn) -> BranchId {
        let timeline = Timeline(self.get(from).timeline.0 + 1);
        self.begin(timeline, from, at)
    }

    /// As [`Histories::fork`] where an archive has every line's history: the number is the next that none of them bears.
    pub fn fork_archived(&mut self, from: BranchId, at: Lsn) -> BranchId {
        let mut timeline = Timeline(self.get(from).timeline.0 + 1);
        while self.0.iter().any(|known| known.timeline == timeline) {
            timeline.0 += 1;
        }
        self.begin(timeline, from, at)
    }

    /// As [`Histories::fork_archived`], by a server outside the cluster.
    pub fn fork_stray(&mut self, from: BranchId, at: Lsn) -> BranchId {
        let branch = self.fork_archived(from, at);
        self.0[branch.0].stray = true;
        branch
    }

    /// Returns whether the archive has a stray timeline.
    pub fn has_stray(&self) -> bool {
        self.0.iter().any(|branch| branch.stray)
    }

    /// Returns the timeline that the daemon reads for data on a line.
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

    /// Returns whether an archive has WAL of another line under this one's number: what is there first stays, and whoever follows
    /// this line replays that.
    pub fn is_archived_as_another(&self, branch: BranchId) -> bool {
        self.0[..branch.0].iter().any(|known| known.timeline == self.get(branch).timeline)
    }

    /// Returns how far a place lies on the history that ends in `tip`: `Some` of the last position of
    /// `branch` in it, `Lsn(u64::MAX)` for the tip itself.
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

    /// Returns what PostgreSQL makes of streaming: it compares timeline numbers, not histories.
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
    /// Whether it loops past the fork.
    pub loops: bool,
    /// WAL on its way: where it will stand when it arrives.
    pub on_its_way: Option<(BranchId, Lsn)>,
}

/// The processes of a PostgreSQL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Process {
    /// None.
    #[default]
    Down,
    /// Starting up: says so to whoever asks.
    Starting,
    Up,
}

/// A PostgreSQL.
#[derive(Clone, Debug, Default)]
pub struct Postgres {
    pub process: Process,
    /// Number of this start; events of earlier ones are void.
    pub run: Run,
    /// Microseconds since 1970 of this start.
    pub started: i64,
    /// `standby.signal` in the data directory: the seal.
    pub signal: bool,
    pub in_recovery: bool,
    /// The line of history of its data.
    pub branch: BranchId,
    /// The end of its data.
    pub lsn: Lsn,
    /// So many bytes of a record lie behind that, of which it has not got the end.
    pub torn: u64,
    /// Whether replay has reached the end of local WAL.
    pub replayed: bool,
    /// Whether a WAL receiver ran since the start.
    pub received: bool,
    /// Where its `primary_conninfo` points.
    pub upstream: Option<MemberId>,
    pub receiver: Option<Receiver>,
    /// Frozen by pgfo: no receiver until it follows (E2).
    pub held: bool,
    /// A freeze was ordered and has not taken effect: the receiver streams on.
    pub freezes: bool,
    /// Stopped (SIGSTOP) until then.
    pub frozen: Frozen,
    /// Nobody may start it before.
    pub stopped_until: SimNanos,
    pub crowded_until: SimNanos,
    /// Lets nobody log in until then.
    pub locked_until: SimNanos,
    /// Its disk is full until then.
    pub full_until: SimNanos,
    /// What keeps it from serving though it lives.
    pub unserved: Option<Unserved>,
    /// Whether its daemon was told so last.
    pub unserved_told: bool,
    /// The last run that was stopped for a switchover.
    pub ended_in_order: Option<Run>,
    /// Takes in no WAL until then.
    pub lags_until: SimNanos,
    /// Backends that outlived their postmaster may write until then (D3).
    pub orphans_until: SimNanos,
    /// Spoilt: streamed from another history with the same timeline number.
    pub spoilt: bool,
    /// Whether one of another cluster answers in its place.
    pub of_other_system: bool,
    /// What an automatic rejoin has asked the core about (R4).
    pub measured: Option<super::discarding::Measured>,
}

/// The system identifier of every simulated cluster.
const SYSTEM: SystemId = SystemId(7_300_000_000_000_000_001);
const OTHER_SYSTEM: SystemId = SystemId(7_300_000_000_000_000_002);

impl Postgres {
    /// Makes the running PostgreSQL of a cluster that streams already.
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

    /// All its processes end.
    pub fn end(&mut self, next: Run) {
        (self.process, self.run, self.receiver) = (Process::Down, next, None);
        (self.orphans_until, self.frozen) = (SimNanos(0), Frozen::default());
    }

    /// Returns whether its processes exist.
    pub fn lives(&self) -> bool {
        self.process != Process::Down
    }

    /// Returns whether it would accept a write, if it runs.
    pub fn is_writable(&self) -> bool {
        self.process == Process::Up && !self.in_recovery
    }

    pub(super) fn system_id(&self) -> SystemId {
        if self.of_other_system { OTHER_SYSTEM } else { SYSTEM }
    }

    /// Returns what it says of itself.
    pub fn answer(&self, histories: &Histories) -> Answer {
        let timeline = Some(histories.timeline_read(self.branch));
        let streaming = self.receiver.is_some();
        // While replay climbs, only part of the local WAL is seen (E4).
        let seen = if self.replayed { self.lsn } else { Lsn(self.lsn.0.saturating_sub(0x10_0000)) };
        // The actor that asks leaves out what is no whole record.
        let end = if planted(Plant::TornRecordCounts) { Lsn(self.lsn.0 + self.torn) } else { self.lsn };
        Answer {
            system_id: self.system_id(),
            in_recovery: self.in_recovery,
            timeline,
            received: if !self.in_recovery || self.received { Some(end) } else { None },
            replayed: self.in_recovery.then_some(seen),
            streaming,
            receiver: streaming,
            waits_for_wal: self.in_recovery && self.replayed,
            postmaster_started: self.started,
        }
    }

    /// Returns what the primary of another cluster on this host says.
    pub(super) fn other_primary(&self, histories: &Histories) -> Answer {
        let (streaming, receiver, waits_for_wal, in_recovery) = (false, false, false, false);
        let own = Answer { streaming, receiver, waits_for_wal, in_recovery, ..self.answer(histories) };
        Answer { system_id: OTHER_SYSTEM, postmaster_started: 1, ..own }
    }

    /// Returns what a probe that reaches this host finds; `None`: no answer at all.
    pub fn probed(&self, now: SimNanos, histories: &Histories) -> Option<ProbeReport> {
        match self.process {
            Process::Down => Some(ProbeReport::Failed(ProbeFailure::Refused)),
            _ if now < self.frozen.until => None,
            Process::Starting => Some(ProbeReport::Alive(SignOfLife::StartingUp)),
            Process::Up if now < self.crowded_until => Some(ProbeReport::Alive(SignOfLife::TooManyClients)),
            Process::Up if now < self.locked_until => {
                Some(ProbeReport::Alive(SignOfLife::AuthenticationFailed))
            }
            Process::Up => Some(match self.unserving(now) {
                Some(Unserving::NoSessions) => ProbeReport::Alive(UNDEFINED_FILE),
                Some(Unserving::StopHangs) => ProbeReport::Alive(SignOfLife::ShuttingDown),
                Some(Unserving::NoCommits) | None => ProbeReport::Answered(self.answer(histories)),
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
