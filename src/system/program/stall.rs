//! Detects that a program has stopped making progress. No deadline suits a program whose run time depends on the size of the
//! database.

use crate::proc::{self, Stat, processes};
use crate::wait::Wait;
use std::io;
use std::time::Duration;

/// A stall is this many consecutive checks without progress.
const CHECKS: u32 = 20;

/// The limit on the time without progress.
#[derive(Clone, Copy)]
pub struct Stall<'w> {
    pub max: Duration,
    /// Returns a value that changes with any progress. The argument is the program's PID, which for a command line is also its
    /// process group.
    pub work: &'w dyn Fn(i32) -> io::Result<u64>,
}

impl Stall<'_> {
    pub(super) fn wait(self) -> Wait {
        Wait::while_progressing(self.max, self.max / CHECKS)
    }

    /// Returns once the work has not changed for the maximum time.
    pub async fn occurs(self, group: i32) {
        let mut wait = self.wait();
        while wait.pause_async().await.is_ok() {
            wait.note_work((self.work)(group).ok());
        }
    }
}

/// Returns a measure of what the processes of a group have read, written and computed.
pub fn group_work(group: i32) -> io::Result<u64> {
    Ok(processes()?.iter().filter(|stat| stat.pgrp == group).filter_map(|stat| done_by(stat.pid)).sum())
}

/// Returns that measure for a program, its descendants and every local server. The server that works for a client or for
/// `systemctl` is not their descendant.
pub(super) fn database_work(program: i32) -> io::Result<u64> {
    let all = processes()?;
    let servers = all.iter().filter(|stat| ["postgres", "postmaster"].contains(&stat.comm.as_str()));
    Ok(servers.map(|stat| stat.pid).chain(family(program, &all)).filter_map(done_by).sum())
}

/// Returns the bytes read and written plus the clock ticks in user and kernel mode (proc(5)), or `None` if the process has
/// exited.
pub fn done_by(pid: i32) -> Option<u64> {
    // The counters of another user's process cannot be read, so only its ticks count.
    let bytes = proc::io_counters(pid).ok().flatten().map_or(0, |io| io.rchar + io.wchar);
    Some(bytes + proc::cpu_ticks(&proc::stat(pid).ok()??))
}

/// Returns a process and then its descendants.
pub(super) fn family(root: i32, all: &[Stat]) -> Vec<i32> {
    let mut family = vec![root];
    while let Some(child) = all.iter().find(|stat| family.contains(&stat.ppid) && !family.contains(&stat.pid))
    {
        family.push(child.pid);
    }
    family
}
