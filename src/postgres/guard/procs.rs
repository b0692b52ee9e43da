//! Finds and kills the processes whose working directory is a data directory (D3). Signals are sent through pidfds after the
//! working directory was checked again, so they never reach a process that merely reused a PID. This module never reads the
//! disk of the data directory, because a hung disk must not delay the kill.

use super::protocol::{Postmaster, ProcessId, StartTicks};
use pgfo_system::os::{cwd_inode, has_ended, if_there, is_short, names_postgres};
use pgfo_system::proc::{self, live_stat};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The number of consecutive empty scans that proves no process is left. A fork between two reads of `/proc` can hide one
/// process from one scan (D3).
pub const EMPTY_SCANS_MIN: u32 = 3;
/// From this number of processes on, the time to stop an instance depends on that number. Each exit takes about a millisecond.
pub const MANY_PROCESSES: usize = 256;
/// The longest wait between two scans, for each process that the first one found. It is ten times the cost of scanning it.
const EXIT_WAIT_EACH: Duration = Duration::from_micros(100);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Device and inode, which identify a directory regardless of its name.
pub(crate) type Inode = (u64, u64);

/// A data directory, identified both by path and by inode. A bind mount changes the path that `/proc` shows, and replacing the
/// directory changes the inode. A process that matches either counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDir {
    /// The path as it was given, with its symbolic links. A link may be repointed to another directory while the guard runs.
    path: PathBuf,
    /// The path with links resolved, as `/proc` shows it.
    real: PathBuf,
    /// None while the directory does not exist.
    inode: Option<Inode>,
    /// The directories that were previously at this path, for as long as a process may still run in them.
    former: Vec<Inode>,
}

impl DataDir {
    /// Resolves the links in `path`. A directory that does not exist yet is identified by its path alone.
    pub fn resolve(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let real = if_there(std::fs::canonicalize(&path))?.unwrap_or_else(|| path.clone());
        let inode = inode_of(&path);
        Ok(Self { path, real, inode, former: Vec::new() })
    }

    /// Returns the path as it was given, made absolute.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Applies the result of a check, and returns whether the path now leads to a different directory. The replaced directory
    /// still counts until no process runs in it.
    pub(super) fn apply_check(&mut self, real: Option<PathBuf>, inode: Option<Inode>) -> bool {
        let Some(new) = inode else { return false };
        self.real = real.unwrap_or_else(|| std::mem::take(&mut self.real));
        if self.inode == Some(new) {
            return false;
        }
        self.former.retain(|known| *known != new);
        self.former.extend(self.inode);
        self.inode = Some(new);
        true
    }

    /// Also counts the working directory of this process, wherever the data directory's path now leads.
    pub(super) fn count_place_of(&mut self, pid: ProcessId) -> io::Result<()> {
        let place = cwd_inode(pid.0)?;
        if self.inode != Some(place) && !self.former.contains(&place) {
            self.former.push(place);
        }
        Ok(())
    }

    /// Whether the directory was replaced and a process may still run in the previous one.
    pub(super) fn was_replaced(&self) -> bool {
        !self.former.is_empty()
    }

    /// Forgets the previous directories in which no process runs, because their inodes may soon be reused. An inode cannot be
    /// reused while a process runs in that directory.
    pub(super) fn forget_deserted(&mut self) {
        if self.former.is_empty() {
            return;
        }
        let mut used = Vec::new();
        // Scan as often as a fence does, because a fork between two reads of `/proc` hides a process from one scan.
        for _ in 0..EMPTY_SCANS_MIN {
            for pid in pids() {
                match pid.and_then(cwd_of) {
                    Ok(inode) => used.extend(inode),
                    Err(_) => return,
                }
            }
        }
        self.former.retain(|known| used.contains(known));
    }

    /// Forgets the previous directories, once no process runs in them any more.
    pub(super) fn forget_former(&mut self) {
        self.former.clear();
    }

    /// Whether this directory is the working directory of that process.
    pub(super) fn is_cwd_of(&self, pid: ProcessId) -> io::Result<bool> {
        let inode = cwd_of(pid)?;
        let known = |inode| self.inode == Some(inode) || self.former.contains(&inode);
        Ok(inode.is_some_and(|inode| known(inode) || self.names_cwd_of(pid)))
    }

    /// Whether a process runs in a directory that was at exactly this path before it was removed or another disk was mounted
    /// over it. The path proves that only within this process's own mount namespace. In another container, the same path leads
    /// to a different PostgreSQL instance.
    fn names_cwd_of(&self, pid: ProcessId) -> bool {
        let cwd = std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
        let cwd = cwd.as_os_str().as_bytes();
        let mounts = |whose: &str| std::fs::read_link(format!("/proc/{whose}/ns/mnt")).ok();
        cwd.strip_suffix(b" (deleted)").unwrap_or(cwd) == self.real.as_os_str().as_bytes()
            && mounts("self").is_some_and(|own| mounts(&pid.to_string()) == Some(own))
    }
}

/// Returns the working directory of a process. Returns `None` for a process that is gone, a kernel thread, a zombie, or another
/// user's process, whose directory the kernel hides.
fn cwd_of(pid: ProcessId) -> io::Result<Option<Inode>> {
    match cwd_inode(pid.0) {
        Ok(inode) => Ok(Some(inode)),
        Err(e) if is_short(&e) => Err(e),
        Err(e) => match hidden_postgres(pid, &e) {
            Some(name) => Err(io::Error::new(
                e.kind(),
                format!("the working directory of process {pid} ({name}) cannot be read: {e}"),
            )),
            None => Ok(None),
        },
    }
}

/// Returns the device and inode of `path`.
pub(super) fn inode_of(path: &Path) -> Option<(u64, u64)> {
    rustix::fs::stat(path).ok().map(|s| (s.st_dev, s.st_ino))
}

/// Returns the name of a process that belongs to this user, has a PostgreSQL name, and whose working directory the kernel
/// hides. This applies to a process that is not dumpable or that a security module protects. The name is checked because other
/// processes of the user, such as ssh-agent, are hidden too.
fn hidden_postgres(pid: ProcessId, error: &io::Error) -> Option<String> {
    let own = rustix::process::geteuid().as_raw();
    if error.kind() != io::ErrorKind::PermissionDenied
        || !std::fs::metadata(format!("/proc/{pid}")).is_ok_and(|m| m.uid() == own)
    {
        return None;
    }
    proc::name(pid).ok().filter(|name| names_postgres(name))
}

/// The result of a scan.
#[derive(Debug, Default)]
pub struct Scan {
    /// The processes whose working directory is the data directory. A zombie has none.
    pub found: Vec<ProcessId>,
    /// The error for a process that could not be inspected. If set, there may be more processes.
    pub unseen: Option<io::Error>,
}

impl Scan {
    /// Whether it is certain that no process runs in the directory. An incomplete scan is not empty.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty() && self.unseen.is_none()
    }

    /// Returns the number of remaining processes, or [`u32::MAX`] if it is unknown.
    pub fn left(&self) -> u32 {
        match self.unseen {
            None => u32::try_from(self.found.len()).unwrap_or(u32::MAX),
            Some(_) => u32::MAX,
        }
    }
}

/// Returns the PIDs of all processes except this one.
pub(crate) fn pids() -> impl Iterator<Item = io::Result<ProcessId>> {
    let own = rustix::process::getpid().as_raw_nonzero().get();
    let (listed, failed) = match proc::pids() {
        Ok(listed) => (Some(listed), None),
        Err(e) => (None, Some(Err(e))),
    };
    let all = failed.into_iter().chain(listed.into_iter().flatten());
    all.filter(move |pid| !pid.as_ref().is_ok_and(|pid| *pid == own)).map(|pid| pid.map(ProcessId))
}

/// Finds the processes, other than this one, whose working directory is the data directory. A process that cannot be inspected
/// does not prevent the others from being found.
pub fn scan(dir: &DataDir) -> Scan {
    scan_with(|pid| dir.is_cwd_of(pid))
}

/// Like [`scan`], but `is_found` inspects each process, and may signal it without waiting for the end of the scan.
pub(super) fn scan_with(mut is_found: impl FnMut(ProcessId) -> io::Result<bool>) -> Scan {
    let mut scan = Scan::default();
    for pid in pids() {
        match pid.and_then(|pid| Ok(is_found(pid)?.then_some(pid))) {
            Ok(pid) => scan.found.extend(pid),
            Err(e) => scan.unseen = scan.unseen.or(Some(e)),
        }
    }
    scan
}

/// Pauses between two scans until these processes have exited, but only briefly. It watches one at a time, because further scans
/// would take the CPU from them. Its return proves nothing.
pub(crate) fn await_exits(processes: &[ProcessId]) {
    let until = Instant::now() + EXIT_WAIT_EACH * u32::try_from(processes.len()).unwrap_or(u32::MAX);
    for pid in processes {
        while cwd_inode(pid.0).is_ok() {
            if Instant::now() >= until {
                return;
            }
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
    }
}

/// Returns the direct children of a process, including zombies.
pub(crate) fn children(parent: ProcessId) -> io::Result<Vec<ProcessId>> {
    // A kernel may be built without this list.
    if let Ok(list) = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")) {
        return Ok(list.split_whitespace().filter_map(|child| child.parse().ok()).map(ProcessId).collect());
    }
    let scan = scan_with(|pid| Ok(proc::stat(pid)?.is_some_and(|stat| stat.ppid == parent.0)));
    scan.unseen.map_or(Ok(scan.found), Err)
}

/// Returns the processes in `found` whose parent is not among them: the postmaster and any stray processes.
pub fn roots(found: &[ProcessId]) -> impl Iterator<Item = ProcessId> {
    let is_child = |pid| matches!(live_stat(pid), Ok(Some(stat)) if found.contains(&ProcessId(stat.ppid)));
    found.iter().copied().filter(move |pid| !is_child(*pid))
}

/// Sends a signal to a process if it still runs in the data directory, and returns whether the signal was sent. The pidfd is
/// opened before the check, so that the process that was checked is the one that is signalled.
pub fn signal(dir: &DataDir, pid: ProcessId, signal: Signal) -> io::Result<bool> {
    let Some(fd) = open(pid)? else { return Ok(false) };
    if !dir.is_cwd_of(pid)? {
        return Ok(false);
    }
    send(&fd, signal)
}

/// Sends a signal through a pidfd, and returns whether the process still existed.
pub(crate) fn send(pidfd: impl AsFd, signal: Signal) -> io::Result<bool> {
    match pidfd_send_signal(pidfd, signal) {
        Ok(()) => Ok(true),
        Err(Errno::SRCH) => Ok(false),
        Err(e) => Err(e.into()),
    }
}

/// Opens a process; `None` if it is gone.
pub(crate) fn open(pid: ProcessId) -> io::Result<Option<OwnedFd>> {
    let Some(pid) = Pid::from_raw(pid.0.max(0)) else { return Ok(None) };
    match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(fd) => Ok(Some(fd)),
        Err(Errno::SRCH) => Ok(None),
        Err(e) => Err(e.into()),
    }
}

/// A postmaster that was found, verified, and is watched.
#[derive(Debug)]
pub struct Watched {
    pub postmaster: Postmaster,
    /// Readable once the process has exited.
    pub pidfd: OwnedFd,
}

/// Opens the process named in `postmaster.pid`, if it is running in the data directory.
pub fn watch(dir: &DataDir, pid: ProcessId) -> io::Result<Option<Watched>> {
    let Some(held) = hold(pid)? else { return Ok(None) };
    // The process is inspected while its pidfd is held, and is still running afterwards. So the data belongs to it, not to a
    // later process with the same PID.
    let works_there = dir.is_cwd_of(pid)?;
    Ok(Some(held).filter(|held| works_there && !held.has_ended()))
}

/// Opens a running process, whatever its working directory is.
pub fn hold(pid: ProcessId) -> io::Result<Option<Watched>> {
    let Some(pidfd) = open(pid)? else { return Ok(None) };
    let Some(stat) = live_stat(pid)? else { return Ok(None) };
    // If the process is still running after it was inspected, the data belongs to it, not to a later process with the same
    // PID.
    if has_ended(&pidfd)? {
        return Ok(None);
    }
    Ok(Some(Watched { postmaster: Postmaster { pid, start: StartTicks(stat.starttime) }, pidfd }))
}

impl Watched {
    /// Signals the process, whatever its working directory is and even if it cannot be inspected. A process that has exited is
    /// not affected. A failure shows only in the process not exiting.
    pub fn signal(&self, signal: Signal) {
        pidfd_send_signal(&self.pidfd, signal).ok();
    }

    /// Returns whether the process is known to have exited.
    pub fn has_ended(&self) -> bool {
        has_ended(&self.pidfd).unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_system::program::{Limit, Run as _};
    use rustix::event::{PollFd, PollFlags, poll};
    use rustix::process::Rlimit;
    use std::process::{Child, Command};

    fn sleeper(dir: &Path) -> Child {
        Command::new("sleep").arg("60").current_dir(dir).spawn().unwrap()
    }

    #[test]
    fn finds_by_working_directory_and_kills_no_other_process() {
        let (inside, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (mut child, mut other) = (sleeper(inside.path()), sleeper(outside.path()));
        let dir = DataDir::resolve(inside.path()).unwrap();
        let found = scan(&dir).found;
        let pid = ProcessId(i32::try_from(child.id()).unwrap());
        assert_eq!(found, [pid]);
        assert_eq!(roots(&found).count(), 1);

        let outsider = ProcessId(i32::try_from(other.id()).unwrap());
        assert!(!signal(&dir, outsider, Signal::KILL).unwrap());
        assert!(other.try_wait().unwrap().is_none());

        let watched = watch(&dir, pid).unwrap().unwrap();
        assert!(signal(&dir, pid, Signal::KILL).unwrap());
        child.wait().unwrap();
        assert!(has_ended(&watched.pidfd).unwrap());
        assert!(scan(&dir).is_empty());
        assert!(watch(&dir, pid).unwrap().is_none());
        other.kill().unwrap();
        other.wait().unwrap();
    }

    /// A PostgreSQL instance in another container, with the same user and the same path.
    #[test]
    #[ignore = "needs root: run `make verify`"]
    fn as_root_the_same_path_among_other_mounts_is_another_directory() {
        let inside = tempfile::tempdir().unwrap();
        let path = inside.path().canonicalize().unwrap();
        let script = "mount -t tmpfs none \"$0\" && cd \"$0\" && echo ready && exec sleep 60";
        let mut other = Command::new("unshare")
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", script])
            .arg(&path)
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let mut ready = [0; 6];
        std::io::Read::read_exact(other.stdout.as_mut().unwrap(), &mut ready).unwrap();
        let pid = ProcessId(i32::try_from(other.id()).unwrap());
        assert_eq!(std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap(), path);
        let dir = DataDir::resolve(&path).unwrap();
        assert!(scan(&dir).is_empty());
        assert!(!signal(&dir, pid, Signal::KILL).unwrap());
        other.kill().unwrap();
        other.wait().unwrap();
    }

    /// If the data directory is removed and recreated while PostgreSQL runs, that instance must still be found.
    #[test]
    fn who_works_in_a_removed_directory_is_found_by_its_name() {
        let outer = tempfile::tempdir().unwrap();
        let here = outer.path().join("data");
        std::fs::create_dir(&here).unwrap();
        let mut child = sleeper(&here);
        std::fs::remove_dir(&here).unwrap();
        std::fs::create_dir(&here).unwrap();
        assert_eq!(scan(&DataDir::resolve(&here).unwrap()).found.len(), 1);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Without a free file descriptor, no process can be inspected. That must not look like an empty list, which would prove
    /// that no process is left.
    #[test]
    fn too_many_open_files_are_no_empty_list() {
        const CHILD: &str = "PGFO_TEST_SHORT_OF_FILES_IN";
        if let Some(dir) = std::env::var_os(CHILD) {
            let dir = DataDir::resolve(Path::new(&dir)).unwrap();
            // Allow no descriptor for listing the processes.
            let free = std::fs::File::open("/").unwrap();
            let number = u64::try_from(std::os::fd::AsRawFd::as_raw_fd(&free)).unwrap();
            drop(free);
            let limit = rustix::process::Resource::Nofile;
            let limits = rustix::process::getrlimit(limit);
            rustix::process::setrlimit(limit, Rlimit { current: Some(number), ..limits }).unwrap();
            let unseen = scan(&dir).unseen.unwrap();
            assert_eq!(unseen.raw_os_error(), Some(Errno::MFILE.raw_os_error()));
            return;
        }
        let inside = tempfile::tempdir().unwrap();
        let mut child = sleeper(inside.path());
        let name = "guard::procs::tests::too_many_open_files_are_no_empty_list";
        let short = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name, "--test-threads", "1"])
            .env(CHILD, inside.path())
            .run(Limit::BRIEF)
            .unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(short.status.success(), "{}", String::from_utf8_lossy(&short.stdout));
        assert!(String::from_utf8_lossy(&short.stdout).contains("1 passed"));
    }

    #[test]
    fn a_zombie_does_not_count() {
        let inside = tempfile::tempdir().unwrap();
        let mut child = sleeper(inside.path());
        let dir = DataDir::resolve(inside.path()).unwrap();
        let pidfd = open(ProcessId(i32::try_from(child.id()).unwrap())).unwrap().unwrap();
        child.kill().unwrap();
        let mut fds = [PollFd::new(&pidfd, PollFlags::IN)];
        poll(&mut fds, None).unwrap();
        assert!(scan(&dir).is_empty());
        child.wait().unwrap();
    }

    #[test]
    fn a_moved_directory_is_known_by_its_inode() {
        let outer = tempfile::tempdir().unwrap();
        let (old, new) = (outer.path().join("old"), outer.path().join("new"));
        std::fs::create_dir(&old).unwrap();
        let dir = DataDir::resolve(&old).unwrap();
        let mut child = sleeper(&old);
        std::fs::rename(&old, &new).unwrap();
        assert_eq!(scan(&dir).found.len(), 1);
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
