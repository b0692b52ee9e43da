//! Lowers the CPU priority of an overloaded instance. Without privileges, that is the only way to put pgfo ahead of it.

use super::process::{children, open_member, postmaster_pid};
use crate::guard::procs::pids;
use pgfo_system::proc::live_stat;
use rustix::io::Errno;
use rustix::process::{Pid, getpriority_process, setpriority_process};
use std::io;
use std::path::Path;

/// Gives all processes of the instance at least this nice value if `runnable_min` of them compete for the CPU. Returns the postmaster in
/// that case. The processes keep equal priorities, so that no query gets ahead of a WAL sender.
pub fn renice_if_overloaded(data_dir: &Path, nice: i32, runnable_min: usize) -> io::Result<Option<i32>> {
    // A starting postmaster has not written its file yet.
    let Ok(Some(postmaster)) = postmaster_pid(data_dir) else { return Ok(None) };
    if open_member(data_dir, postmaster)?.is_none() || !is_ahead_of(postmaster, nice)? {
        return Ok(None);
    }
    // Each millisecond of CPU time may take a second here, so the newest processes come first, and none is read twice.
    let (mut found, mut runnable) = (vec![postmaster], 0);
    for pid in pids().collect::<io::Result<Vec<_>>>()?.into_iter().rev() {
        let Some(child) = live_stat(pid)?.filter(|stat| stat.ppid == postmaster) else { continue };
        found.push(pid.0);
        runnable += usize::from(child.state == 'R');
        if runnable >= runnable_min {
            found.drain(..).try_for_each(|pid| renice(pid, nice))?;
        }
    }
    if runnable < runnable_min {
        return Ok(None);
    }
    // The postmaster may have started further processes before its own priority changed.
    children(postmaster)?.into_iter().try_for_each(|child| renice(child, nice))?;
    Ok(Some(postmaster))
}

fn is_ahead_of(pid: i32, nice: i32) -> io::Result<bool> {
    match getpriority_process(Pid::from_raw(pid)) {
        Err(Errno::SRCH) => Ok(false),
        own => Ok(own? < nice),
    }
}

fn renice(pid: i32, nice: i32) -> io::Result<()> {
    if !is_ahead_of(pid, nice)? {
        return Ok(());
    }
    match setpriority_process(Pid::from_raw(pid), nice) {
        Err(Errno::SRCH) => Ok(()),
        result => Ok(result?),
    }
}
