//! The vocabulary of an inquiry: what is taken out of a log, and when it was in the time that all logs have in common.

use super::clock_segments::{Stretch, stretch_of};
use crate::analysis::{Audit, Log, Part};
use crate::core::Nanos;
use crate::detection::Deed;
use crate::events::loss::Count;
use crate::events::{
    Ability, Announcement, Event, Foresight, Lsn, MemberId, Observation, PlannedPause, ProcessIdentity,
    Record, Settings, Term, Unelectable,
};
use pgfo_replay::{Seq, WallNanos};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A record that matters to a failover.
#[derive(Clone, Debug)]
pub struct Kept {
    pub record: Record,
    /// Whose deed it shows, and which; more than one for few.
    pub deed: Deed,
    pub text: String,
    /// The primary that it is about.
    pub known: Option<(MemberId, Term)>,
}

/// A probe, as short as it can be kept.
#[derive(Clone, Copy, Debug)]
pub struct Glance {
    pub seq: Seq,
    pub target: MemberId,
    pub took: Nanos,
    pub answered: bool,
    /// Where the WAL ended, if the answer said.
    pub lsn: Option<Lsn>,
    /// Whether it said that it was shutting down.
    pub shuts_down: bool,
    pub in_recovery: bool,
    /// Whether it had replayed all that it has.
    pub waits_for_wal: bool,
}

impl Glance {
    /// Returns whether the member answered as a primary.
    pub const fn writes(&self) -> bool {
        self.answered && !self.in_recovery
    }
}

/// A heartbeat that was heard, as short as it can be kept.
#[derive(Clone, Copy, Debug)]
pub struct Told {
    pub seq: Seq,
    pub from: MemberId,
    /// Where the WAL of a PostgreSQL that is no standby ended.
    pub lsn: Option<Lsn>,
    /// The newest term that it knew to be won.
    pub knows: Term,
    /// Whether its PostgreSQL ran as a standby.
    pub standby: bool,
    pub streams: bool,
}

/// What a member said last of what it can do.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    pub seq: Seq,
    pub able: Ability,
    /// Whether it can be promoted.
    pub electable: Result<(), Unelectable>,
}

/// A connection that was made, or a stream of WAL that was seen, as short as it can be kept.
#[derive(Clone, Copy, Debug)]
pub struct Met {
    pub seq: Seq,
    pub peer: MemberId,
    /// Its process, if it was met itself.
    pub process: Option<ProcessIdentity>,
}

/// What a member said that a failover would stumble over.
#[derive(Clone, Debug)]
pub struct Foretold {
    pub seq: Seq,
    pub who: MemberId,
    pub found: Arc<Foresight>,
}

/// An operator's pause that a member learned of; `None`: it ended.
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

/// One log, audited and read.
#[derive(Debug, Default)]
pub struct Gathered {
    /// The log, with its audit.
    pub log: Log,
    /// Other files that hold nothing more of it.
    pub within: Vec<Log>,
    pub kept: Vec<Kept>,
    pub glances: Vec<Glance>,
    /// All heartbeats that were heard, in order.
    pub told: Vec<Told>,
    /// All connections that were made, in order.
    pub met: Vec<Met>,
    /// From whom its WAL receiver was seen to stream, in order.
    pub streamed: Vec<Met>,
    /// What a failover would stumble over, as members said it, in order.
    pub foretold: Vec<Foretold>,
    pub pauses: Vec<Paused>,
    pub counted: Vec<Counted>,
    /// The records that had the local PostgreSQL restarted.
    pub restarts: Vec<Seq>,
    /// What each member was heard to say last of what it can do, this one included.
    pub standings: BTreeMap<MemberId, Standing>,
    /// The newest primary that this member knew where its log was cut off: what had come before is not in it any more.
    pub resumed: Option<Announcement>,
    /// The newest primary that this member knew at the end, and its term.
    pub known: Option<(MemberId, Term)>,
    /// Logs with the same number have clocks that messages between them tie together; no time can be told between others.
    pub tied: usize,
    /// How its clock went, in order.
    pub stretches: Vec<Stretch>,
}

impl Part for Gathered {
    fn log(&self) -> &Log {
        &self.log
    }

    fn end_before(&mut self, seq: Seq) {
        self.kept.retain(|k| k.record.seq < seq);
        self.glances.retain(|g| g.seq < seq);
        self.told.retain(|t| t.seq < seq);
        self.met.retain(|m| m.seq < seq);
        self.streamed.retain(|m| m.seq < seq);
        self.foretold.retain(|f| f.seq < seq);
        self.pauses.retain(|p| p.seq < seq);
        self.counted.retain(|c| c.seq < seq);
        self.restarts.retain(|at| *at < seq);
        self.log.end_before(seq);
    }

    fn take(&mut self, within: Self) {
        self.within.push(within.log);
        self.within.extend(within.within);
    }
}

impl Gathered {
    /// Returns all that was audited for it: what is damaged may have held more.
    pub fn files(&self) -> impl Iterator<Item = &Log> {
        std::iter::once(&self.log).chain(&self.within)
    }

    /// Returns what the audit found.
    pub const fn audit(&self) -> &Audit {
        &self.log.audit
    }

    /// Returns the settings last recorded.
    pub const fn settings(&self) -> Option<&Settings> {
        self.log.audit.settings.as_ref()
    }

    /// Returns the member whose log this is.
    pub fn me(&self) -> Option<MemberId> {
        self.settings().map(|s| s.me)
    }

    /// Returns the stamps of a record of this log as common time.
    pub fn common(&self, seq: Seq, wall: WallNanos) -> i64 {
        let stretch = stretch_of(&self.stretches, seq).map(|at| &self.stretches[at]);
        wall.0 - stretch.map_or(0, |stretch| stretch.ahead_nanos)
    }

    /// Returns the common time at which it happened, which may be before it was heard of.
    pub fn happened(&self, kept: &Kept) -> i64 {
        let Record { seq, boot, .. } = kept.record;
        let late = match &kept.record.event {
            Event::Observed(Observation::FenceDated(fence)) => boot.nanos_since(fence.ended()),
            _ => 0,
        };
        self.at(seq).saturating_sub_unsigned(late)
    }

    /// Returns every record of this log with its common time.
    pub fn times(&self) -> impl Iterator<Item = (Seq, i64)> {
        let first = self.audit().first.map_or(1, |(first, _)| first.0);
        let walls = (first..).map(Seq).zip(&self.audit().walls);
        walls.map(|(seq, wall)| (seq, self.common(seq, *wall)))
    }

    /// Returns the wall clock of a record, if this log holds it.
    pub fn wall_of(&self, seq: Seq) -> Option<WallNanos> {
        let at = usize::try_from(seq.0.checked_sub(self.audit().first?.0.0)?).ok()?;
        self.audit().walls.get(at).copied()
    }

    /// Returns the common time of a record; what this log does not hold was long before.
    pub fn at(&self, seq: Seq) -> i64 {
        self.common(seq, self.wall_of(seq).unwrap_or(WallNanos(0)))
    }

    /// Returns how far this member's clock is ahead of the common time at the end of its log, nanoseconds.
    pub fn ahead_nanos(&self) -> i64 {
        self.stretches.last().map_or(0, |stretch| stretch.ahead_nanos)
    }

    /// Returns the common time of its first record.
    pub fn begin(&self) -> Option<i64> {
        self.audit().first.map(|(seq, _)| self.at(seq))
    }

    /// Returns the common time of its last record.
    pub fn end(&self) -> Option<i64> {
        self.audit().last.map(|(seq, _)| self.at(seq))
    }

    /// Returns the probes of a member, each with the common time at which it was over.
    pub fn probes(&self, target: MemberId) -> impl DoubleEndedIterator<Item = (i64, &Glance)> {
        self.glances.iter().filter(move |g| g.target == target).map(|g| (self.at(g.seq), g))
    }

    /// Returns the heartbeats of a member, each with the common time at which it was heard.
    pub fn heartbeats(&self, from: MemberId) -> impl DoubleEndedIterator<Item = (i64, &Told)> {
        self.told.iter().filter(move |told| told.from == from).map(|told| (self.at(told.seq), told))
    }

    /// Returns the last answer that this member had from `target` before a common instant.
    pub fn last_answer(&self, target: MemberId, before: i64) -> Option<&Glance> {
        self.probes(target).rfind(|(at, g)| g.answered && *at <= before).map(|(_, g)| g)
    }
}

/// Returns how long so many heartbeats take, nanoseconds.
pub(super) fn heartbeats(settings: &Settings, count: u64) -> i64 {
    i64::try_from(settings.heartbeat_interval.0.saturating_mul(count)).unwrap_or(i64::MAX)
}
