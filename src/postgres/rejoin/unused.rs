//! Makes room for the first copy in a data directory that holds an unused instance.

use super::copy::make_dir;
use super::error::{RejoinError, at};
use super::mounts::Mounts;
use super::room::Room;
use pgfo_system::os::if_there;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

/// This file exists in the new location until the move is complete.
const UNFINISHED: &str = "move.unfinished";

/// Moves the data of a stopped instance away, and returns its new location. The directory itself stays, because it may be a mount
/// point or the target of a link. Its configuration files, its certificates and the location of its WAL also stay.
///
/// After an interruption, a second call completes the move. The result is `None` if there is nothing to move.
pub fn set_aside_unused(data_dir: &Path) -> Result<Option<PathBuf>, RejoinError> {
    let data = data_dir.canonicalize().map_err(at("could not resolve the path", data_dir))?;
    let mounts = Mounts::read().map_err(at("could not find the mount points in", &data))?;
    // Base backups and rewinds skip names that begin with `pgsql_tmp`.
    let name =
        format!("{}{}.before-join", data.display(), if mounts.is_point(&data) { "/pgsql_tmp" } else { "" });
    let mut aside = PathBuf::from(&name);
    let mut number = 0;
    let mut latest = None;
    while aside.exists() {
        number += 1;
        latest = Some(aside);
        aside = format!("{name}-{number}").into();
    }
    if !data.join("PG_VERSION").exists() {
        let Some(begun) = latest.filter(|dir| dir.join(UNFINISHED).exists()) else { return Ok(None) };
        aside = begun;
    }
    let marker = aside.join(UNFINISHED);
    if !marker.exists() {
        make_dir(&aside)
            .and_then(|()| fs::File::create_new(&marker))
            .map_err(at("could not create", &marker))?;
    }
    let (wal, owner) = (data.join("pg_wal"), data.metadata().map_err(at("could not examine", &data))?);
    let linked = fs::read_link(&wal).or_else(|_| fs::read_link(aside.join("pg_wal"))).ok();
    Room::relocate(&data, &aside)?;
    let last_start = data.join("postmaster.opts");
    if_there(fs::rename(&last_start, aside.join("postmaster.opts")))
        .map_err(at("could not move", &last_start))?;
    give(&aside, &owner).map_err(at("could not change the owner of", &aside))?;
    if let Some(target) = linked {
        symlink(target, &wal).and_then(|()| give(&wal, &owner)).map_err(at("could not create", &wal))?;
    }
    fs::remove_file(&marker).map_err(at("could not remove", &marker))?;
    Ok(Some(aside))
}

/// Gives a tree the owner of the data directory, without following links.
fn give(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), owner))?;
    }
    lchown(path, Some(owner.uid()), Some(owner.gid()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_call_completes_an_interrupted_move() {
        let outer = tempfile::tempdir().unwrap();
        let root = outer.path().canonicalize().unwrap();
        let (data, aside) = (root.join("data"), root.join("data.before-join"));
        for dir in ["data/base", "data/global", "wal"] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        fs::write(data.join("PG_VERSION"), "15").unwrap();
        symlink(root.join("wal"), data.join("pg_wal")).unwrap();
        assert_eq!(set_aside_unused(&data).unwrap(), Some(aside.clone()));
        // Simulate a kill in the middle of the move.
        fs::write(aside.join(UNFINISHED), "").unwrap();
        fs::rename(aside.join("PG_VERSION"), aside.join("PG_VERSION.moved")).unwrap();
        fs::rename(aside.join("global"), data.join("global")).unwrap();
        fs::remove_file(data.join("pg_wal")).unwrap();
        assert_eq!(set_aside_unused(&data).unwrap(), Some(aside.clone()));
        assert!(aside.join("PG_VERSION").exists() && aside.join("global").exists());
        assert!(!data.join("global").exists());
        assert_eq!(fs::read_link(data.join("pg_wal")).unwrap(), root.join("wal"));
        assert_eq!(set_aside_unused(&data).unwrap(), None);
    }
}
