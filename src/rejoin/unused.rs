//! Makes room for the first copy in a data directory that holds an unused instance.

use super::error::{RejoinError, at};
use super::mounts::Mounts;
use super::room::Room;
use crate::os::if_there;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

/// Moves the data of a stopped instance away, and returns its new location. The directory itself stays, because it may be a mount
/// point or the target of a link. Its configuration files, its certificates and the location of its WAL also stay.
pub fn set_aside_unused(data_dir: &Path) -> Result<PathBuf, RejoinError> {
    let data = data_dir.canonicalize().map_err(at("could not resolve the path", data_dir))?;
    let mounts = Mounts::read().map_err(at("could not find the mount points in", &data))?;
    // Base backups and rewinds skip names that begin with `pgsql_tmp`.
    let name =
        format!("{}{}.before-join", data.display(), if mounts.is_point(&data) { "/pgsql_tmp" } else { "" });
    let mut aside = PathBuf::from(&name);
    let mut number = 0;
    while aside.exists() {
        number += 1;
        aside = format!("{name}-{number}").into();
    }
    let (wal, owner) = (data.join("pg_wal"), data.metadata().map_err(at("could not examine", &data))?);
    let linked = fs::read_link(&wal).ok();
    Room::relocate(&data, &aside)?;
    let last_start = data.join("postmaster.opts");
    if_there(fs::rename(&last_start, aside.join("postmaster.opts")))
        .map_err(at("could not move", &last_start))?;
    give(&aside, &owner).map_err(at("could not change the owner of", &aside))?;
    if let Some(target) = linked {
        symlink(target, &wal).and_then(|()| give(&wal, &owner)).map_err(at("could not create", &wal))?;
    }
    Ok(aside)
}

/// Gives a tree the owner of the data directory, without following links.
fn give(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), owner))?;
    }
    lchown(path, Some(owner.uid()), Some(owner.gid()))
}
