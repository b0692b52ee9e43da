//! A simulated member: host, daemon, log, guard, PostgreSQL. It holds them; [`super::world`] moves them.

use super::fault::{CrashPoint, PromotionFault, Rejection, Report};
use super::frozen::Frozen;
use super::guard::Guard;
use super::operation_slot::{Turn, Turns};
use super::postgres::Postgres;
use super::queue::Run;
use super::role_faults::Poison;
use super::shared_view::Team;
use super::sight::Sight;
use super::time::{HostClock, SimNanos};
use crate::core::{Effect, MemberView, Nanos, RestartBudget, Watch};
use crate::events::{
    BootId, Deadline, Incarnation, LogFound, MemberId, MemberList, ProcessIdentity, Record, Settings, Term,
};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use std::collections::VecDeque;

/// Effects of one record that wait for the disk, in order.
#[derive(Debug)]
pub struct Waiting {
    /// Performed once the log is flushed up to here.
    pub needs: Seq,
    pub sent_by: Seq,
    pub effect: Effect,
}

/// One run of the daemon.
pub struct Daemon {
    pub run: Run,
    pub process: ProcessIdentity,
    pub roles: Team,
    /// Effects that wait for the disk.
    pub waiting: VecDeque<Waiting>,
    /// How far the log must be flushed.
    pub wanted: Seq,
    /// Whether a flush is under way.
    pub flushing: bool,
    /// Deadlines that were handed to the clock, and not changed since.
    pub armed: Vec<(Deadline, BootNanos)>,
    /// The run of each peer that a connection stands to, in membership order.
    pub connected: Vec<Option<Run>>,
    /// Stopped (SIGSTOP) until then.
    pub frozen: Frozen,
    /// The instant before which it was frozen last: probes that span it are stalled (D4).
    pub thawed_at: SimNanos,
    pub watch: Watch,
    /// Whose PostgreSQL the WAL receiver was last told to stream from, in which run.
    pub sender_told: Option<(Run, MemberId)>,
    /// Where it was last told to find the PostgreSQL that answers.
    pub sight_told: Option<Sight>,
    /// How often each role failed, in the order of delivery.
    pub budgets: [RestartBudget; 4],
    /// What it does with its PostgreSQL.
    pub turns: Turns,
}

/// The log of a member, as its disk holds it.
pub struct Log {
    /// All records, flushed or not.
    pub records: Vec<Record>,
    pub flushed: usize,
    pub incarnation: Incarnation,
    /// How the next process will find it.
    pub condition: LogFound,
    /// A flush takes this long until then.
    pub slow: (SimNanos, u64),
    /// The last flush that took so long ended then, or will: it outlasts a slow disk that it began on.
    pub slow_flush_until: SimNanos,
    /// Can't be written until then.
    pub full_until: SimNanos,
    /// What was folded of it already.
    pub folded: Option<Folded>,
    /// Those before it that the operator moved away when he rebuilt the member, the oldest first: the evidence.
    /// Kept only of a run that is told.
    pub moved_away: Vec<Vec<Record>>,
}

/// A fold of the beginning of a log. Folding goes on from here: a log only grows or loses its end.
pub struct Folded {
    pub roles: Team,
    pub records: usize,
    /// The stamp of the last of them: a log that was lost and written anew has another one there.
    pub last: WallNanos,
}

impl Log {
    /// Returns the fold of the first `records` records, and keeps it to go on from.
    pub fn fold(&mut self, records: usize, settings: &Settings) -> Team {
        let fits = |f: &Folded| {
            f.records <= records && (f.records == 0 || self.records[f.records - 1].wall == f.last)
        };
        let (mut roles, from) = match self.folded.take().filter(fits) {
            Some(folded) => (folded.roles, folded.records),
            None => (Team::new(settings), 0),
        };
        roles.fold(&self.records[from..records]);
        let last = self.records[..records].last().map_or(WallNanos(0), |r| r.wall);
        self.folded = Some(Folded { roles: roles.clone(), records, last });
        roles
    }
}

/// A member.
pub struct Node {
    pub id: MemberId,
    pub settings: Settings,
    /// The file of the members in force, once a command has changed them (M6).
    pub kept: Option<MemberList>,
    /// Whether the host has power.
    pub powered: bool,
    /// The host stands still until then.
    pub frozen: Frozen,
    /// When it last went on.
    pub thawed_at: SimNanos,
    pub clock: HostClock,
    pub boot_id: BootId,
    pub daemon: Option<Daemon>,
    /// Nobody starts the daemon before.
    pub daemon_down_until: SimNanos,
    pub log: Log,
    pub guard: Guard,
    /// PostgreSQL; `None`: a witness.
    pub postgres: Option<Postgres>,
    /// How promotions go wrong, until when.
    pub promotion_fault: Option<(PromotionFault, SimNanos)>,
    /// It can't ask the PostgreSQL of others until then.
    pub names_fail_until: SimNanos,
    /// Until when it can't open any connection to a PostgreSQL.
    pub no_descriptors_until: SimNanos,
    /// Until when its daemon can't look which PostgreSQL answers.
    pub unidentified_until: SimNanos,
    /// Freezes can't be observed until then.
    pub freeze_unseen_until: SimNanos,
    /// Its PostgreSQL can't be started until then; whether that is because somebody has worked on it.
    pub start_fails: Option<(bool, SimNanos)>,
    /// Fences leave something behind until then.
    pub stubborn_until: SimNanos,
    /// A start of PostgreSQL is queued.
    pub start_queued: bool,
    pub rebuild_queued: bool,
    /// When the operator made it anew last.
    pub rebuilt_at: Option<SimNanos>,
    /// The promotion whose outcome the daemon polls for.
    pub promoting: Option<(Term, Run, Turn)>,
    /// The deadlines of the daemon fire early and twice until then.
    pub stray_until: SimNanos,
    /// PostgreSQL takes this much longer to answer, until when.
    pub slow_answers: (Nanos, SimNanos),
    /// How far the wall clock is off, in nanoseconds.
    pub wall_off: i64,
    /// Where the daemon dies the next time it binds itself, until when.
    pub crash_at: Option<(CrashPoint, SimNanos)>,
    pub poisons: Vec<Poison>,
    /// Which reports are lost, how many still, until when.
    pub losing: Vec<(Report, u64, SimNanos)>,
    /// How connections of others to its PostgreSQL are turned away, until when.
    pub rejects: Option<(Rejection, SimNanos)>,
    /// The daemon's timers fire at multiples of this, until when.
    pub grain: (Nanos, SimNanos),
    /// Where daemon and guard look for PostgreSQL.
    pub sight: Sight,
}

impl Node {
    pub fn boot(&self, now: SimNanos) -> BootNanos {
        self.clock.boot(now)
    }

    /// Whether its guard fences for the end of a lease.
    pub fn is_lease_over(&self, now: SimNanos) -> bool {
        let due = |until: BootNanos| until.0.saturating_sub(self.settings.fence_reserve.0);
        self.guard.armed().is_some_and(|(_, until)| due(until) <= self.boot(now).0)
    }

    /// Returns whether the host runs at this instant.
    pub fn runs(&self, now: SimNanos) -> bool {
        self.powered && now >= self.frozen.until
    }

    /// Returns what the roles know, while the daemon runs.
    pub fn view(&self) -> Option<&MemberView> {
        Some(self.daemon.as_ref()?.roles.view())
    }

    /// Returns the number of the daemon's run.
    pub fn daemon_run(&self) -> Option<Run> {
        self.daemon.as_ref().map(|d| d.run)
    }

    /// Returns until when nothing of the daemon moves.
    pub fn daemon_frozen_until(&self) -> SimNanos {
        self.daemon.as_ref().map_or(SimNanos(0), |d| d.frozen.until).max(self.frozen.until)
    }

    /// Returns until when what comes for the daemon now is held back at first; if it runs: when it went on.
    pub fn daemon_holds_until(&self, now: SimNanos) -> SimNanos {
        match &self.daemon {
            Some(d) if now >= self.frozen.until => d.frozen.holds_until(now).max(self.frozen.until),
            _ => self.frozen.holds_until(now),
        }
    }

    /// Returns whether its PostgreSQL accepts writes at this instant.
    pub fn writes(&self, now: SimNanos) -> bool {
        self.runs(now)
            && self
                .postgres
                .as_ref()
                .is_some_and(|p| now >= p.frozen.until && (p.is_writable() || now < p.orphans_until))
    }
}
