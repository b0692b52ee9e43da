//! The watched postmaster, and what is known about any other instance that answers in its place.

use super::unidentified::Answering;
use pgfo_postgres::guard::procs::Watched;
use pgfo_postgres::guard::protocol::ProcessId;
use pgfo_postgres::{Remains, ServerLog};
use pgfo_replay::BootNanos;
use pgfo_system::os;
use pgfo_system::proc::TICK_NANOS;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The watched postmaster, held by a descriptor. The descriptor shows that the process is running even if its data directory
/// was moved or removed.
#[derive(Clone, Default)]
pub struct Held {
    own: Rc<RefCell<Option<Watched>>>,
    /// The instance that answers on the connection, if it is a different one.
    pub(crate) answering: Answering,
    /// The state that the last postmaster left on disk, once that state no longer changes.
    pub(crate) left: Rc<RefCell<Option<Remains>>>,
    /// A process that has outlived the last postmaster. PostgreSQL cannot start while it runs, and `left` may still change.
    pub(crate) orphan: Rc<Cell<Option<ProcessId>>>,
    /// The log of the postmaster that was stopped for a planned restart, until another one answers.
    pub(crate) server_log: Rc<RefCell<Option<ServerLog>>>,
    /// Whether the postmaster was asked to stop for a restart, so that clients are waiting for the next one.
    pub(crate) is_restarting: Rc<Cell<bool>>,
    /// Whether an instance has ended after its first answer. If that answer arrived after the report of the exit, the core takes the
    /// instance for a new one that is running.
    pub(crate) must_repeat_exit: Rc<Cell<bool>>,
    /// Whether the guard's answer about its state is outstanding.
    pub(crate) awaits_guard: Rc<Cell<bool>>,
    /// The time until which this process held a lease.
    leased_until: Rc<Cell<BootNanos>>,
}

impl Held {
    /// Returns a new handle to the postmaster that a fence has to stop: the one that runs in the data directory, or one that
    /// replaced it and runs elsewhere.
    pub(crate) fn to_be_fenced(&self) -> Option<Watched> {
        self.living().or_else(|| self.answering.to_be_fenced())
    }

    /// Returns a new handle to the postmaster if it is running.
    pub(crate) fn living(&self) -> Option<Watched> {
        let held = self.own.borrow();
        let held = held.as_ref().filter(|held| !held.has_ended())?;
        // If no file descriptor is available, the fence searches for the postmaster as if it were unknown.
        let pidfd = held.pidfd.try_clone().ok()?;
        Some(Watched { postmaster: held.postmaster, pidfd })
    }

    /// Returns the postmaster that survived a fence which began at `begun`. A postmaster that was started later does not count.
    pub(crate) fn survivor_of(&self, begun: BootNanos) -> Option<ProcessId> {
        let own = self.own.borrow().as_ref().filter(|held| !held.has_ended()).map(|held| held.postmaster);
        let lives = own.or_else(|| self.answering.lives())?;
        let before = lives.start.0.saturating_add(1).saturating_mul(TICK_NANOS) < begun.0;
        before.then_some(lives.pid)
    }

    /// Records that the guard is armed until `until`, for a primary or for a standby that is being promoted.
    pub(crate) fn leased(&self, until: BootNanos) {
        self.leased_until.set(self.leased_until.get().max(until));
    }

    /// Whether the local PostgreSQL instance may hold a lease. A daemon that has just started does not know about the lease
    /// yet.
    pub(crate) fn may_lead(&self) -> bool {
        let until = self.leased_until.get();
        os::boot_now() < until || until == BootNanos(0) && self.answering.is_announced()
    }

    pub(crate) fn take(&self, watched: Option<Watched>) {
        *self.own.borrow_mut() = watched;
    }

    /// Returns the state that the last postmaster left on disk, while no postmaster is running.
    pub(crate) fn left(&self) -> Option<Remains> {
        self.left.borrow().clone()
    }
}
