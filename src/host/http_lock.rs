//! The lock that allows one HTTP server for each run directory. The file contains the server's process ID, for the operator.

use pgfo_system::links::{self, Purpose};
use pgfo_system::os::if_there;
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The file in the run directory that the HTTP server writes when it gets health checks.
pub const CHECKED_FILE: &str = "http.checked";

/// A held lock. The kernel releases it when the process exits or executes another program.
pub struct HttpLock(File);

impl HttpLock {
    pub fn path(run_dir: &Path) -> PathBuf {
        run_dir.join("http.pid")
    }

    /// Takes the lock, or returns `None` if another process holds it. The run directory is created if necessary.
    pub fn take(run_dir: &Path) -> io::Result<Option<Self>> {
        DirBuilder::new().recursive(true).mode(0o700).create(run_dir)?;
        let mut options = File::options();
        options.write(true).create(true).truncate(false).mode(0o600).custom_flags(libc::O_NOFOLLOW);
        let mut file = options.open(&links::resolve(&Self::path(run_dir), Purpose::Entry)?.held)?;
        if is_contended(file.try_lock())? {
            return Ok(None);
        }
        // A server that root ran by hand must not leave a file that the daemon's user cannot open.
        if rustix::process::geteuid().is_root() {
            let owner = std::fs::metadata(run_dir)?;
            std::os::unix::fs::fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        file.set_len(0)?;
        writeln!(file, "{}", std::process::id())?;
        Ok(Some(Self(file)))
    }

    /// Returns whether a server runs. The test itself holds the lock for a moment.
    pub fn is_held(run_dir: &Path) -> io::Result<bool> {
        is_locked(&Self::path(run_dir))
    }

    /// Returns whether the file was removed, so that the lock no longer keeps another server from starting.
    pub fn is_removed(&self) -> bool {
        pgfo_system::os::is_deleted(&self.0)
    }
}

/// Returns whether another process holds an exclusive lock on a file.
pub(crate) fn is_locked(path: &Path) -> io::Result<bool> {
    if_there(File::open(path))?.map_or(Ok(false), |file| is_contended(file.try_lock_shared()))
}

/// Returns whether an attempt to lock a file has failed because another process holds the lock.
pub fn is_contended(attempt: Result<(), TryLockError>) -> io::Result<bool> {
    match attempt {
        Ok(()) => Ok(false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(why)) => Err(why),
    }
}
