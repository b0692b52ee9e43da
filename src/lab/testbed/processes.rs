//! Finds and signals the processes that belong to a directory, and reaps those whose parents were killed. This module must only
//! touch a process that runs in the directory, names it in its arguments, or was started by such a process.

use super::error::{DemoError, Result};
use super::wait::{Deadline, poll};
use pgfo_system::{proc, raw_text};
use rustix::process::{Pid, WaitId, WaitIdOptions, WaitOptions};
use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Mutex, Once, PoisonError};
use std::time::Duration;

pub use rustix::process::Signal;

/// The interval between checks for orphans. A zombie postmaster keeps its lock file valid, so this interval limits how long a
/// restart is needlessly refused.
const REAP_INTERVAL: Duration = Duration::from_millis(15);
/// SIGKILL takes effect within milliseconds, except in uninterruptible sleep on a busy disk.
const GONE_WITHIN: Duration = Duration::from_secs(60);

/// The environment variable that marks a node's processes and their children. Its value is the node's directory.
pub(crate) const NODE_MARK: &str = "PGFO_DEMO_NODE";

/// One entry of the process table.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    parent: i32,
    group: i32,
    session: i32,
    pub(crate) state: char,
    cwd: Option<PathBuf>,
    pub(crate) arguments: Vec<String>,
}

impl Process {
    /// Reads one process. Returns `None` if the process is gone.
    pub(crate) fn read(pid: i32) -> Option<Self> {
        let proc::Stat { state, ppid: parent, pgrp: group, session, .. } = proc::stat(pid).ok()??;
        Some(Self {
            pid: Pid::from_raw(pid)?,
            state,
            parent,
            group,
            session,
            cwd: std::fs::read_link(format!("/proc/{pid}/cwd")).ok(),
            arguments: proc::arguments(pid).unwrap_or_default(),
        })
    }

    fn belongs_to(&self, dir: &Path) -> bool {
        if self.cwd.as_ref().is_some_and(|cwd| cwd.starts_with(dir)) {
            return true;
        }
        let named = dir.to_string_lossy();
        self.arguments.iter().any(|argument| names(argument, &named)) || self.is_marked(dir)
    }

    /// Returns true if the process inherited the mark of a node below `dir`. The mark is needed because a guard runs in `/`,
    /// and a hook can have any command line.
    fn is_marked(&self, dir: &Path) -> bool {
        // The environment of another user's process is unreadable, and such a process does not belong to the sandbox.
        let environment = proc::environment(self.pid.as_raw_nonzero().get()).unwrap_or_default();
        let mark = environment.iter().find(|(name, _)| name == NODE_MARK);
        mark.is_some_and(|(_, mark)| Path::new(&raw_text::os_string(mark)).starts_with(dir))
    }

    /// Returns true if the process has `dir` as its working directory.
    pub(crate) fn runs_in(&self, dir: &Path) -> bool {
        self.cwd.as_deref() == Some(dir)
    }

    pub(crate) fn is_dead(&self) -> bool {
        matches!(self.state, 'Z' | 'X')
    }

    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.state, 'T' | 't')
    }
}

/// True if `argument` names `dir` or something below it, and not a sibling such as `node10`.
fn names(argument: &str, dir: &str) -> bool {
    argument.match_indices(dir).any(|(at, _)| {
        let rest = &argument[at + dir.len()..];
        rest.is_empty() || rest.starts_with('/')
    })
}

/// Returns the live processes that run below `dir` or name it, excluding the current process.
pub(crate) fn below(dir: &Path) -> Vec<Process> {
    let own = i32::try_from(std::process::id()).unwrap_or(0);
    proc::pids()
        .into_iter()
        .flatten()
        .flatten()
        .filter(|pid| *pid != own)
        .filter_map(Process::read)
        .filter(|process| !process.is_dead() && process.belongs_to(dir))
        .collect()
}

/// Sends `signal`. A process that is already gone is not an error.
pub(crate) fn send(pid: Pid, signal: Signal) -> Result<()> {
    match rustix::process::kill_process(pid, signal) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(errno) => Err(DemoError::Io {
            doing: "signal",
            path: PathBuf::from(format!("/proc/{}", pid.as_raw_nonzero())),
            source: errno.into(),
        }),
    }
}

/// Stops every process below `dir`. Daemons are stopped before PostgreSQL, so that no daemon sees its PostgreSQL stop. Repeats
/// until nothing runs, because a postmaster may have forked meanwhile.
pub(crate) fn freeze_below(dir: &Path) -> Result<()> {
    signal_until_none(dir, Signal::STOP, || {
        let mut running: Vec<Process> = below(dir).into_iter().filter(|p| !p.is_stopped()).collect();
        running.sort_by_key(|process| process.cwd.as_ref().is_some_and(|cwd| cwd.ends_with("data")));
        running
    })
}

/// Resumes every process below `dir`.
pub(crate) fn thaw_below(dir: &Path) -> Result<()> {
    below(dir).iter().try_for_each(|process| send(process.pid, Signal::CONT))
}

/// Kills all processes below `dir` at once, like a power failure. All are stopped first, so that no daemon can react to the
/// death of its PostgreSQL. Returns when no process is left.
pub(crate) fn kill_below(dir: &Path) -> Result<()> {
    freeze_below(dir)?;
    signal_until_none(dir, Signal::KILL, || below(dir))
}

fn signal_until_none(dir: &Path, signal: Signal, left: impl Fn() -> Vec<Process>) -> Result<()> {
    let done = poll(Deadline::after(GONE_WITHIN), || {
        let left = left();
        match left.iter().try_for_each(|process| send(process.pid, signal)) {
            Ok(()) if !left.is_empty() => Err(format!("{} are left", left.len())),
            done => Ok(done),
        }
    });
    done.unwrap_or_else(|seen| {
        let what =
            format!("could not send signal {} to the processes below {}", signal.as_raw(), dir.display());
        Err(DemoError::State(format!("{what}: {seen}")))
    })
}

/// The children that have their own process group and whose owner waits for them through `Child`.
static WAITED_FOR: Mutex<BTreeSet<i32>> = Mutex::new(BTreeSet::new());

/// Starts `command` in its own process group, as a child that its owner waits for. The reaper ignores the child until
/// [`release`].
pub(crate) fn spawn_claimed(command: &mut Command) -> std::io::Result<Child> {
    // Hold the lock while spawning, so that the reaper cannot see a child that exits before it is registered.
    let mut set = WAITED_FOR.lock().unwrap_or_else(PoisonError::into_inner);
    let child = command.process_group(0).spawn()?;
    set.insert(i32::try_from(child.id()).unwrap_or(0));
    Ok(child)
}

/// Ends the claim of [`spawn_claimed`], after the child was waited for.
pub(crate) fn release(pid: u32) {
    let mut set = WAITED_FOR.lock().unwrap_or_else(PoisonError::into_inner);
    set.remove(&i32::try_from(pid).unwrap_or(0));
}

/// Makes this process adopt orphans, and reaps them. Otherwise a killed postmaster without a parent would remain a zombie until
/// process 1 reaps it, and its lock file would remain valid.
///
/// Children that this process spawned in its own process group are never reaped here, so `Child` works as usual.
pub(crate) fn adopt_orphans() -> Result<()> {
    static ONCE: Once = Once::new();
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))
        .map_err(|errno| DemoError::State(format!("could not adopt orphaned processes: {errno}")))?;
    ONCE.call_once(|| {
        let spawned = std::thread::Builder::new().name("reaper".into()).spawn(|| {
            loop {
                reap_orphans();
                std::thread::sleep(REAP_INTERVAL);
            }
        });
        assert!(spawned.is_ok(), "could not start the reaper thread: {spawned:?}");
    });
    Ok(())
}

fn reap_orphans() {
    // This only looks, and costs much less than the search below.
    let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if !matches!(rustix::process::waitid(WaitId::All, look), Ok(Some(_))) {
        return;
    }
    let own = rustix::process::getpid().as_raw_nonzero().get();
    let own_group = rustix::process::getpgrp().as_raw_nonzero().get();
    let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    for task in tasks {
        let children = pgfo_system::limited::read_to_string(task.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace().filter_map(|pid| pid.parse::<i32>().ok()) {
            let Some(process) = Process::read(child) else { continue };
            let orphan = process.state == 'Z' && process.parent == own && process.group != own_group;
            // Hold the lock while reaping, so that no claim can be made between the check and the reaping.
            let waited_for = WAITED_FOR.lock().unwrap_or_else(PoisonError::into_inner);
            if orphan && !waited_for.contains(&child) {
                // It does not matter if the process has already been reaped.
                let _gone = rustix::process::waitpid(Some(process.pid), WaitOptions::NOHANG);
            }
        }
    }
}

/// Waits until `pid` is neither running nor a zombie.
pub(crate) fn await_gone(pid: Pid) -> Result<()> {
    let number = pid.as_raw_nonzero().get();
    let gone = poll(Deadline::after(GONE_WITHIN), || match Process::read(number) {
        None => Ok(()),
        Some(process) => Err(format!("state {}, session {}", process.state, process.session)),
    });
    gone.map_err(|seen| DemoError::State(format!("process {number} still exists after SIGKILL: {seen}")))
}

/// Signals a process, and returns as soon as it has exited.
pub(crate) fn end(pid: Pid, signal: Signal) -> Result<()> {
    use rustix::event::{PollFd, PollFlags, Timespec};
    let failed = |why| DemoError::State(format!("could not wait for process {pid} to exit: {why}"));
    let process = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty()).map_err(failed)?;
    send(pid, signal)?;
    let within = Timespec { tv_sec: GONE_WITHIN.as_secs().cast_signed(), tv_nsec: 0 };
    let ended = || rustix::event::poll(&mut [PollFd::new(&process, PollFlags::IN)], Some(&within));
    match rustix::io::retry_on_intr(ended).map_err(failed)? {
        0 => Err(failed(rustix::io::Errno::TIMEDOUT)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sibling_directory_is_not_named() {
        assert!(names("--config=/tmp/x/node1/pgfo.toml", "/tmp/x/node1"));
        assert!(names("/tmp/x/node1", "/tmp/x/node1"));
        assert!(!names("/tmp/x/node10/pgfo.toml", "/tmp/x/node1"));
    }

    #[test]
    fn reads_its_own_line_of_the_process_table() {
        let own = Process::read(i32::try_from(std::process::id()).unwrap()).unwrap();
        assert!(!own.is_dead() && !own.is_stopped());
    }
}
