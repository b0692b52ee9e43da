//! Faults of a single node: killed and frozen processes. Each function returns when the fault has taken effect.

use super::error::{DemoError, Result};
use super::node::Node;
use super::processes::{self, Process, Signal};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use std::os::fd::OwnedFd;

impl Node {
    /// Kills the postmaster with SIGKILL, and returns when it is gone. Busy backends outlive it by
    /// some milliseconds.
    pub fn kill_postmaster(&self) -> Result<()> {
        processes::await_gone(self.signal_postmaster_kill()?)
    }

    /// Sends the postmaster SIGKILL, and does not wait.
    pub(super) fn signal_postmaster_kill(&self) -> Result<Pid> {
        let postmaster = self.require_postmaster()?;
        processes::send(postmaster.pid, Signal::KILL)?;
        Ok(postmaster.pid)
    }

    /// Returns the processes of the PostgreSQL instance, the postmaster first.
    pub(super) fn instance(&self) -> Result<Vec<Pid>> {
        let (postmaster, data) = (self.require_postmaster()?.pid, self.data_directory()?);
        let others =
            processes::below(data).into_iter().filter(|one| one.runs_in(data) && one.pid != postmaster);
        Ok(std::iter::once(postmaster).chain(others.map(|one| one.pid)).collect())
    }

    /// Stops PostgreSQL with a fast shutdown, and returns when the postmaster has exited. `pg_ctl` would poll only ten times
    /// per second.
    pub(super) fn stop_postmaster(&self) -> Result<()> {
        processes::end(self.require_postmaster()?.pid, Signal::INT)
    }

    /// Stops only the postmaster with SIGSTOP. Existing sessions are still served, and new connections hang.
    pub fn freeze_postmaster(&self) -> Result<()> {
        processes::send(self.require_postmaster()?.pid, Signal::STOP)
    }

    /// Undoes [`Self::freeze_postmaster`].
    pub fn thaw_postmaster(&self) -> Result<()> {
        processes::send(self.require_postmaster()?.pid, Signal::CONT)
    }

    /// Sends a signal to the postmaster, and returns whether one was running.
    pub fn signal_postmaster(&self, signal: Signal) -> Result<bool> {
        self.postmaster()
            .map_or(Ok(false), |postmaster| processes::send(postmaster.pid, signal).map(|()| true))
    }

    /// Sends a signal to the PostgreSQL processes with one of these titles, such as `checkpointer`, and returns whether there
    /// were any.
    pub fn signal_titled(&self, titles: &[&str], signal: Signal) -> Result<bool> {
        let found = self.titled(titles);
        found.iter().try_for_each(|process| processes::send(process.pid, signal))?;
        Ok(!found.is_empty())
    }

    /// Returns a pidfd of the PostgreSQL process with this title, or `None` if there is none.
    pub fn open_titled(&self, title: &str) -> Option<OwnedFd> {
        pidfd_open(self.titled(&[title]).first()?.pid, PidfdFlags::empty()).ok()
    }

    fn titled(&self, titles: &[&str]) -> Vec<Process> {
        let has_title = |process: &Process| {
            let line = process.arguments.first().and_then(|line| line.strip_prefix("postgres: "));
            line.is_some_and(|line| titles.iter().any(|title| line.contains(&format!(": {title}"))))
        };
        processes::below(self.dir()).into_iter().filter(has_title).collect()
    }

    /// Stops every process of the node with SIGSTOP: PostgreSQL, daemon, guard and HTTP server.
    pub fn freeze_node(&self) -> Result<()> {
        processes::freeze_below(self.dir())
    }

    /// Undoes [`Self::freeze_node`].
    pub fn thaw_node(&self) -> Result<()> {
        processes::thaw_below(self.dir())
    }

    /// Kills all processes of the node at once: PostgreSQL, daemon, guard and HTTP server. The address remains, so connections are refused,
    /// whereas a host without power would not respond at all.
    pub fn kill_node(&self) -> Result<()> {
        processes::kill_below(self.dir())?;
        self.reap_daemon()
    }

    /// Returns the PIDs of the node's live processes.
    pub fn processes(&self) -> Vec<u32> {
        let all = processes::below(self.dir()).into_iter();
        all.filter_map(|process| u32::try_from(process.pid.as_raw_nonzero().get()).ok()).collect()
    }

    /// Returns true if the node has processes, and every one of them is stopped.
    pub fn is_frozen(&self) -> bool {
        let all = processes::below(self.dir());
        !all.is_empty() && all.iter().all(Process::is_stopped)
    }

    fn require_postmaster(&self) -> Result<Process> {
        let none = || DemoError::State(format!("{}: the postmaster is not running", self.name()));
        self.require_postgres()?;
        self.postmaster().ok_or_else(none)
    }
}
