//! Writes, copies and flushes files. A copy shares its blocks with the original if the file system supports that.

use pgfo_system::os::{if_there, write_whole};
use rustix::fs::ioctl_ficlone;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Writes a file atomically, and flushes the file and its directory entry.
pub(super) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_whole(path, bytes, 0o600)
}

pub(super) fn flush_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates a directory and its parents, accessible only to the owner.
pub(super) fn make_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Returns whether `sample` can be copied into `dir` without using additional space.
pub(super) fn can_share(sample: &Path, dir: &Path) -> io::Result<bool> {
    let probe = dir.join("clone.probe");
    let made = File::create(&probe).and_then(|to| Ok(ioctl_ficlone(to, File::open(sample)?).is_ok()));
    fs::remove_file(&probe)?;
    made
}

/// Copies one file and flushes the copy.
pub(super) fn file(from: &Path, to: &Path) -> io::Result<u64> {
    let source = File::open(from)?;
    let meta = source.metadata()?;
    let mode = std::os::unix::fs::PermissionsExt::mode(&meta.permissions());
    let mut target =
        OpenOptions::new().write(true).create(true).truncate(true).mode(mode & 0o777).open(to)?;
    if ioctl_ficlone(&target, &source).is_err() {
        io::copy(&mut &source, &mut target)?;
    }
    target.sync_all()?;
    Ok(meta.len())
}

/// Gives a file a second name, or copies it if the file system has no hard links.
pub(super) fn link(from: &Path, to: &Path) -> io::Result<()> {
    remove_file(to)?;
    fs::hard_link(from, to).or_else(|_| file(from, to).map(drop))
}

/// Removes a directory and its contents, if it exists.
pub(super) fn remove(dir: &Path) -> io::Result<()> {
    if_there(fs::remove_dir_all(dir)).map(drop)
}

/// Removes a file, if it exists.
pub(super) fn remove_file(path: &Path) -> io::Result<()> {
    if_there(fs::remove_file(path)).map(drop)
}

/// Returns the number of bytes that an unprivileged user can still write under a directory.
pub fn free_bytes(dir: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(dir)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}
