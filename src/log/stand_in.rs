//! A copy of the store in shared memory. sled writes when it opens a store, so a daemon on a full disk reads its log from such a
//! copy. No record is appended to it: the log counts as stalled until the real store can be opened.

use super::evidence::Evidence;
use pgfo_system::os::if_there;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const SHARED_MEMORY: &str = "/dev/shm";

/// Copies a store whose directory the caller has locked. The copy replaces one that a killed daemon has left.
pub(crate) fn copy(store: &Path) -> io::Result<Evidence> {
    let path = remove(store)?;
    let space = rustix::fs::statvfs(SHARED_MEMORY)?;
    // PostgreSQL allocates its dynamic shared memory there.
    if flushed_size(store)? > space.f_bavail.saturating_mul(space.f_frsize) / 2 {
        return Err(io::Error::other(format!(
            "a copy would take over half of the free space in {SHARED_MEMORY}"
        )));
    }
    Evidence::copy_to(store, path)
}

/// Removes the copy of a store, if there is one, and returns its path.
pub(crate) fn remove(store: &Path) -> io::Result<PathBuf> {
    let found = fs::metadata(store)?;
    let path = PathBuf::from(format!("{SHARED_MEMORY}/pgfo-log-{}-{}", found.dev(), found.ino()));
    if_there(fs::remove_dir_all(&path))?;
    Ok(path)
}

/// Flushes a file or a directory tree, and returns its size. The member tells its peers that what it has read is durable (M7).
fn flushed_size(path: &Path) -> io::Result<u64> {
    let file = File::open(path)?;
    file.sync_all()?;
    match file.metadata()? {
        found if found.is_dir() => fs::read_dir(path)?.map(|entry| flushed_size(&entry?.path())).sum(),
        found => Ok(found.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_would_fill_shared_memory_is_refused() {
        let store = tempfile::tempdir().unwrap();
        let space = rustix::fs::statvfs(SHARED_MEMORY).unwrap();
        File::create(store.path().join("db")).unwrap().set_len(space.f_blocks * space.f_frsize).unwrap();
        let refusal = copy(store.path()).err().unwrap().to_string();
        assert_eq!(refusal, "a copy would take over half of the free space in /dev/shm");
    }
}
