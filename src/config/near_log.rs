//! Reads and writes the JSON files that a member keeps next to its event log.

use pgfo_system::links;
use pgfo_system::os::write_whole;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::path::{Path, PathBuf};

/// Returns the possible locations of a file. The preferred one is next to the log directory, because operators move that
/// directory away, and a member without its log still needs to know the other members. If that location is not writable, the
/// file goes inside the log directory.
pub fn places(directory: &Path, name: &str) -> [PathBuf; 2] {
    let mut beside = directory.as_os_str().to_owned();
    beside.push(format!(".{name}"));
    [PathBuf::from(beside), directory.join(name)]
}

/// Reads a JSON file that [`store_near_log`] has written.
pub(super) fn read_near_log<T: DeserializeOwned>(directory: &Path, name: &str) -> io::Result<Option<T>> {
    // The file inside the directory exists only if the file next to it could not be written.
    for path in places(directory, name).into_iter().rev() {
        match pgfo_system::limited::read(&path) {
            Ok(text) => return Ok(Some(serde_json::from_slice(&text)?)),
            // Code that needs the directory reports that it is missing.
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            Err(e) => return Err(io::Error::new(e.kind(), format!("{}: {e}", path.display()))),
        }
    }
    Ok(None)
}

/// Stores a value as JSON next to the log directory or in it, and returns its path. Removes the file if `value` is `None`.
pub(super) fn store_near_log<T: Serialize>(
    directory: &Path,
    name: &str,
    value: Option<&T>,
) -> io::Result<Option<PathBuf>> {
    let [beside, within] = places(directory, name);
    let Some(value) = value else { return remove(&beside).and_then(|()| remove(&within)).map(|()| None) };
    let text = serde_json::to_vec_pretty(value)?;
    match write_whole(&beside, &text, 0o600) {
        Ok(()) => remove(&within).map(|()| Some(beside)),
        Err(e) if matches!(e.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem) => {
            write_whole(&within, &text, 0o600).map(|()| Some(within))
        }
        Err(e) => Err(e),
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    // On a read-only file system, even removing a file that does not exist fails.
    if path.symlink_metadata().is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
        return Ok(());
    }
    match links::resolve(path, links::Purpose::Entry).and_then(|path| std::fs::remove_file(&path.held)) {
        Err(e) if !matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Err(e),
        _ => Ok(()),
    }
}
