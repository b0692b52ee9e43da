//! Moves files and directories that may contain mount points. A mount point stays in place, and its contents are moved.

use super::copy;
use pgfo_system::proc;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// This directory belongs to the file system, and only root can read it.
pub(super) const LOST_AND_FOUND: &str = "lost+found";

/// The mount points that this process sees. Device numbers would not reveal a bind mount.
#[derive(Debug, Default)]
pub(super) struct Mounts(Vec<PathBuf>);

impl Mounts {
    pub(super) fn read() -> io::Result<Self> {
        let mut points: Vec<PathBuf> =
            proc::mounts("self")?.into_iter().map(|mount| mount.mount_point).collect();
        points.sort();
        points.dedup();
        Ok(Self(points))
    }

    /// Returns the mount points at or below a canonical path.
    pub(super) fn within<'m>(&'m self, path: &'m Path) -> impl Iterator<Item = &'m PathBuf> {
        self.0.iter().filter(move |point| point.starts_with(path))
    }

    pub(super) fn is_point(&self, path: &Path) -> bool {
        self.0.iter().any(|point| point == path)
    }

    /// Returns whether a directory contains no files and remains only because of a mount point.
    pub(super) fn is_emptied(&self, path: &Path) -> io::Result<bool> {
        Ok(self.within(path).next().is_some() && holds_no_file(path)?)
    }

    /// Moves a file, link or directory. If a directory exists at `to`, the contents are moved into it. After an interruption, a
    /// second call completes the move, because no file is removed before its copy is durable.
    pub(super) fn transfer(&self, from: &Path, to: &Path) -> io::Result<()> {
        let meta = fs::symlink_metadata(from)?;
        let has_mount = self.within(from).next().is_some();
        // The links in `pg_tblspc` may be relative.
        let one_by_one = has_mount || meta.is_dir() && (to.exists() || from.ends_with("pg_tblspc"));
        if !meta.is_symlink() && !one_by_one {
            match fs::rename(from, to) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
                renamed => return renamed,
            }
        }
        let flush_name = || to.parent().map_or(Ok(()), copy::flush_dir);
        if meta.is_dir() {
            fs::DirBuilder::new().recursive(true).mode(meta.permissions().mode() & 0o777).create(to)?;
            flush_name()?;
            for name in names_in(from)? {
                self.transfer(&from.join(&name), &to.join(&name))?;
            }
            copy::flush_dir(to)?;
            return if has_mount { copy::flush_dir(from) } else { fs::remove_dir(from) };
        }
        if meta.is_symlink() {
            let target = fs::read_link(from)?;
            let target = match target.is_relative() {
                true => from.canonicalize().unwrap_or_else(|_| from.with_file_name(&target)),
                false => target,
            };
            copy::remove_file(to)?;
            std::os::unix::fs::symlink(target, to)?;
        } else {
            copy::file(from, to)?;
        }
        flush_name()?;
        fs::remove_file(from)
    }
}

/// Returns the entries of a directory, except for `lost+found`.
pub(super) fn names_in(dir: &Path) -> io::Result<Vec<OsString>> {
    let names: io::Result<Vec<OsString>> = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect();
    Ok(names?.into_iter().filter(|name| name != LOST_AND_FOUND).collect())
}

fn holds_no_file(path: &Path) -> io::Result<bool> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return Ok(false);
    }
    for name in names_in(path)? {
        if !holds_no_file(&path.join(name))? {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_stays_and_its_content_moves_there_and_back() {
        let outer = tempfile::tempdir().unwrap();
        let (data, work) = (outer.path().join("da ta"), outer.path().join("work"));
        fs::create_dir_all(data.join("base/5").join(LOST_AND_FOUND)).unwrap();
        fs::create_dir(&work).unwrap();
        fs::write(data.join("base/5/7"), "rows").unwrap();
        let mounts = Mounts(vec![data.join("base/5")]);
        assert!(!mounts.is_emptied(&data.join("base")).unwrap());
        mounts.transfer(&data.join("base"), &work.join("base")).unwrap();
        assert!(mounts.is_emptied(&data.join("base")).unwrap());
        assert_eq!(names_in(&work.join("base/5")).unwrap(), ["7"]);
        mounts.transfer(&work.join("base"), &data.join("base")).unwrap();
        assert_eq!(fs::read_to_string(data.join("base/5/7")).unwrap(), "rows");
        assert!(!work.join("base").exists());
    }
}
