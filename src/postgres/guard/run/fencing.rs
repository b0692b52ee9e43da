//! Performs a fence in the guard's loop (L7). The path of the data directory may lead elsewhere than at the last check, so the fence
//! covers both the directory in which the postmaster ran and the one that is there now.

use super::{FENCE_NEAR, Loop};
use crate::guard::fence::{Head, SEAL_WAIT_MAX, fence};
use crate::guard::orphans;
use crate::guard::protocol::FenceOutcome;
use pgfo_replay::BootNanos;
use pgfo_system::journal::Priority;
use pgfo_system::os::boot_now;
use rustix::fs::{Mode, OFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

impl Loop {
    pub(super) fn fence(&mut self, by: Option<BootNanos>) -> FenceOutcome {
        let stopped = self.stopped.take();
        // Store the fence first, so that it continues even if this guard is killed.
        self.keep_deadline();
        self.clients.flush();
        let left = by.map_or(0, |by| by.nanos_since(boot_now()));
        if left > FENCE_NEAR.0 / 2 {
            self.resolve_again(SEAL_WAIT_MAX.0.min(left / 16));
        }
        let place = self.place_of_postmaster();
        let head = match &self.watched {
            // The pidfd shows the exit before the loop has processed it.
            Some(watched) if watched.has_ended() => Head::Gone,
            Some(watched) => Head::Watched(watched),
            None if self.postmaster_ended => Head::Gone,
            None => Head::Unknown,
        };
        if let Some(stopped) = stopped {
            stopped.kill(&self.dir);
        }
        let mut outcome = fence(&self.dir, by, head, &mut |within| self.disk.seal(within));
        // A late fence had no time to wait for the disk before it killed.
        let is_resolved = outcome.is_complete() && self.resolve_again(SEAL_WAIT_MAX.0);
        if self.dir.was_replaced() {
            if let Some(Err(why)) = place.map(|it| self.disk.include_in_seal(it?)) {
                self.say(Priority::Warning, format!("cannot seal the former data directory: {why}"));
            }
            if is_resolved {
                let again = fence(&self.dir, None, Head::Unknown, &mut |within| self.disk.seal(within));
                let took = pgfo_replay::Nanos(boot_now().nanos_since(outcome.started));
                outcome = FenceOutcome {
                    killed: outcome.killed + again.killed,
                    started: outcome.started,
                    took,
                    ..again
                };
            }
        }
        match (outcome.is_complete(), is_resolved) {
            (true, true) => self.dir.forget_former(),
            (true, false) => outcome.left = u32::MAX,
            (false, _) => {}
        }
        outcome
    }

    /// The next check of the data directory repeats a failed attempt. Until then, only the pidfd reports an exit.
    pub(super) fn watch_death_pipes(&mut self) {
        if let Some(watched) = self.watched.as_ref().filter(|_| self.death_pipes.is_empty()) {
            self.death_pipes = orphans::death_pipes(watched).unwrap_or_default();
        }
    }

    pub(super) fn kill_orphans(&mut self) {
        match self.watched.as_ref().map_or(Ok(0), |watched| orphans::kill(&self.dir, watched)) {
            Ok(0) => {}
            Ok(killed) => {
                self.say(Priority::Info, format!("killed {killed} processes whose postmaster has died"))
            }
            Err(why) => {
                self.say(
                    Priority::Warning,
                    format!("could not kill the processes of the dead postmaster: {why}"),
                );
            }
        }
    }

    /// Finds out where the path leads now. Returns whether the disk has responded in time.
    fn resolve_again(&mut self, nanos: u64) -> bool {
        let Some(sight) = self.disk.check_now(Duration::from_nanos(nanos)) else { return false };
        if self.dir.apply_check(sight.real, sight.inode) {
            self.disk.mark();
        }
        true
    }

    /// Holds the working directory of a running postmaster, without reading its disk.
    fn place_of_postmaster(&self) -> Option<io::Result<OwnedFd>> {
        let watched = self.watched.as_ref()?;
        let path = format!("/proc/{}/cwd", watched.postmaster.pid);
        let place = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        // After its exit, the PID may be another process's.
        (!watched.has_ended()).then(|| Ok(place?))
    }
}
