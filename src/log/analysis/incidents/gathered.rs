//! The data types of the incident analysis: the facts that are extracted from a log, and their times in the common time of all
//! logs.

use super::clock_segments::{Stretch, stretch_of};
use crate::analysis::{Audit, Log, Part};
use crate::detection::MemberAction;
use pgfo_core::Nanos;
use pgfo_core::choice::Criterion;
use pgfo_events::loss::Count;
use pgfo_events::{
    Ability, Announcement, Event, Lsn, MemberId, Observation, PlannedPause, ProbeFailure, ProcessIdentity,
    Readiness, Record, Settings, SyncProof, SyncState, Term, Timeline, Unelectable,
};
use pgfo_replay::{Seq, WallNanos};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A record that is relevant to a failover.
#[derive(Clone, Debug)]
pub struct Kept {
    pub record: Record,
    /// The action that the record shows, and the member that performed it. A few records show more than one action.
    pub action: MemberAction,
    pub text: String,
    /// The primary that the record is about.
    pub known: Option<(MemberId, Term)>,
    /// For a planned election, the preference by which the first member of each pair ranked before the second.
    pub advantages: BTreeMap<(MemberId, MemberId), Criterion>,
}

impl Kept {
    /// Returns how long the primary was suspended, if this record is its resumption (L14).
    pub(super) const fn suspended_for(&self) -> Option<Nanos> {
        match self.record.event {
            Event::Observed(Observation::GuardReported(pgfo_events::GuardReport::Resumed {
                since, ..
            })) => Some(Nanos(self.record.boot.nanos_since(since))),
            _ => None,
        }
    }
}

/// A compact summary of a probe.
#[derive(Clone, Copy, Debug)]
pub struct Glance {
    pub seq: Seq,
    pub target: MemberId,
    pub took: Nanos,
    pub answered: bool,
    /// The end of the WAL, if the response contained it.
    pub lsn: Option<Lsn>,
    pub timeline: Option<Timeline>,
    /// Why the probe failed, if there was neither a response nor a sign of life.
    pub failure: Option<ProbeFailure>,
    /// Whether PostgreSQL responded that it was shutting down.
    pub shuts_down: bool,
    pub in_recovery: bool,
    /// Whether PostgreSQL had replayed all of its WAL.
    pub waits_for_wal: bool,
}

impl Glance {
    /// Returns whether the member responded as a primary.
    pub const fn writes(&self) -> bool {
        self.answered && !self.in_recovery
    }
}

/// A compact summary of a received heartbeat.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatSummary {
    pub seq: Seq,
    pub from: MemberId,
    /// The end of the WAL, if the sender's PostgreSQL is not a standby.
    pub lsn: Option<Lsn>,
    pub timeline: Option<Timeline>,
    /// The latest term whose winner the sender knew.
    pub knows: Term,
    /// Whether the sender's PostgreSQL ran as a standby.
    pub standby: bool,
    pub streams: bool,
}

/// A member's last report of whether it can vote and be promoted.
#[derive(Clone, Copy, Debug)]
pub struct ReportedEligibility {
    pub seq: Seq,
    pub able: Ability,
    /// Whether the member can be promoted.
    pub electable: Result<(), Unelectable>,
}

/// A compact summary of an established connection, or of an observed replication stream.
#[derive(Clone, Copy, Debug)]
pub struct Met {
    pub seq: Seq,
    pub peer: MemberId,
    /// The peer's process, for a connection between daemons.
    pub process: Option<ProcessIdentity>,
}

/// The findings of a member's readiness checks.
#[derive(Clone, Debug)]
pub struct Foretold {
    pub seq: Seq,
    pub who: MemberId,
    pub found: Arc<Readiness>,
    /// Whether the member's release checks the commit guard.
    pub checks_guard: bool,
}

/// An operator's pause that a member learned of. `planned` is `None` when the pause ended.
#[derive(Clone, Debug)]
pub struct Paused {
    pub seq: Seq,
    pub planned: Option<Arc<PlannedPause>>,
}

/// A count of the commits that a member had past a fork.
#[derive(Clone, Copy, Debug)]
pub struct Counted {
    pub seq: Seq,
    pub member: MemberId,
    pub fork: Lsn,
    pub count: Count,
}

/// What a record says about quorum commit.
#[derive(Clone, Debug)]
pub enum SyncFact {
    State(Arc<SyncState>),
    /// This candidate proved that it has every acknowledged commit.
    Proven(MemberId, Arc<SyncProof>),
    /// The operator accepted the loss of acknowledged commits in the election of this term.
    Overridden(Term),
    /// This primary ran with settings of quorum commit that pgfo had not written.
    Bypassed,
}

#[derive(Clone, Debug)]
pub struct SyncNote {
    pub seq: Seq,
    pub fact: SyncFact,
}

/// What a log shows about the first acknowledged commit of a term.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opening {
    /// Until this record, the primary's setting let no commit be acknowledged.
    pub(super) blocked_until: Option<Seq>,
    /// Whether the primary may have had another setting since.
    pub(super) may_be_open: bool,
    /// The end of the WAL in the primary's first heartbeat.
    pub(super) first_written: Option<Lsn>,
    /// By this record, enough standbys confirmed its commits.
    pub(super) open_by: Option<Seq>,
}

/// One log, audited and summarized.
#[derive(Clone, Debug, Default)]
pub struct Gathered {
    /// The log, with its audit.
    pub log: Log,
    /// Other files whose records this log already contains.
    pub within: Vec<Log>,
    pub kept: Vec<Kept>,
    pub glances: Vec<Glance>,
    /// All received heartbeats, in order.
    pub heartbeats: Vec<HeartbeatSummary>,
    /// All established connections, in order.
    pub met: Vec<Met>,
    /// The members that the local WAL receiver was seen to stream from, in order.
    pub streamed: Vec<Met>,
    /// The readiness findings that members reported, in order.
    pub foretold: Vec<Foretold>,
    pub pauses: Vec<Paused>,
    pub counted: Vec<Counted>,
    pub sync: Vec<SyncNote>,
    pub openings: BTreeMap<Term, Opening>,
    /// The records that ordered a restart of the local PostgreSQL instance.
    pub restarts: Vec<Seq>,
    /// The terms whose primary last announced that it was switching over because clients could not reach it (G6).
    pub unreachable_terms: BTreeSet<Term>,
    /// The terms that this member won after the operator had declared the others to be gone (O1).
    pub survivor_terms: BTreeSet<Term>,
    /// Each member's last report of whether it can vote and be promoted, including this member's.
    pub eligibilities: BTreeMap<MemberId, ReportedEligibility>,
    /// The latest primary that this member knew at the point where its log was truncated. Earlier records are no longer in the
    /// log.
    pub resumed: Option<Announcement>,
    /// The latest primary that this member knew at the end of its log, and that primary's term.
    pub known: Option<(MemberId, Term)>,
    /// The clock group. Logs with the same number exchanged messages, so their clocks can be compared. Times in different
    /// groups cannot be compared.
    pub tied: usize,
    /// The segments of this log's clock, in order.
    pub stretches: Vec<Stretch>,
}

impl Part for Gathered {
    fn log(&self) -> &Log {
        &self.log
    }

    fn end_before(&mut self, seq: Seq) {
        self.kept.retain(|k| k.record.seq < seq);
        self.glances.retain(|g| g.seq < seq);
        self.heartbeats.retain(|t| t.seq < seq);
        self.met.retain(|m| m.seq < seq);
        self.streamed.retain(|m| m.seq < seq);
        self.foretold.retain(|f| f.seq < seq);
        self.pauses.retain(|p| p.seq < seq);
        self.counted.retain(|c| c.seq < seq);
        self.sync.retain(|note| note.seq < seq);
        for opening in self.openings.values_mut() {
            opening.blocked_until.take_if(|at| *at >= seq);
            opening.open_by.take_if(|at| *at >= seq);
        }
        self.restarts.retain(|at| *at < seq);
        self.log.end_before(seq);
    }

    fn take(&mut self, within: Self) {
        self.within.push(within.log);
        self.within.extend(within.within);
    }
}

impl Gathered {
    /// Returns all files that were audited for this log. A damaged file may have contained more records.
    pub fn files(&self) -> impl Iterator<Item = &Log> {
        std::iter::once(&self.log).chain(&self.within)
    }

    /// Returns whether quorum commit was on at some time in this log.
    pub fn has_quorum_commit(&self) -> bool {
        self.sync.iter().any(|note| matches!(&note.fact, SyncFact::State(state) if state.policy.is_quorum()))
    }

    /// Returns what the audit found.
    pub const fn audit(&self) -> &Audit {
        &self.log.audit
    }

    /// Returns the most recently recorded settings.
    pub const fn settings(&self) -> Option<&Settings> {
        self.log.audit.settings.as_ref()
    }

    /// Returns the member that wrote this log.
    pub fn me(&self) -> Option<MemberId> {
        self.settings().map(|s| s.me)
    }

    /// Converts the timestamp of a record of this log to common time.
    pub fn common(&self, seq: Seq, wall: WallNanos) -> i64 {
        let stretch = stretch_of(&self.stretches, seq).map(|at| &self.stretches[at]);
        wall.0 - stretch.map_or(0, |stretch| stretch.ahead_nanos)
    }

    /// Returns the common time at which an event happened, which may be before it was recorded.
    pub fn happened(&self, kept: &Kept) -> i64 {
        let Record { seq, boot, .. } = kept.record;
        let late = match &kept.record.event {
            Event::Observed(Observation::FenceDated(fence)) => boot.nanos_since(fence.ended()),
            _ => 0,
        };
        self.at(seq).saturating_sub_unsigned(late)
    }

    /// Returns every record that was read, with its common time.
    pub fn times(&self) -> impl Iterator<Item = (Seq, i64)> {
        let walls = self.audit().numbers().zip(&self.audit().walls);
        walls.map(|(seq, wall)| (seq, self.common(seq, *wall)))
    }

    /// Returns the wall clock of a record, if it was read from this log.
    pub fn wall_of(&self, seq: Seq) -> Option<WallNanos> {
        self.audit().walls.get(self.audit().index_of(seq)?).copied()
    }

    /// Returns the common time of a record. A record that is not in this log gets a time in the distant past.
    pub fn at(&self, seq: Seq) -> i64 {
        self.common(seq, self.wall_of(seq).unwrap_or(WallNanos(0)))
    }

    /// Returns how far this member's clock is ahead of the common time at the end of its log, in nanoseconds.
    pub fn ahead_nanos(&self) -> i64 {
        self.stretches.last().map_or(0, |stretch| stretch.ahead_nanos)
    }

    /// Returns the common time of the first record.
    pub fn begin(&self) -> Option<i64> {
        self.audit().first.map(|(seq, _)| self.at(seq))
    }

    /// Returns the common time of the last record.
    pub fn end(&self) -> Option<i64> {
        self.audit().last.map(|(seq, _)| self.at(seq))
    }

    /// Returns the probes of a member, each with the common time at which it completed.
    pub fn probes(&self, target: MemberId) -> impl DoubleEndedIterator<Item = (i64, &Glance)> {
        self.glances.iter().filter(move |g| g.target == target).map(|g| (self.at(g.seq), g))
    }

    /// Returns the heartbeats of a member, each with the common time at which it was received.
    pub fn heartbeats(&self, from: MemberId) -> impl DoubleEndedIterator<Item = (i64, &HeartbeatSummary)> {
        self.heartbeats
            .iter()
            .filter(move |reported| reported.from == from)
            .map(|reported| (self.at(reported.seq), reported))
    }

    /// Returns the last probe response that this member received from `target` before the common time `before`.
    pub fn last_answer(&self, target: MemberId, before: i64) -> Option<&Glance> {
        self.probes(target).rfind(|(at, g)| g.answered && *at <= before).map(|(_, g)| g)
    }
}

/// Returns the duration of `count` heartbeat intervals, in nanoseconds.
pub(super) fn heartbeats(settings: &Settings, count: u64) -> i64 {
    i64::try_from(settings.heartbeat_interval.0.saturating_mul(count)).unwrap_or(i64::MAX)
}
