//! Simulates a guard: the rules of the guard process, in simulated time (L6, L7, L8).

use super::queue::Run;
use pgfo_core::{Nanos, Plant, planted};
use pgfo_events::{GuardReport, Incarnation, Term};
use pgfo_guard::state::Held;
use pgfo_replay::BootNanos;

/// An armed guard fences at once if the host was suspended for at least this long.
pub(super) const STALL_MAX: Nanos = Nanos::from_millis(1_000);

/// The state of the guard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum GuardState {
    #[default]
    Idle,
    /// The guard fences at the deadline minus the reserve.
    Armed {
        /// The term of the lease.
        term: Term,
        until: BootNanos,
    },
    /// The guard was ordered to stop guarding.
    StoodDown,
    Fenced,
    /// PostgreSQL is suspended, and is fenced at `until` (L14).
    Suspended {
        term: Term,
        since: BootNanos,
        until: BootNanos,
    },
}

/// The guard of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Guard {
    pub state: GuardState,
    pub run: Run,
    /// Whether a fence is in progress.
    pub fencing: bool,
    /// The number of fences that have begun. A fence that completes late must not complete a later one.
    pub fences: u64,
    /// Whether this data was ever guarded. The marker is stored beside the data and survives every restart (L9).
    pub marked: bool,
    /// Whether the guard was killed and has not been restarted yet.
    pub gone: bool,
    /// Whether the daemon is connected to the guard.
    pub reached: bool,
    /// Whether the daemon requested the current fence and waits for its completion.
    pub asked: bool,
    /// Whether the guard inherited its deadline from the previous guard.
    pub inherited: bool,
    late: bool,
    highest: Term,
    ended: Term,
    /// The event log to which these terms belong.
    terms_of: Option<Incarnation>,
    /// The state that a killed guard left for its successor, and the daemon's update for that successor while no guard was
    /// running.
    left: Option<Held>,
    said: Option<Held>,
}

impl Guard {
    /// Creates an idle guard.
    pub fn new(run: Run) -> Self {
        Self { run, reached: true, ..Self::default() }
    }

    /// Replaces the guard with a new process. Only the marker on disk is preserved.
    pub fn restart(&mut self, run: Run) {
        *self = Self { marked: self.marked, ..Self::new(run) };
    }

    /// Kills only the guard. Its deadline is left for the next guard, as in `src/postgres/guard/kept.rs`.
    pub fn die(&mut self, run: Run, now: BootNanos) {
        let held = |term, deadline, fences| {
            Some(Held { term, deadline, fences, incarnation: self.terms_of.unwrap_or_default() })
        };
        let left = match self.state {
            GuardState::Armed { term, until } => held(term, until, false),
            GuardState::Suspended { term, since, .. } => held(term, since, true),
            GuardState::Fenced if self.fencing => held(self.ended, now, true),
            _ => None,
        };
        let left = left.filter(|_| !planted(Plant::DeadlineDiesWithGuard));
        let said = self.said;
        *self = Self { marked: self.marked, gone: true, reached: false, left, said, ..Self::new(run) };
    }

    /// Stores the daemon's current lease deadline for the next guard. A deadline of 0 means that the tenure is over.
    pub fn say(&mut self, term: Term, deadline: BootNanos, incarnation: Incarnation) {
        self.said = Some(Held { term, incarnation, deadline, fences: false });
    }

    /// Orders the next guard to disarm while no guard is running. Returns whether it will do so.
    pub fn stand_down_for_next(&mut self) -> bool {
        let stands_down = self.gone && !self.left.is_some_and(|left| left.fences);
        if let Some(left) = self.left.filter(|_| stands_down) {
            self.say(left.term, BootNanos(0), left.incarnation);
        }
        stands_down
    }

    /// Returns whether the lease expired while no guard could fence in time. This stays true until the next guard has completed
    /// the fence.
    pub fn is_late(&self, now: BootNanos, reserve: Nanos) -> bool {
        let left = self.left.and_then(|left| left.as_said(self.said));
        self.late && self.fencing || left.is_some_and(|l| l.deadline.0.saturating_sub(reserve.0) <= now.0)
    }

    /// Starts the next guard, which continues from the state of the killed one.
    pub fn come_back(&mut self, now: BootNanos, reserve: Nanos) {
        self.late = self.is_late(now, reserve);
        self.gone = false;
        (self.state, self.highest, self.ended, self.terms_of) = (GuardState::Idle, Term(0), Term(0), None);
        let said = self.said.take();
        if let Some(left) = self.left.take().and_then(|left| left.as_said(said)) {
            self.state = GuardState::Armed { term: left.term, until: left.deadline };
            self.inherited = true;
            (self.highest, self.terms_of) = (left.term, Some(left.incarnation));
        }
    }

    /// Returns the parts of the guard's state that affect its future behavior, excluding the deadline.
    pub fn shape(&self) -> impl std::hash::Hash + use<> {
        let armed = (self.armed().map(|a| a.0), self.suspended().map(|(since, _)| since));
        (std::mem::discriminant(&self.state), armed, self.fencing, self.marked, self.highest, self.ended)
    }

    /// Returns the deadline that the guard holds.
    pub const fn armed(&self) -> Option<(Term, BootNanos)> {
        match self.state {
            GuardState::Armed { term, until } => Some((term, until)),
            _ => None,
        }
    }

    /// Returns the term that the guard has fenced completely and keeps fenced.
    pub fn fenced(&self) -> Option<Term> {
        (self.state == GuardState::Fenced && !self.fencing).then_some(self.ended)
    }

    /// Arms the guard or extends its deadline. Returns whether the guard holds the deadline.
    pub fn arm(
        &mut self,
        now: BootNanos,
        reserve: Nanos,
        term: Term,
        until: BootNanos,
        of: Incarnation,
    ) -> bool {
        if self.suspended().is_some() {
            return false;
        }
        if self.terms_of != Some(of) && self.armed().is_none() {
            self.terms_of = Some(of);
            (self.highest, self.ended) = (Term(0), Term(0));
        }
        if self.fencing || term <= self.ended || term < self.highest {
            return false;
        }
        if self.armed().is_some_and(|(t, held)| t == term && until <= held) {
            return true;
        }
        if until.0.saturating_sub(reserve.0) <= now.0 {
            return false;
        }
        self.highest = term;
        self.marked = true;
        (self.inherited, self.late) = (false, false);
        self.state = GuardState::Armed { term, until };
        true
    }

    /// Returns the beginning and the limit of the suspension.
    pub const fn suspended(&self) -> Option<(BootNanos, BootNanos)> {
        match self.state {
            GuardState::Suspended { since, until, .. } => Some((since, until)),
            _ => None,
        }
    }

    /// Begins a suspension that lasts until the deadline, and returns its report.
    pub fn suspend(&mut self, since: BootNanos) -> Option<GuardReport> {
        let (term, until) = self.armed().filter(|_| !self.fencing)?;
        self.state = GuardState::Suspended { term, since, until };
        Some(GuardReport::Suspended { term, since })
    }

    pub const fn keep_suspended(&mut self, limit: BootNanos) {
        if let GuardState::Suspended { until, .. } = &mut self.state {
            *until = limit;
        }
    }

    /// Ends the suspension that began at `began`, if the new lease outlasts `needed`. Returns the report of that.
    pub fn resume(&mut self, began: BootNanos, needed: BootNanos, until: BootNanos) -> Option<GuardReport> {
        let GuardState::Suspended { term, since, .. } = self.state else { return None };
        (since == began && needed < until && !self.fencing).then(|| {
            self.state = GuardState::Armed { term, until };
            GuardReport::Resumed { term, since }
        })
    }

    /// Begins a fence, which ends every tenure that this guard knows.
    pub fn begin_fence(&mut self) {
        self.ended = self.ended.max(self.highest);
        self.state = GuardState::Fenced;
        self.fencing = true;
        self.fences += 1;
    }

    /// Begins a fence that the daemon performs without the guard. The guard keeps its deadline.
    pub fn begin_fence_beside(&mut self) {
        self.fencing = true;
        self.fences += 1;
    }

    /// Ends the tenure of a term. The guard refuses if processes are left and nothing was fenced. The caller then orders the
    /// guard to disarm, unless it holds the deadline of a later term, because the remaining processes belong to a standby
    /// that keeps running.
    pub fn release(&mut self, term: Term, sealed: bool, lives: bool) {
        let refused =
            self.fencing || term < self.highest || !sealed || lives && self.state != GuardState::Fenced;
        if refused {
            if term >= self.highest {
                self.stand_down();
            }
            return;
        }
        self.ended = self.ended.max(term);
        self.highest = self.highest.max(term);
        if self.state != GuardState::StoodDown {
            self.state = GuardState::Idle;
        }
    }

    /// Disarms the guard, unless a fence or a suspension is in progress. Returns whether the guard was disarmed.
    pub fn stand_down(&mut self) -> bool {
        let may = !self.fencing && self.suspended().is_none();
        if may {
            self.state = GuardState::StoodDown;
        }
        may
    }
}
