//! The state of a simulated member: host, daemon, log, guard and PostgreSQL instance. This module holds the state, and
//! [`super::world`] advances it.

use super::fault::{ActorReport, CrashPoint, PromotionFault, Rejection};
use super::frozen::Frozen;
use super::guard::Guard;
use super::operation_slot::{Turn, Turns};
use super::postgres::Postgres;
use super::queue::Run;
use super::role_faults::Poison;
use super::shared_view::Team;
use super::subscribers::Subscribers;
use super::time::{HostClock, SimNanos};
use super::visibility::Sight;
use super::wal_store::WalStore;
use pgfo_core::{Effect, MemberView, Nanos, RestartBudget, Watch};
use pgfo_events::{
    BootId, Deadline, Incarnation, LogFound, MemberId, MemberList, ProcessIdentity, Record, Settings,
    SyncOrder, Term,
};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use std::collections::VecDeque;

/// An effect that waits for a flush. Waiting effects are performed in order.
#[derive(Debug)]
pub struct Waiting {
    /// The effect is performed once the log is flushed up to this record.
    pub needs: Seq,
    pub sent_by: Seq,
    pub effect: Effect,
}

/// One run of the daemon.
pub struct Daemon {
    pub run: Run,
    pub process: ProcessIdentity,
    pub roles: Team,
    /// The effects that wait for a flush.
    pub waiting: VecDeque<Waiting>,
    /// The record up to which the log must be flushed.
    pub wanted: Seq,
    /// Whether a flush is in progress.
    pub flushing: bool,
    /// The deadlines that are scheduled and have not changed since.
    pub armed: Vec<(Deadline, BootNanos)>,
    /// The run of each connected peer, in membership order.
    pub connected: Vec<Option<Run>>,
    /// The suspension (SIGSTOP) of the daemon.
    pub frozen: Frozen,
    /// The end of the daemon's last suspension. Probes that span this time count as stalled (D4).
    pub thawed_at: SimNanos,
    pub watch: Watch,
    /// The last reported source of the WAL receiver, and the PostgreSQL run that the report was about.
    pub reported_sender: Option<(Run, MemberId)>,
    /// The last reported location of the PostgreSQL instance that answers.
    pub reported_sight: Option<Sight>,
    /// How often each role failed, in the order of delivery.
    pub budgets: [RestartBudget; 4],
    /// The daemon's current operation on its PostgreSQL instance.
    pub turns: Turns,
    /// The orders for `synchronous_standby_names`. The first one is in progress.
    pub sync_orders: VecDeque<SyncOrder>,
}

/// The log of a member, as stored on its disk.
pub struct Log {
    /// All records, flushed or not.
    pub records: Vec<Record>,
    pub flushed: usize,
    pub incarnation: Incarnation,
    /// The condition in which the next process will find the log.
    pub condition: LogFound,
    /// The end of a slow-disk fault, and the duration of a flush until then.
    pub slow: (SimNanos, u64),
    /// The end of the last slow flush. A flush can outlast the slow-disk fault during which it began.
    pub slow_flush_until: SimNanos,
    /// The log cannot be written until this time.
    pub full_until: SimNanos,
    /// The cached fold of a prefix of the log.
    pub folded: Option<Folded>,
    /// The earlier logs that the operator moved aside when rebuilding the member, oldest first. They are kept as evidence, and
    /// only if the story of the run was requested.
    pub moved_away: Vec<Vec<Record>>,
}

/// The fold of a prefix of a log. Folding can continue from here, because a log only grows or loses its tail.
pub struct Folded {
    pub roles: Team,
    pub records: usize,
    /// The timestamp of the last folded record. A log that was lost and rewritten has a different timestamp at that position.
    pub last: WallNanos,
}

impl Log {
    /// Returns the fold of the first `records` records, and caches it for the next call.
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
    /// The file with the current members, once a command has changed the members (M6).
    pub kept: Option<MemberList>,
    /// Whether the host has power.
    pub powered: bool,
    /// The suspension of the host.
    pub frozen: Frozen,
    /// The time at which the host last resumed.
    pub thawed_at: SimNanos,
    pub clock: HostClock,
    pub boot_id: BootId,
    pub daemon: Option<Daemon>,
    /// The daemon is not started before this time.
    pub daemon_down_until: SimNanos,
    pub log: Log,
    pub guard: Guard,
    /// The PostgreSQL instance, or `None` for a witness.
    pub postgres: Option<Postgres>,
    /// The WAL store of a witness that has one.
    pub store: Option<WalStore>,
    /// How promotions fail, and the end of that fault.
    pub promotion_fault: Option<(PromotionFault, SimNanos)>,
    /// The member cannot query the PostgreSQL instances of other members until this time.
    pub names_fail_until: SimNanos,
    /// The member cannot open a connection to any PostgreSQL instance until this time.
    pub no_descriptors_until: SimNanos,
    /// The daemon cannot identify the PostgreSQL instance that answers until this time.
    pub unidentified_until: SimNanos,
    /// Freezes cannot be observed until this time.
    pub freeze_unseen_until: SimNanos,
    /// Whether starts of PostgreSQL fail because the data was modified externally, and the time until which they fail.
    pub start_fails: Option<(bool, SimNanos)>,
    /// Fences leave a process behind until this time.
    pub stubborn_until: SimNanos,
    /// Whether a start of PostgreSQL is queued.
    pub start_queued: bool,
    pub rebuild_queued: bool,
    /// The time at which the operator last rebuilt the member.
    pub rebuilt_at: Option<SimNanos>,
    /// The promotion whose outcome the daemon polls for.
    pub promoting: Option<(Term, Run, Turn)>,
    /// The daemon's deadlines fire early and twice until this time.
    pub stray_until: SimNanos,
    /// The extra response time of PostgreSQL, and the end of that fault.
    pub slow_answers: (Nanos, SimNanos),
    /// The offset of the wall clock, in nanoseconds.
    pub wall_off: i64,
    /// The point at which the daemon dies during its next binding decision, and the end of that fault.
    pub crash_at: Option<(CrashPoint, SimNanos)>,
    pub poisons: Vec<Poison>,
    /// The kind of reports that are lost, the remaining number, and the end of that fault.
    pub losing: Vec<(ActorReport, u64, SimNanos)>,
    /// How connections from other members to the PostgreSQL instance are rejected, and the end of that fault.
    pub rejects: Option<(Rejection, SimNanos)>,
    /// The granularity of the daemon's timers, and the end of that fault.
    pub grain: (Nanos, SimNanos),
    /// Where the daemon and the guard expect to find PostgreSQL.
    pub sight: Sight,
    pub subscribers: Subscribers,
}

impl Node {
    pub fn boot(&self, now: SimNanos) -> BootNanos {
        self.clock.boot(now)
    }

    /// Returns whether the guard's fence for an expired lease is due.
    pub fn is_lease_over(&self, now: SimNanos) -> bool {
        let due = |until: BootNanos| until.0.saturating_sub(self.settings.fence_reserve.0);
        self.guard.armed().is_some_and(|(_, until)| due(until) <= self.boot(now).0)
            || self.guard.suspended().is_some()
    }

    /// Returns whether the host runs at this instant.
    pub fn runs(&self, now: SimNanos) -> bool {
        self.powered && now >= self.frozen.until
    }

    /// Returns the view of the roles, if the daemon is running.
    pub fn view(&self) -> Option<&MemberView> {
        Some(self.daemon.as_ref()?.roles.view())
    }

    /// Returns whether the roster in `log` lists the event log that this member has now.
    pub(super) fn is_on_roster(&self, log: &MemberView) -> bool {
        log.membership.roster.incarnations.get(usize::from(self.id.0)) == Some(&Some(self.log.incarnation))
    }

    /// Returns the number of the daemon's run.
    pub fn daemon_run(&self) -> Option<Run> {
        self.daemon.as_ref().map(|d| d.run)
    }

    /// Returns the time until which the daemon or its host is suspended.
    pub fn daemon_frozen_until(&self) -> SimNanos {
        self.daemon.as_ref().map_or(SimNanos(0), |d| d.frozen.until).max(self.frozen.until)
    }

    /// Returns the time until which an event that arrives for the daemon now is first held back. If the daemon is running, this
    /// is the time at which it last resumed.
    pub fn daemon_holds_until(&self, now: SimNanos) -> SimNanos {
        match &self.daemon {
            Some(d) if now >= self.frozen.until => d.frozen.holds_until(now).max(self.frozen.until),
            _ => self.frozen.holds_until(now),
        }
    }

    /// Returns whether the member's PostgreSQL instance accepts writes at this instant.
    pub fn writes(&self, now: SimNanos) -> bool {
        self.runs(now)
            && self
                .postgres
                .as_ref()
                .is_some_and(|p| !p.is_halted(now) && (p.is_writable() || now < p.orphans_until))
    }
}
