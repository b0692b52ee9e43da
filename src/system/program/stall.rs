//! Detects that a program has stopped making progress. No deadline suits a program whose run time depends on the size of the
//! database.

use crate::os::ProcessStat;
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
    Ok(processes()?.iter().filter(|(_, stat)| stat.group == group).filter_map(|(pid, _)| done_by(*pid)).sum())
}

/// Returns that measure for a program, its descendants and every local server. The server that works for a client or for
/// `systemctl` is not their descendant.
pub(super) fn database_work(program: i32) -> io::Result<u64> {
    let all = processes()?;
    let servers = all.iter().filter(|(_, stat)| ["postgres", "postmaster"].contains(&stat.name.as_str()));
    Ok(servers.map(|(pid, _)| *pid).chain(family(program, &all)).filter_map(done_by).sum())
}

/// Returns the bytes read and written plus the clock ticks in user and kernel mode (proc(5)), or `None` if the process has
/// exited.
pub fn done_by(pid: i32) -> Option<u64> {
    let io = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let bytes = io.lines().filter(|l| l.starts_with("rchar:") || l.starts_with("wchar:"));
    let bytes = bytes.filter_map(|l| l.split_once(' ')?.1.parse::<u64>().ok()).sum::<u64>();
    Some(bytes + ProcessStat::read(pid).ok()??.cpu_ticks)
}

/// Returns a process and then its descendants.
pub(super) fn family(root: i32, all: &[(i32, ProcessStat)]) -> Vec<i32> {
    let mut family = vec![root];
    while let Some((pid, _)) =
        all.iter().find(|(pid, stat)| family.contains(&stat.parent) && !family.contains(pid))
    {
        family.push(*pid);
    }
    family
}

pub(super) fn processes() -> io::Result<Vec<(i32, ProcessStat)>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir("/proc")? {
        let Ok(pid) = entry?.file_name().to_string_lossy().parse::<i32>() else { continue };
        match ProcessStat::read(pid) {
            // With `hidepid`, the processes of other users cannot be read.
            Err(why) if why.kind() == io::ErrorKind::PermissionDenied => {}
            read => all.extend(read?.map(|stat| (pid, stat))),
        }
    }
    Ok(all)
}
