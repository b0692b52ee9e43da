//! Stops and continues the processes of a data directory with signals (L14). The cgroup freezer would need privileges that the
//! guard has neither in a container nor under systemd. Any process of the same user can undo a SIGSTOP, so the guard keeps checking.

use super::fence::SCAN_PAUSE;
use super::procs::{self, DataDir, EMPTY_SCANS_MIN, Watched};
use super::protocol::{Postmaster, ProcessId, StartTicks};
use pgfo_replay::BootNanos;
use pgfo_system::os::{boot_now, if_there};
use pgfo_system::proc::live_stat;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The signals with which PostgreSQL is shut down.
const SHUTDOWN: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// One check reads the state of this many processes. The guard has a real-time priority, and must leave the CPU to the daemon.
const CHECKED_AT_ONCE: usize = 16;

/// The processes that the guard has stopped.
pub(super) struct Stopped {
    postmaster: Postmaster,
    /// The processes that were seen to be stopped.
    all: BTreeMap<ProcessId, StartTicks>,
    /// The processes that were sent the signal, but not yet seen to be stopped.
    signalled: BTreeSet<ProcessId>,
    /// The index at which the next check begins.
    next: usize,
}

impl Stopped {
    /// Stops the postmaster, so that it starts no further process.
    pub(super) fn postmaster(watched: &Watched) -> io::Result<Self> {
        let postmaster = watched.postmaster;
        if !may_run(postmaster.pid, postmaster.start)? {
            return Err(io::Error::other("the postmaster was not running"));
        }
        procs::send(&watched.pidfd, Signal::STOP)?;
        Ok(Self { postmaster, all: BTreeMap::new(), signalled: BTreeSet::from([postmaster.pid]), next: 0 })
    }

    /// Stops the other processes, which takes no longer than killing them. Fails if a later scan finds one running after `by`.
    pub(super) fn stop_others(&mut self, dir: &DataDir, by: BootNanos) -> io::Result<()> {
        self.stop_found(dir)?;
        let mut quiet_scans = 0;
        while quiet_scans < EMPTY_SCANS_MIN {
            if !self.stop_found(dir)? && self.confirm_signalled()? {
                quiet_scans += 1;
            } else if boot_now() < by {
                quiet_scans = 0;
                std::thread::sleep(SCAN_PAUSE);
            } else {
                return Err(io::Error::other("the processes were not stopped within fencing.reserve"));
            }
        }
        Ok(())
    }

    /// Scans once, and returns whether there was a new process to stop. A known process is not inspected again. It keeps its PID,
    /// because a stopped process does not exit, and a stopped postmaster reaps none that another program kills.
    fn stop_found(&mut self, dir: &DataDir) -> io::Result<bool> {
        let mut has_new = false;
        let scan = procs::scan_with(|pid| {
            let is_known = self.signalled.contains(&pid) || self.all.contains_key(&pid);
            let is_new = !is_known && dir.is_cwd_of(pid)?;
            has_new |= is_new;
            Ok(is_new && procs::signal(dir, pid, Signal::STOP)?)
        });
        self.signalled.extend(&scan.found);
        scan.unseen.map_or(Ok(has_new), Err)
    }

    /// Reads the state of each process that was not yet seen to be stopped, and returns whether all have stopped or exited.
    fn confirm_signalled(&mut self) -> io::Result<bool> {
        for pid in self.signalled.clone() {
            if let Some(stat) = live_stat(pid)? {
                let start = StartTicks(stat.starttime);
                if stat.state != 'T' && may_run(pid, start)? {
                    continue;
                }
                self.all.insert(pid, start);
            }
            self.signalled.remove(&pid);
        }
        Ok(self.signalled.is_empty())
    }

    /// Checks the postmaster and the next few processes. Fails if one was continued, or if a shutdown is waiting, because a service
    /// manager continues the processes that it stops.
    pub(super) fn verify(&mut self) -> io::Result<()> {
        let some = self.all.iter().skip(self.next).take(CHECKED_AT_ONCE).map(|(pid, start)| (*pid, *start));
        if let Some(pid) = running(some.chain([(self.postmaster.pid, self.postmaster.start)]))? {
            return Err(io::Error::other(format!("another program has continued or killed process {pid}")));
        }
        self.next = Some(self.next + CHECKED_AT_ONCE).filter(|next| *next < self.all.len()).unwrap_or(0);
        match is_pending(self.postmaster.pid, &SHUTDOWN)? {
            true => Err(io::Error::other("PostgreSQL was asked to shut down")),
            false => Ok(()),
        }
    }

    /// Kills the children without waiting for the disk, because another program may have continued them. The postmaster is only
    /// stopped again, so that it keeps another one from starting until the fence has checked the seal.
    pub(super) fn kill(self, dir: &DataDir) {
        let known = self.all.into_keys().chain(self.signalled);
        let children = known.filter(|pid| *pid != self.postmaster.pid).map(|pid| (pid, Signal::KILL));
        for (pid, signal) in [(self.postmaster.pid, Signal::STOP)].into_iter().chain(children) {
            // The fence that follows finds and reports whatever is left.
            procs::signal(dir, pid, signal).ok();
        }
    }

    /// Continues every process before `by`.
    pub(super) fn resume(mut self, by: BootNanos) -> io::Result<()> {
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

fn running(processes: impl Iterator<Item = (ProcessId, StartTicks)>) -> io::Result<Option<ProcessId>> {
    for (pid, start) in processes {
        if may_run(pid, start)? {
            return Ok(Some(pid));
        }
    }
    Ok(None)
}

/// Returns whether a process may execute its program. One that waits for a disk or a CPU with a pending SIGSTOP stops before it
/// leaves the kernel. It may do so between two reads, so its state is read again.
fn may_run(pid: ProcessId, start: StartTicks) -> io::Result<bool> {
    let is_active =
        || live_stat(pid).map(|stat| stat.is_some_and(|stat| stat.starttime == start.0 && stat.state != 'T'));
    Ok(is_active()? && !is_pending(pid, &[Signal::STOP])? && is_active()?)
}

/// Returns whether one of these signals was sent to a process, and has not been delivered. A suspension may ask this for every
/// process, so it does not have `proc::status` parse the other fifty lines.
fn is_pending(pid: ProcessId, signals: &[Signal]) -> io::Result<bool> {
    let Some(status) = if_there(std::fs::read(format!("/proc/{pid}/status")))? else { return Ok(false) };
    let mask = String::from_utf8_lossy(&status)
        .lines()
        .find_map(|line| u128::from_str_radix(line.strip_prefix("ShdPnd:")?.trim(), 16).ok())
        .ok_or_else(|| io::Error::other(format!("the pending signals of process {pid} are unknown")))?;
    Ok(signals.iter().any(|signal| mask >> (signal.as_raw() - 1) & 1 == 1))
}
