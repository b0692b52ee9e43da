//! The postmaster that is watched, and what is known of whoever answers in its place.

use super::stranger::Answering;
use crate::guard::procs::Watched;
use crate::guard::protocol::ProcessId;
use crate::os;
use crate::postgres::{Remains, ServerLog};
use pgfo_replay::BootNanos;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The kernel's clock ticks, in nanoseconds (proc(5): `starttime`, in units of 1/100 s).
const TICK_NANOS: u64 = 10_000_000;

/// The postmaster that is watched, held by a descriptor: it is known to live wherever its data directory has gone.
#[derive(Clone, Default)]
pub struct Held {
    own: Rc<RefCell<Option<Watched>>>,
    /// Whoever answers, if that is another one.
    pub(super) answering: Answering,
    /// What the last one left, once nothing of it moves.
    pub(super) left: Rc<RefCell<Option<Remains>>>,
    /// The log of the postmaster that was stopped for a planned restart, until another one answers.
    pub(super) server_log: Rc<RefCell<Option<ServerLog>>>,
    /// Until when this process held a lease.
    leased_until: Rc<Cell<BootNanos>>,
}

impl Held {
    /// Returns whom a fence has to end, held anew: the postmaster that works in the data directory, or one that took its
    /// place elsewhere.
    pub(super) fn to_be_fenced(&self) -> Option<Watched> {
        self.living().or_else(|| self.answering.to_be_fenced())
    }

    /// Returns the postmaster, held anew, if it lives.
    pub(super) fn living(&self) -> Option<Watched> {
        let held = self.own.borrow();
        let held = held.as_ref().filter(|held| !held.has_ended())?;
        // Without a descriptor to spare it is looked for as if it were not known.
        let pidfd = held.pidfd.try_clone().ok()?;
        Some(Watched { postmaster: held.postmaster, pidfd })
    }

    /// Returns the postmaster that a fence left alive which began at this instant; one that was started since is none.
    pub(super) fn survivor_of(&self, begun: BootNanos) -> Option<ProcessId> {
        let own = self.own.borrow().as_ref().filter(|held| !held.has_ended()).map(|held| held.postmaster);
        let lives = own.or_else(|| self.answering.lives())?;
        let before = lives.start.0.saturating_add(1).saturating_mul(TICK_NANOS) < begun.0;
        before.then_some(lives.pid)
    }

    /// The guard is armed until then, for a primary or one that is being promoted.
    pub(super) fn leased(&self, until: BootNanos) {
        self.leased_until.set(self.leased_until.get().max(until));
    }

    /// Whether the local PostgreSQL may hold a lease; a daemon that just started has not heard of it yet.
    pub(super) fn may_lead(&self) -> bool {
        let until = self.leased_until.get();
        os::boot_now() < until || until == BootNanos(0) && self.answering.is_announced()
    }

    pub(super) fn take(&self, watched: Option<Watched>) {
        *self.own.borrow_mut() = watched;
    }

    /// Returns what the last postmaster left, while none runs.
    pub(super) fn left(&self) -> Option<Remains> {
        self.left.borrow().clone()
    }
}
