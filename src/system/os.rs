//! Clocks, boot identity and processes of this host. This is the only place that reads a clock for the daemon; the core never
//! reads one.

use crate::links::{self, Purpose};
use pgfo_events::BootId;
use pgfo_replay::{BootNanos, WallNanos};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The suffix that the kernel appends to the path of an executable that has been replaced.
pub const REPLACED: &str = " (deleted)";

/// Returns `CLOCK_BOOTTIME`, which keeps running while the host is suspended.
pub fn boot_now() -> BootNanos {
    let t = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let secs = u64::try_from(t.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(t.tv_nsec).unwrap_or(0);
    BootNanos(secs * 1_000_000_000 + nanos)
}

/// Writes a file atomically: after a crash the file is either complete or unchanged. The file has `mode` before its first byte
/// is written.
pub fn write_whole(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    write_whole_for(None, path, bytes, mode)
}

/// Like [`write_whole`], but gives the file to another user and group.
pub fn write_whole_for(owner: Option<(u32, u32)>, path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    write_whole_if(owner, path, bytes, mode, || Ok(true)).map(drop)
}

/// Like [`write_whole_for`], but asks `may_replace` at the last moment, and returns its answer.
pub(crate) fn write_whole_if(
    owner: Option<(u32, u32)>,
    path: &Path,
    bytes: &[u8],
    mode: u32,
    may_replace: impl Fn() -> io::Result<bool>,
) -> io::Result<bool> {
    let resolved = links::resolve(path, Purpose::Entry)?;
    let path = resolved.held.as_path();
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = PathBuf::from(beside);
    let mut options = OpenOptions::new();
    // The owner of the directory may have put a symbolic link there.
    if_there(std::fs::remove_file(&beside))?;
    let mut file = options.write(true).create_new(true).mode(mode).open(&beside)?;
    // Restores the permission bits that the umask removed.
    file.set_permissions(std::fs::Permissions::from_mode(mode))?;
    if let Some((uid, gid)) = owner {
        std::os::unix::fs::fchown(&file, Some(uid), Some(gid))?;
    }
    file.write_all(bytes)?;
    file.sync_all()?;
    if !may_replace()? {
        return std::fs::remove_file(&beside).map(|()| false);
    }
    std::fs::rename(&beside, path)?;
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all().map(|()| true)
}

/// The initial working directory of this process. The arguments may be relative to it.
static BEGAN_IN: OnceLock<PathBuf> = OnceLock::new();

/// Changes the working directory to `/`. A process whose working directory is a data directory counts as a PostgreSQL process,
/// and a fence kills it.
pub fn go_to_root_directory() -> io::Result<()> {
    // Only the first call records the directory.
    let _known = BEGAN_IN.set(std::env::current_dir()?);
    std::env::set_current_dir("/")
}

/// Replaces this process with the executable that is now at this program's path, with the same arguments. Returns only on
/// failure, with the error.
pub fn reexec() -> io::Error {
    let exe = match std::env::current_exe() {
        Ok(exe) => exe,
        Err(e) => return e,
    };
    let exe = exe.to_str().and_then(|path| path.strip_suffix(REPLACED)).map_or(exe.clone(), PathBuf::from);
    let began_in = BEGAN_IN.get().map_or(Path::new("/"), PathBuf::as_path);
    Command::new(exe).args(std::env::args_os().skip(1)).current_dir(began_in).exec()
}

/// Returns a command that runs `program` as another user. `HOME` is removed so that the user's own home directory is looked up:
/// root's home has a different password file.
pub fn as_user(uid: u32, gid: u32, program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.arg(format!("--reuid={uid}")).arg(format!("--regid={gid}")).args(["--init-groups", "--"]);
    command.arg(program).env_remove("HOME");
    command
}

/// Returns whether an error from reading `/proc` means that the process has ended. Any other error says nothing about the
/// process.
pub fn is_gone(error: &io::Error) -> bool {
    let raw = error.raw_os_error();
    error.kind() == io::ErrorKind::NotFound || raw == Some(rustix::io::Errno::SRCH.raw_os_error())
}

/// Returns the result of an operation on a file or a process, or `None` if the file or process does not exist.
pub fn if_there<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(e) if is_gone(&e) => Ok(None),
        Err(e) => Err(e),
    }
}

/// Lists a directory. One that does not exist counts as empty, because a running server may remove it at any time.
pub fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    if_there(std::fs::read_dir(directory))?.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
}

/// Returns whether an error means that this process or the machine is short of a resource. Such an error says nothing about the
/// object that was examined.
pub fn is_short(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let short = [Errno::NOMEM, Errno::MFILE, Errno::NFILE, Errno::INTR];
    error.raw_os_error().is_some_and(|raw| short.iter().any(|e| e.raw_os_error() == raw))
}

/// What to do about [`lack_of_pidfds`].
pub const PIDFD_REMEDY: &str = "use Linux 5.3 or later, and allow that call in any seccomp filter";

/// Returns why this process cannot open pidfds, if it cannot. Without them, pgfo can neither watch nor fence PostgreSQL.
pub fn lack_of_pidfds() -> Option<String> {
    use rustix::process::{PidfdFlags, getpid, pidfd_open};
    let why = pidfd_open(getpid(), PidfdFlags::empty())
        .map_err(io::Error::from)
        .err()
        .filter(|why| !is_short(why))?;
    let kernel = rustix::system::uname();
    Some(format!(
        "pgfo cannot fence PostgreSQL on this host, because the system call pidfd_open fails on its kernel, Linux {}: {why}",
        kernel.release().to_string_lossy()
    ))
}

/// Returns whether the process behind a pidfd has ended, even if its parent has not reaped it yet.
pub fn has_ended(pidfd: impl AsFd) -> io::Result<bool> {
    let mut fds = [PollFd::new(&pidfd, PollFlags::IN)];
    Ok(rustix::io::retry_on_intr(|| poll(&mut fds, Some(&Timespec::default())))? > 0)
}

/// Returns whether a process with this name may be a PostgreSQL server. Older packages call the program `postmaster`.
pub fn names_postgres(name: &str) -> bool {
    name.contains("postgres") || name.contains("postmaster")
}

/// Returns the device and inode of a process's working directory from the kernel's cache. The file system is not queried,
/// because a hung file system would block the call for any process that works there.
pub fn cwd_inode(pid: i32) -> io::Result<(u64, u64)> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};
    // statx(2): AT_STATX_DONT_SYNC.
    let at_hand = AtFlags::STATX_DONT_SYNC;
    let found = statx(CWD, format!("/proc/{pid}/cwd"), at_hand, StatxFlags::INO)?;
    Ok((makedev(found.stx_dev_major, found.stx_dev_minor), found.stx_ino))
}

/// Returns the wall-clock time, for display.
pub fn wall_now() -> WallNanos {
    let t = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
    WallNanos(t.tv_sec * 1_000_000_000 + t.tv_nsec)
}

/// A supervisor sets this variable to a new random number at each start. Containers share the kernel's boot ID, but the start of a
/// container is its boot: no process of the member survives it.
pub const BOOT_VARIABLE: &str = "PGFO_BOOT";

/// Returns the identity of this boot of the host, or of this start of the supervisor.
pub fn boot_id() -> io::Result<BootId> {
    let read = |text: &str| {
        u128::from_str_radix(&text.trim().replace('-', ""), 16)
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
    };
    let supervisor = std::env::var(BOOT_VARIABLE).map_or(Ok(0), |text| read(&text))?;
    Ok(BootId(read(&std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?)? ^ supervisor))
}

/// How often a process checks that its runtime files still exist. A cleaner of temporary files may delete them.
pub const RESTORE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);

/// Returns whether an open file is known to have been deleted.
pub fn is_deleted(file: impl std::os::fd::AsFd) -> bool {
    rustix::fs::fstat(file).is_ok_and(|stat| stat.st_nlink == 0)
}

/// Returns whether a path is known not to exist.
pub fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}
