//! A simulated guard: the same rules as the guard process, in simulated time (L6, L7, L8).

use super::queue::Run;
use crate::core::guard::state::Held;
use crate::core::{Nanos, Plant, planted};
use crate::events::{Incarnation, Term};
use pgfo_replay::BootNanos;

/// A standstill of the host that fences at once while armed.
pub(super) const STALL_MAX: Nanos = Nanos::from_millis(1_000);

/// What the guard is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum GuardState {
    #[default]
    Idle,
    /// Fences at the deadline, less the reserve.
    Armed {
        /// The term of the lease.
        term: Term,
        until: BootNanos,
    },
    /// Told to guard no more.
    StoodDown,
    Fenced,
}

/// The guard of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Guard {
    pub state: GuardState,
    pub run: Run,
    /// Whether a fence is under way.
    pub fencing: bool,
    /// How many fences have begun: one that ends late must not end a later one.
    pub fences: u64,
    /// Whether this data was ever guarded: a mark beside the data, which outlives everything (L9).
    pub marked: bool,
    /// Whether it was killed, and not started again yet.
    pub gone: bool,
    /// Whether the daemon is connected to it.
    pub reached: bool,
    /// Whether the daemon asked for the fence under way, and waits for its end.
    pub asked: bool,
    /// Whether the deadline that it holds is one that the guard before it left.
    pub inherited: bool,
    late: bool,
    highest: Term,
    ended: Term,
    /// The log whose terms these are.
    terms_of: Option<Incarnation>,
    /// What the one that was killed left for the next one, and what the daemon said to that while there was none.
    left: Option<Held>,
    said: Option<Held>,
}

impl Guard {
    /// Makes an idle guard.
    pub fn new(run: Run) -> Self {
        Self { run, reached: true, ..Self::default() }
    }

    /// A new process takes the place of this one: only the mark on the disk is left.
    pub fn restart(&mut self, run: Run) {
        *self = Self { marked: self.marked, ..Self::new(run) };
    }

    /// It is killed alone. What it answers for is left for the next one, as `src/guard/kept.rs` keeps it.
    pub fn die(&mut self, run: Run, now: BootNanos) {
        let held = |term, deadline, fences| {
            Some(Held { term, deadline, fences, incarnation: self.terms_of.unwrap_or_default() })
        };
        let left = match self.state {
            GuardState::Armed { term, until } => held(term, until, false),
            GuardState::Fenced if self.fencing => held(self.ended, now, true),
            _ => None,
        };
        let left = left.filter(|_| !planted(Plant::DeadlineDiesWithGuard));
        let said = self.said;
        *self = Self { marked: self.marked, gone: true, reached: false, left, said, ..Self::new(run) };
    }

    /// The daemon says to the next one until when the lease stands; 0 once the tenure is over.
    pub fn say(&mut self, term: Term, deadline: BootNanos, incarnation: Incarnation) {
        self.said = Some(Held { term, incarnation, deadline, fences: false });
    }

    /// While there is none, the next one is told to stand down; returns whether it will.
    pub fn stand_down_for_next(&mut self) -> bool {
        let stands_down = self.gone && !self.left.is_some_and(|left| left.fences);
        if let Some(left) = self.left.filter(|_| stands_down) {
            self.say(left.term, BootNanos(0), left.incarnation);
        }
        stands_down
    }

    /// The lease has run out, and there was no guard that would have fenced in time: until the next one has.
    pub fn is_late(&self, now: BootNanos, reserve: Nanos) -> bool {
        let left = self.left.and_then(|left| left.as_said(self.said));
        self.late && self.fencing || left.is_some_and(|l| l.deadline.0.saturating_sub(reserve.0) <= now.0)
    }

    /// The next one is started, and goes on where the one before was killed.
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

    /// Returns what of it tells two futures apart, its deadline aside.
    pub(super) fn shape(&self) -> impl std::hash::Hash + use<> {
        let armed = self.armed().map(|a| a.0);
        (std::mem::discriminant(&self.state), armed, self.fencing, self.marked, self.highest, self.ended)
    }

    /// Returns the deadline it holds.
    pub const fn armed(&self) -> Option<(Term, BootNanos)> {
        match self.state {
            GuardState::Armed { term, until } => Some((term, until)),
            _ => None,
        }
    }

    /// Returns the term it has fenced completely, and keeps so.
    pub fn fenced(&self) -> Option<Term> {
        (self.state == GuardState::Fenced && !self.fencing).then_some(self.ended)
    }

    /// Arms, or extends; returns whether the deadline is held.
    pub fn arm(
        &mut self,
        now: BootNanos,
        reserve: Nanos,
        term: Term,
        until: BootNanos,
        of: Incarnation,
    ) -> bool {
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

    /// A fence begins: it ends every tenure known here.
    pub fn begin_fence(&mut self) {
        self.ended = self.ended.max(self.highest);
        self.state = GuardState::Fenced;
        self.fencing = true;
        self.fences += 1;
    }

    /// The daemon fences without it: what it holds stands.
    pub fn begin_fence_beside(&mut self) {
        self.fencing = true;
        self.fences += 1;
    }

    /// The tenure of a term is over; refused while processes are left and nothing was fenced. Whoever asked then
    /// has it stand down, unless a later term's deadline is held: what is left is a standby that goes on.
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

    /// Stands down, unless a fence is under way; returns whether it did.
    pub fn stand_down(&mut self) -> bool {
        if !self.fencing {
            self.state = GuardState::StoodDown;
        }
        !self.fencing
    }
}
