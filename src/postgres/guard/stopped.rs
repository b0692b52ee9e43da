//! Stops and continues the processes of a data directory with signals (L14). The cgroup freezer would need privileges that the
//! guard has neither in a container nor under systemd. Any process of the same user can undo a SIGSTOP, so the guard keeps checking.

use super::fence::SCAN_PAUSE;
use super::procs::{self, DataDir, EMPTY_SCANS_MIN, Watched};
use super::protocol::{Postmaster, ProcessId, StartTicks};
use pgfo_replay::BootNanos;
use pgfo_system::os::{boot_now, if_there};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io;

/// The signals with which PostgreSQL is shut down.
const SHUTDOWN: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];

/// The processes that the guard has stopped.
pub(super) struct Stopped {
    postmaster: Postmaster,
    all: BTreeSet<(ProcessId, StartTicks)>,
}

impl Stopped {
    /// Stops every process, and verifies that before `by`. After an error, some of them may be stopped.
    pub(super) fn stop(dir: &DataDir, watched: &Watched, by: BootNanos) -> io::Result<Self> {
        let postmaster = watched.postmaster;
        if !may_run(postmaster.pid, postmaster.start)? {
            return Err(io::Error::other("the postmaster was not running"));
        }
        // The postmaster comes first, so that it starts no further process.
        procs::send(&watched.pidfd, Signal::STOP)?;
        let mut stopped = Self { postmaster, all: BTreeSet::from([(postmaster.pid, postmaster.start)]) };
        let mut quiet_scans = 0;
        while quiet_scans < EMPTY_SCANS_MIN {
            if boot_now() >= by {
                return Err(io::Error::other("the processes were not stopped within fencing.reserve"));
            }
            let scan = procs::scan(dir);
            scan.unseen.map_or(Ok(()), Err)?;
            quiet_scans += 1;
            for process in scan.found {
                if stopped.all.insert((process.pid, process.start)) {
                    procs::signal(dir, process.pid, Signal::STOP)?;
                    quiet_scans = 0;
                }
            }
            if stopped.running()?.is_some() {
                quiet_scans = 0;
                std::thread::sleep(SCAN_PAUSE);
            }
        }
        Ok(stopped)
    }

    fn running(&self) -> io::Result<Option<ProcessId>> {
        for (pid, start) in &self.all {
            if may_run(*pid, *start)? {
                return Ok(Some(*pid));
            }
        }
        Ok(None)
    }

    /// Fails if a process was continued, or if a shutdown is waiting. A service manager continues the processes that it stops.
    pub(super) fn verify(&self) -> io::Result<()> {
        if let Some(pid) = self.running()? {
            return Err(io::Error::other(format!("another program has continued process {pid}")));
        }
        match is_pending(self.postmaster.pid, &SHUTDOWN)? {
            true => Err(io::Error::other("PostgreSQL was asked to shut down")),
            false => Ok(()),
        }
    }

    /// Kills the children without waiting for the disk, because another program may have continued them. The postmaster is only
    /// stopped again, so that it keeps another one from starting until the fence has checked the seal.
    pub(super) fn kill(self, dir: &DataDir) {
        let children = self
            .all
            .iter()
            .map(|(pid, _)| (*pid, Signal::KILL))
            .filter(|(pid, _)| *pid != self.postmaster.pid);
        for (pid, signal) in [(self.postmaster.pid, Signal::STOP)].into_iter().chain(children) {
            // The fence that follows finds and reports whatever is left.
            procs::signal(dir, pid, signal).ok();
        }
    }

    /// Continues every process before `by`.
    pub(super) fn resume(self, by: BootNanos) -> io::Result<()> {
        self.verify()?;
        for (pid, start) in self.all {
            if boot_now() >= by {
                return Err(io::Error::other("the new lease has ended too"));
            }
            if let Some(process) = procs::hold(pid)?.filter(|process| process.postmaster.start == start) {
                procs::send(&process.pidfd, Signal::CONT)?;
            }
        }
        Ok(())
    }
}

/// Returns whether a process may execute its program. One that waits for a disk or a CPU with a pending SIGSTOP stops before it
/// leaves the kernel. It may do so between two reads, so its state is read again.
fn may_run(pid: ProcessId, start: StartTicks) -> io::Result<bool> {
    let is_active = || {
        procs::live_stat(pid)
            .map(|stat| stat.is_some_and(|stat| stat.start_ticks == start.0 && stat.state != 'T'))
    };
    Ok(is_active()? && !is_pending(pid, &[Signal::STOP])? && is_active()?)
}

/// Returns whether one of these signals was sent to a process, and has not been delivered.
fn is_pending(pid: ProcessId, signals: &[Signal]) -> io::Result<bool> {
    let Some(status) = if_there(std::fs::read(format!("/proc/{pid}/status")))? else { return Ok(false) };
    let mask = String::from_utf8_lossy(&status)
        .lines()
        .find_map(|line| u128::from_str_radix(line.strip_prefix("ShdPnd:")?.trim(), 16).ok())
        .ok_or_else(|| io::Error::other(format!("the pending signals of process {pid} are unknown")))?;
    Ok(signals.iter().any(|signal| mask >> (signal.as_raw() - 1) & 1 == 1))
}
