//! Performs the steps of a suspension in the guard's loop (L14). Each step returns its result for the state machine.

use super::Loop;
use crate::guard::facts::Input;
use crate::guard::stopped::Stopped;
use pgfo_replay::{BootNanos, Nanos};
use pgfo_system::os::boot_now;
use std::io;
use std::time::Duration;

/// The pause between two checks that the processes are still stopped.
pub(super) const VERIFY_INTERVAL: Nanos = Nanos::from_millis(10);
/// The longest wait for the removal of the seal. The daemon considers the guard lost after 2 s.
const UNSEAL_WAIT_MAX: Nanos = Nanos::from_millis(1_500);

impl Loop {
    pub(super) fn stop_processes(&mut self, by: BootNanos) -> io::Result<Input> {
        // The next guard fences if this one is killed.
        self.keep_deadline();
        let postmaster = self.watched.as_ref().filter(|_| !self.dir.was_replaced());
        let postmaster =
            postmaster.ok_or_else(|| io::Error::other("no postmaster runs in the data directory"))?;
        self.disk.seal_for_suspension()?;
        self.stopped.insert(Stopped::postmaster(postmaster)?).stop_others(&self.dir, by)?;
        self.disk.request_check();
        Ok(Input::Stopped)
    }

    pub(super) fn verify_stopped(&mut self) {
        if let Some(Err(why)) = self.stopped.as_mut().map(Stopped::verify) {
            self.step(failed(why));
        }
    }

    pub(super) fn unseal(&mut self, by: BootNanos, deadline: BootNanos) -> io::Result<Input> {
        self.disk.unseal(Duration::from_nanos(by.nanos_since(boot_now()).min(UNSEAL_WAIT_MAX.0)))?;
        // The new lease proves nothing if the host was stalled meanwhile.
        self.check_clocks();
        Ok(Input::Unsealed(deadline))
    }

    pub(super) fn continue_processes(&mut self, by: BootNanos, deadline: BootNanos) -> io::Result<Input> {
        self.stopped.take().ok_or_else(|| io::Error::other("no process is stopped"))?.resume(by)?;
        Ok(Input::Continued(deadline))
    }
}

pub(super) fn failed(why: impl std::fmt::Display) -> Input {
    Input::SuspensionFailed(why.to_string())
}
