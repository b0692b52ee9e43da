//! Copies a store before it is opened for an audit, because sled writes to every store that it opens. This module must never
//! write to the original.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// sled's directories are two levels deep.
const DEPTH_MAX: usize = 2;

/// A temporary copy of a store. It is removed on drop.
pub(crate) struct Evidence {
    path: PathBuf,
}

impl Evidence {
    /// Copies the store in `original`.
    pub(crate) fn copy(original: &Path) -> io::Result<Self> {
        let name = format!("pgfo-evidence-{:016x}", rand::random::<u64>());
        Self::copy_to(original, std::env::temp_dir().join(name))
    }

    /// Copies the store in `original` to the new directory `path`.
    pub(crate) fn copy_to(original: &Path, path: PathBuf) -> io::Result<Self> {
        DirBuilder::new().mode(0o700).create(&path)?;
        // Create the value first, so that a failed copy is also removed.
        let evidence = Self { path };
        copy_files(original, &evidence.path, DEPTH_MAX)?;
        Ok(evidence)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// Copies regular files. `db` is copied last. If the store is being written, all other files must be older than the copy of
/// `db`, because they may refer to positions in it.
fn copy_files(from: &Path, to: &Path, depth: usize) -> io::Result<()> {
    let mut entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(|entry| (entry.file_name() == "db", entry.file_name()));
    for entry in entries {
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() && depth > 1 {
            DirBuilder::new().mode(0o700).create(&target)?;
            copy_files(&entry.path(), &target, depth - 1)?;
        } else if kind.is_file() {
            match fs::copy(entry.path(), &target) {
                Ok(_) => {}
                // A live store removes files that it no longer needs.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

impl Drop for Evidence {
    fn drop(&mut self) {
        // There is no caller to report an error to. The system eventually clears its temporary files.
        let _ = fs::remove_dir_all(&self.path);
    }
}
