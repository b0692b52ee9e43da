//! Makes room for a base backup in the data directory of an instance that was never used.

use super::error::{RejoinError, at};
use super::mounts::Mounts;
use super::room::Room;
use crate::os::if_there;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};

/// Moves the data of a stopped instance to a new directory, and returns that directory. Configuration files, certificates and
/// logs stay, so the data directory may be a mount point.
pub fn set_aside_unused(data_dir: &Path) -> Result<PathBuf, RejoinError> {
    let data = data_dir.canonicalize().map_err(at("could not resolve the path", data_dir))?;
    let mounts = Mounts::read().map_err(at("could not find the mount points in", &data))?;
    // Base backups and rewinds skip names that begin with `pgsql_tmp`.
    let stem = if mounts.is_point(&data) { data.join("pgsql_tmp") } else { data.clone() };
    let mut aside = PathBuf::from(format!("{}.before-join", stem.display()));
    let mut number = 0;
    while aside.exists() {
        number += 1;
        aside = PathBuf::from(format!("{}.before-join-{number}", stem.display()));
    }
    let made = std::fs::DirBuilder::new().mode(0o700).create(&aside).and_then(|()| std::fs::metadata(&data));
    made.and_then(|meta| chown(&aside, Some(meta.uid()), Some(meta.gid())))
        .map_err(at("could not create", &aside))?;
    Room::relocate(&data, &aside)?;
    let last_start = data.join("postmaster.opts");
    if_there(std::fs::rename(&last_start, aside.join("postmaster.opts")))
        .map_err(at("could not move", &last_start))?;
    Ok(aside)
}
