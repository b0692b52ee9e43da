//! The seal and the marker file. The seal is a flushed `standby.signal`, which makes PostgreSQL start read-only however it is
//! started (L7). The marker file shows that the data was guarded (L9). This module never decides when to seal.

use pgfo_system::os::if_there;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

/// Name of the seal within the data directory.
pub const SEAL_FILE: &str = "standby.signal";

/// Name of the marker file in the data directory that shows the data was guarded. Base backups and rewinds copy it, because a
/// copy of a former primary's data is also a former primary's data.
pub const MARK_FILE: &str = "pgfo.guarded";

/// This file shows that the seal belongs to a suspension, and may be removed again (L14). Any other sealing removes the file.
const SUSPENDED_FILE: &str = "pgfo.suspended";

/// Without this file a postmaster refuses to start: "is not a valid data directory" (PostgreSQL's
/// `ValidatePgVersion`).
const VERSION_FILE: &str = "PG_VERSION";

/// The result of sealing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sealed {
    /// The seal did not exist and has been created.
    Created,
    /// The seal already existed and was flushed again.
    Already,
    /// The directory contains no PostgreSQL data that could be started, so there is nothing to seal. It is left empty, as a
    /// base backup requires.
    Nothing,
}

/// Creates and flushes the seal, and flushes its directory entry. Also disables any recovery target that would end the recovery
/// that the seal causes. The call is idempotent.
///
/// # Errors
/// Returns an error if any step fails. The seal may then be missing, or may not survive a power failure.
pub fn seal(data_dir: &Path) -> io::Result<Sealed> {
    // On a read-only file system, even the removal of a missing file fails.
    let was_suspended = is_there(&open_dir(data_dir)?, SUSPENDED_FILE)? && remove(data_dir, SUSPENDED_FILE)?;
    let sealed = put(data_dir, SEAL_FILE)?;
    if sealed != Sealed::Nothing {
        super::targets::comment_out(data_dir)?;
    }
    if sealed == Sealed::Created || was_suspended {
        // The data is sealed either way. A full disk may have no space for this change.
        let _without = super::targets::shut_archive(data_dir);
    }
    if sealed != Sealed::Nothing {
        // The files that an interrupted promotion left behind are no longer needed. The seal is effective either way.
        let _left = pgfo_system::restore_command::forget_question(data_dir);
    }
    Ok(sealed)
}

/// Seals the data of a suspended primary. Its `restore_command` stays unchanged until a fence follows.
pub(super) fn seal_for_suspension(data_dir: &Path) -> io::Result<()> {
    put(data_dir, SUSPENDED_FILE)?;
    if put(data_dir, SEAL_FILE)? != Sealed::Created {
        return Err(io::Error::other("the data was sealed before"));
    }
    super::targets::comment_out(data_dir)
}

/// Undoes [`seal_for_suspension`], unless the data has been sealed for another reason since.
pub(super) fn unseal_after_suspension(data_dir: &Path) -> io::Result<()> {
    // The second check finds a sealing that has overlapped with the removal.
    match is_there(&open_dir(data_dir)?, SUSPENDED_FILE)?
        && unseal(data_dir)?
        && remove(data_dir, SUSPENDED_FILE)?
    {
        true => Ok(()),
        false => Err(io::Error::other("another program has changed the seal")),
    }
}

/// Writes and flushes the marker file that shows this data was guarded (L9). Returns whether there is PostgreSQL data to mark.
///
/// # Errors
/// Returns an error if any step fails. The marker file may or may not exist then.
pub fn mark(data_dir: &Path) -> io::Result<bool> {
    Ok(put(data_dir, MARK_FILE)? != Sealed::Nothing)
}

/// Returns whether this data was ever guarded, here or at the source of the copy. If so, it may be a former primary's data
/// (L9).
pub fn is_marked(data_dir: &Path) -> io::Result<bool> {
    is_there(&open_dir(data_dir)?, MARK_FILE)
}

fn put(data_dir: &Path, name: &str) -> io::Result<Sealed> {
    let dir = open_dir(data_dir)?;
    if !is_there(&dir, VERSION_FILE)? {
        return Ok(Sealed::Nothing);
    }
    let flags = OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let new = flags | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let found = match rustix::fs::openat(&dir, name, new, Mode::RUSR | Mode::WUSR) {
        Ok(file) => {
            give_to_owner_of(&dir, &file)?;
            rustix::fs::fsync(&file)?;
            Sealed::Created
        }
        Err(Errno::EXIST) => {
            let there = rustix::fs::openat(&dir, name, flags | OFlags::WRONLY, Mode::empty());
            match there {
                Ok(file) => rustix::fs::fsync(&file)?,
                // The file belongs to another user, such as root. Only its existence matters.
                Err(Errno::ACCESS) => {}
                Err(e) => return Err(e.into()),
            }
            Sealed::Already
        }
        Err(e) => return Err(e.into()),
    };
    rustix::fs::fsync(&dir)?;
    Ok(found)
}

/// A guard that runs as root must leave a file that PostgreSQL can open, and remove when promoted.
fn give_to_owner_of(dir: &OwnedFd, file: &OwnedFd) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = rustix::fs::fstat(dir)?;
    let (uid, gid) = (rustix::fs::Uid::from_raw(owner.st_uid), rustix::fs::Gid::from_raw(owner.st_gid));
    rustix::fs::fchown(file, Some(uid), Some(gid))?;
    Ok(())
}

/// Returns whether the seal exists.
///
/// # Errors
/// Returns an error if the directory cannot be read or contains no PostgreSQL data. The state is then unknown, not unsealed.
pub fn is_sealed(data_dir: &Path) -> io::Result<bool> {
    let dir = open_dir(data_dir)?;
    if is_there(&dir, SEAL_FILE)? {
        return Ok(true);
    }
    if is_there(&dir, VERSION_FILE)? {
        return Ok(false);
    }
    Err(io::Error::new(
        io::ErrorKind::NotFound,
        "the directory is not a PostgreSQL data directory: there is no PG_VERSION in it",
    ))
}

fn is_there(dir: &OwnedFd, name: &str) -> io::Result<bool> {
    let found = rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW);
    Ok(if_there(found.map_err(io::Error::from))?.is_some())
}

/// Removes the seal and flushes the removal. This is needed before `pg_rewind`, whose single-user recovery refuses to run with
/// the seal. Returns whether the seal existed. A guard that has fenced restores the seal, so release the term first.
pub fn unseal(data_dir: &Path) -> io::Result<bool> {
    remove(data_dir, SEAL_FILE)
}

fn remove(data_dir: &Path, name: &str) -> io::Result<bool> {
    let dir = open_dir(data_dir)?;
    let removed = rustix::fs::unlinkat(&dir, name, AtFlags::empty()).map_err(io::Error::from);
    let was_there = if_there(removed)?.is_some();
    rustix::fs::fsync(&dir)?;
    Ok(was_there)
}

fn open_dir(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?)
}

/// Creates a directory that looks like a PostgreSQL data directory.
#[cfg(test)]
pub(super) fn fake_data_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(VERSION_FILE), "15\n").unwrap();
    dir
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_holds_no_postgresql_is_left_empty() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(seal(dir.path()).unwrap(), Sealed::Nothing);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert_eq!(is_sealed(dir.path()).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn seals_once_and_unseals_once() {
        let dir = fake_data_dir();
        assert!(!is_sealed(dir.path()).unwrap());
        assert_eq!(seal(dir.path()).unwrap(), Sealed::Created);
        assert_eq!(seal(dir.path()).unwrap(), Sealed::Already);
        assert!(is_sealed(dir.path()).unwrap());
        assert!(unseal(dir.path()).unwrap());
        assert!(!unseal(dir.path()).unwrap());
        assert!(!is_sealed(dir.path()).unwrap());
    }

    #[test]
    fn data_that_was_guarded_stays_marked() {
        let dir = fake_data_dir();
        assert!(!is_marked(dir.path()).unwrap());
        assert!(mark(dir.path()).unwrap() && mark(dir.path()).unwrap());
        assert!(is_marked(dir.path()).unwrap() && !is_sealed(dir.path()).unwrap());
        let empty = tempfile::tempdir().unwrap();
        assert!(!mark(empty.path()).unwrap());
        assert_eq!(std::fs::read_dir(empty.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_missing_directory_is_unknown_not_unsealed() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("missing");
        assert!(seal(&missing).is_err());
        assert!(is_sealed(&missing).is_err());
        assert!(unseal(&missing).is_err());
    }

    #[test]
    fn a_seal_that_cannot_be_opened_is_an_error() {
        let dir = fake_data_dir();
        // PostgreSQL would follow the link and find no file.
        std::os::unix::fs::symlink("nowhere", dir.path().join(SEAL_FILE)).unwrap();
        assert!(seal(dir.path()).is_err());
    }
}
