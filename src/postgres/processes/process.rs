//! The processes of the local PostgreSQL, as the guard sees them. This module must never mistake a reused PID for a PostgreSQL
//! process, or a failed check for the absence of a process (D3).

use crate::guard::procs::{self, Inode, pids, send};
use crate::guard::protocol::ProcessId;
use pgfo_system::os::{boot_now, cwd_inode, has_ended, if_there, is_gone, is_short, names_postgres};
use pgfo_system::proc::{self, TICK_NANOS, live_stat, title};
use rustix::process::Signal;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The bit of SIGHUP in the signal masks of `/proc/PID/status`.
const SIGHUP_BIT: u64 = 1;
/// `postmaster.pid` has eight short lines.
const PID_FILE_BYTES_MAX: u64 = 16 * 1024;

/// A live process whose working directory is the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveProcess {
    pub pid: i32,
    pub parent: i32,
    /// The name of the process's program, at most 15 bytes.
    pub name: String,
}

impl LiveProcess {
    /// Returns whether this is the logging collector. It runs until every holder of its pipe has exited, and prevents no start.
    pub fn is_logger(&self) -> bool {
        title(self.pid).is_ok_and(|title| title.trim_end_matches(['\0', ' ']).ends_with(": logger"))
    }

    /// Returns whether this is a process of PostgreSQL, or a command that one of those in `found` runs, such as `restore_command`.
    pub fn belongs_to_postgres(&self, found: &[Self]) -> bool {
        let parent = |child: &&Self| found.iter().find(|process| process.pid == child.parent);
        std::iter::successors(Some(self), parent)
            .take(found.len())
            .any(|process| names_postgres(&process.name))
    }
}

/// Why a scan has no result.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// The data directory or `/proc` cannot be read.
    #[error("could not read {path}: {source}")]
    Unreadable { path: PathBuf, source: io::Error },
    /// The working directory of a PostgreSQL process that belongs to the data directory's owner cannot be read.
    #[error(
        "cannot read the working directory of process {pid} ({name}); run pgfo as the user that PostgreSQL runs as"
    )]
    Hidden {
        pid: i32,
        /// The name of the process's program.
        name: String,
    },
}

/// Returns all live processes whose working directory is `data_dir`, except this process. Zombies do not count, because they
/// hold no resources. Processes in uninterruptible sleep do count. Any program counts, including an operator's shell, because a
/// false alarm is better than an overlooked backend. A scan can miss a process that is being forked, so scan several times.
///
/// # Errors
/// Returns an error if something could not be examined. That does not mean that no process exists.
pub fn scan(data_dir: &Path) -> Result<Vec<LiveProcess>, ScanError> {
    processes_in(data_dir)?.collect()
}

/// Like [`scan`], but inspects the processes only as far as the caller reads.
pub fn processes_in(
    data_dir: &Path,
) -> Result<impl Iterator<Item = Result<LiveProcess, ScanError>>, ScanError> {
    let unreadable = |path: &Path, source| ScanError::Unreadable { path: path.to_path_buf(), source };
    let meta = fs::metadata(data_dir).map_err(|e| unreadable(data_dir, e))?;
    let (dir, owner) = ((meta.dev(), meta.ino()), meta.uid());
    Ok(pids().filter_map(move |pid| {
        let pid = pid.map_err(|e| unreadable(Path::new("/proc"), e));
        pid.and_then(|pid| inspect_process(pid.0, dir, owner)).transpose()
    }))
}

fn inspect_process(pid: i32, dir: Inode, owner: u32) -> Result<Option<LiveProcess>, ScanError> {
    let stat =
        || live_stat(pid).map_err(|source| ScanError::Unreadable { path: proc_path(pid, "stat"), source });
    match cwd_inode(pid) {
        Ok(cwd) if cwd == dir => {
            Ok(stat()?.map(|stat| LiveProcess { pid, parent: stat.ppid, name: stat.comm }))
        }
        Err(e) if e.kind() == ErrorKind::PermissionDenied => {
            let is_owners = fs::metadata(format!("/proc/{pid}")).is_ok_and(|m| m.uid() == owner);
            match stat()?.filter(|stat| is_owners && names_postgres(&stat.comm)) {
                Some(stat) => Err(ScanError::Hidden { pid, name: stat.comm }),
                None => Ok(None),
            }
        }
        Err(e) if is_short(&e) => Err(ScanError::Unreadable { path: proc_path(pid, "cwd"), source: e }),
        // The process works in another directory, is a kernel thread or a zombie, or has exited.
        Ok(_) | Err(_) => Ok(None),
    }
}

fn proc_path(pid: i32, what: &str) -> PathBuf {
    PathBuf::from(format!("/proc/{pid}/{what}"))
}

/// Returns how long ago a process was started, or zero if it has exited.
pub(crate) fn age(pid: i32) -> io::Result<Duration> {
    let Some(stat) = live_stat(pid)? else { return Ok(Duration::ZERO) };
    let started = stat.starttime.saturating_mul(TICK_NANOS);
    Ok(Duration::from_nanos(boot_now().0.saturating_sub(started)))
}

/// Returns the live direct children of `pid`.
pub(crate) fn children(pid: i32) -> io::Result<Vec<i32>> {
    // A zombie has no working directory, which is quicker to read than the state.
    let lives = |child: &ProcessId| cwd_inode(child.0).is_ok() || !matches!(live_stat(*child), Ok(None));
    Ok(procs::children(ProcessId(pid))?.into_iter().filter(lives).map(|child| child.0).collect())
}

/// Returns a descriptor for `pid` if its working directory is `data_dir`. The directory is checked after the descriptor is
/// opened, so that both refer to the same process even if the PID was reused.
pub(crate) fn open_member(data_dir: &Path, pid: i32) -> io::Result<Option<OwnedFd>> {
    let Some(pidfd) = procs::open(ProcessId(pid))? else { return Ok(None) };
    match cwd_inode(pid) {
        Ok(cwd) if cwd == fs::metadata(data_dir).map(|m| (m.dev(), m.ino()))? => Ok(Some(pidfd)),
        // The kernel hides the working directory of another user's process. Such a process cannot be a postmaster of this
        // directory.
        Err(e) if e.kind() == ErrorKind::PermissionDenied && is_of_another(pid, data_dir)? => Ok(None),
        Err(e) if !is_gone(&e) => Err(e),
        Ok(_) | Err(_) => Ok(None),
    }
}

/// Returns a descriptor for the WAL receiver `pid` of the PostgreSQL instance in `data_dir`. Returns `None` if the receiver has
/// exited, or if another process now has its PID.
pub(crate) fn open_receiver(data_dir: &Path, pid: i32) -> io::Result<Option<OwnedFd>> {
    let Some(pidfd) = open_member(data_dir, pid)? else { return Ok(None) };
    // A backend has the same working directory. PostgreSQL gives each process a title, regardless of `update_process_title`.
    Ok(title(pid)?.contains("walreceiver").then_some(pidfd))
}

/// Returns whether a process belongs to a user other than the data directory's owner. PostgreSQL refuses to start in a
/// directory that it does not own.
fn is_of_another(pid: i32, data_dir: &Path) -> io::Result<bool> {
    let Some(process) = if_there(fs::metadata(format!("/proc/{pid}")))? else { return Ok(true) };
    Ok(process.uid() != fs::metadata(data_dir)?.uid())
}

/// Sends `signal` to `pid` if its working directory is `data_dir`, and returns whether the signal was sent.
pub(crate) fn signal_member(data_dir: &Path, pid: i32, signal: Signal) -> io::Result<bool> {
    open_member(data_dir, pid)?.map_or(Ok(false), |pidfd| send(&pidfd, signal))
}

/// Why the postmaster could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum PostmasterError {
    /// `postmaster.pid` is missing, names no postmaster of this directory, or was left empty by a crash.
    #[error("no postmaster is running in {data_dir}")]
    NotRunning { data_dir: PathBuf },
    /// `postmaster.pid` exists but has no usable contents. A postmaster may be writing it right now.
    #[error("could not parse {path}")]
    Malformed { path: PathBuf },
    /// The file system or the kernel returned an error.
    #[error("could not read {path}: {source}")]
    Unreadable { path: PathBuf, source: io::Error },
}

/// Reads the PID in `postmaster.pid`, or returns `None` if the file does not exist. A standalone backend writes its PID
/// negated, but the returned number is always positive.
pub fn postmaster_pid(data_dir: &Path) -> Result<Option<i32>, PostmasterError> {
    let path = data_dir.join("postmaster.pid");
    let text = match fs::metadata(&path).and_then(|m| {
        if m.len() > PID_FILE_BYTES_MAX {
            Ok(String::new())
        } else {
            pgfo_system::limited::read_to_string(&path)
        }
    }) {
        Ok(text) => text,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(PostmasterError::Unreadable { path, source }),
    };
    let pid = text.lines().next().and_then(|l| l.trim().parse::<i32>().ok()).map(i32::saturating_abs);
    pid.filter(|p| *p > 0).map(Some).ok_or(PostmasterError::Malformed { path })
}

/// Returns the start time in `postmaster.pid`, in microseconds since 1970. It has whole seconds, and is a little earlier than
/// `pg_postmaster_start_time()`.
pub fn lock_file_time(data_dir: &Path) -> io::Result<i64> {
    let text = pgfo_system::limited::read(data_dir.join("postmaster.pid"))?;
    let seconds =
        String::from_utf8_lossy(&text).lines().nth(2).and_then(|line| line.trim().parse::<i64>().ok());
    let seconds = seconds.ok_or_else(|| io::Error::other("postmaster.pid has no start time"))?;
    Ok(seconds.saturating_mul(1_000_000))
}

/// The kernel's view of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scheduling {
    /// Whether the process waits for an event. A stopped process does not.
    pub(crate) sleeps: bool,
    /// How often the process has left the CPU.
    pub(crate) switches: u64,
}

impl Scheduling {
    /// Returns `None` if the process has not received a SIGHUP that was sent to it, or cannot be inspected.
    pub(crate) fn without_pending_reload(pid: i32) -> Option<Self> {
        let status = proc::status(pid).ok()??;
        let sleeps = status.state.starts_with('S');
        let switches = status.voluntary_ctxt_switches? + status.nonvoluntary_ctxt_switches?;
        ((status.sigpnd | status.shdpnd) & SIGHUP_BIT == 0).then_some(Self { sleeps, switches })
    }
}

/// A handle to a postmaster. The descriptor keeps referring to that process even if its PID is reused.
#[derive(Debug)]
pub struct Postmaster {
    pid: i32,
    start_ticks: u64,
    pidfd: OwnedFd,
}

impl Postmaster {
    /// Opens the postmaster that runs in `data_dir`.
    pub fn open(data_dir: &Path) -> Result<Self, PostmasterError> {
        let not_running = || PostmasterError::NotRunning { data_dir: data_dir.to_path_buf() };
        let is_unused = || scan(data_dir).is_ok_and(|found| !found.iter().any(|it| names_postgres(&it.name)));
        let pid = match postmaster_pid(data_dir) {
            // A crash can leave the file empty. A postmaster that is writing it already works in the directory.
            Err(PostmasterError::Malformed { .. }) if is_unused() => return Err(not_running()),
            named => named?.ok_or_else(not_running)?,
        };
        let opened = open_member(data_dir, pid);
        let opened =
            opened.map_err(|source| PostmasterError::Unreadable { path: proc_path(pid, "cwd"), source });
        let pidfd = opened?.ok_or_else(not_running)?;
        let unreadable = |source| PostmasterError::Unreadable { path: proc_path(pid, "stat"), source };
        let stat = live_stat(pid).map_err(unreadable)?.ok_or_else(not_running)?;
        Ok(Self { pid, start_ticks: stat.starttime, pidfd })
    }

    pub const fn pid(&self) -> i32 {
        self.pid
    }

    /// Returns when the postmaster started, in the kernel's clock ticks since boot. Together with the PID and the boot
    /// identity, the value identifies one run of a postmaster.
    pub const fn start_ticks(&self) -> u64 {
        self.start_ticks
    }

    /// Sends a signal to the postmaster. Does nothing if it has exited.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        send(&self.pidfd, signal).map(drop)
    }

    /// Returns whether the postmaster has exited, even if its parent has not reaped it yet.
    pub fn has_died(&self) -> io::Result<bool> {
        has_ended(&self.pidfd)
    }

    pub(crate) fn into_pidfd(self) -> OwnedFd {
        self.pidfd
    }
}

impl AsFd for Postmaster {
    /// Returns the descriptor, which becomes readable when the postmaster has exited.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.pidfd.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    #[test]
    fn a_command_that_postgresql_runs_belongs_to_it() {
        let process =
            |(pid, parent, name): (i32, i32, &str)| LiveProcess { pid, parent, name: name.to_owned() };
        let found =
            [(2, 1, "postgres"), (3, 2, "sh"), (4, 3, "cp"), (5, 1, "bash"), (6, 5, "tar")].map(process);
        assert_eq!(
            found.each_ref().map(|it| it.belongs_to_postgres(&found)),
            [true, true, true, false, false]
        );
    }

    #[test]
    fn only_the_kernels_word_that_it_is_gone_is_evidence() {
        let error = |e: Errno| io::Error::from_raw_os_error(e.raw_os_error());
        assert!([Errno::NOENT, Errno::SRCH].into_iter().map(error).all(|e| is_gone(&e)));
        let unclear = [Errno::MFILE, Errno::NFILE, Errno::IO, Errno::ACCESS, Errno::NOMEM];
        assert!(!unclear.into_iter().map(error).any(|e| is_gone(&e)));
    }
}
