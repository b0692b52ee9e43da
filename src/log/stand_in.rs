//! A copy of the store in shared memory. sled writes when it opens a store, so a daemon on a full disk reads its log from such a
//! copy. No record is appended to it: the log counts as stalled until the real store can be opened.

use pgfo_system::os::if_there;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// The copy's directory, which is removed when this value is dropped.
pub(crate) struct StandIn(PathBuf);

impl StandIn {
    /// Copies a store whose directory the caller has locked. The copy replaces one that a killed daemon has left.
    pub(crate) fn copy(store: &Path) -> io::Result<Self> {
        let path = Self::remove(store)?;
        DirBuilder::new().mode(0o700).create(&path)?;
        let copy = Self(path);
        copy_flushed(store, &copy.0)?;
        Ok(copy)
    }

    /// Removes the copy of a store, if there is one, and returns its path.
    pub(crate) fn remove(store: &Path) -> io::Result<PathBuf> {
        let found = fs::metadata(store)?;
        let path = PathBuf::from(format!("/dev/shm/pgfo-log-{}-{}", found.dev(), found.ino()));
        if_there(fs::remove_dir_all(&path))?;
        Ok(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

/// Flushes the originals too, because the member tells its peers that the records which it has read are durable (M7).
fn copy_flushed(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (original, copy) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            fs::create_dir(&copy)?;
            copy_flushed(&original, &copy)?;
        } else {
            File::open(&original)?.sync_all()?;
            fs::copy(original, copy)?;
        }
    }
    File::open(from)?.sync_all()
}

impl Drop for StandIn {
    fn drop(&mut self) {
        // The next copy or a reboot removes what is left.
        let _left = fs::remove_dir_all(&self.0);
    }
}
