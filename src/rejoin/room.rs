//! The room beside the data directory, on the same file system, where data lies while it is worked on, and what is kept of the old
//! one. Only PostgreSQL's own data ever moves: configuration, certificates, logs and `standby.signal` stay where they are.

use super::copy::{flush_dir, make_dir};
use super::error::{RejoinError, at};
use super::mounts::Mounts;
use crate::os::if_there;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Without it PostgreSQL takes a directory for none of its own: it leaves first, and comes last.
const FIRST: &str = "PG_VERSION";
/// Base backups and rewinds that another member takes from here leave out what begins so.
const INSIDE: &str = "pgsql_tmp.pgfo";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Room {
    /// The data directory, by its real name.
    data: PathBuf,
    path: PathBuf,
}

impl Room {
    /// Makes the room: beside the data directory, or within it where that is a mount point, or nobody may write beside it.
    pub(super) fn make(data_dir: &Path) -> Result<Self, RejoinError> {
        let data = data_dir.canonicalize().map_err(at("finding", data_dir))?;
        let beside = PathBuf::from(format!("{}.pgfo", data.display()));
        let here = |path: &Path| fs::metadata(path).map(|meta| meta.dev());
        let mounts = Mounts::read().map_err(at("finding the mount points of", &data))?;
        let fits = !mounts.is_point(&data)
            && !mounts.is_point(&beside)
            && make_dir(&beside).is_ok()
            && here(&beside).and_then(|other| Ok(here(&data)? == other)).map_err(at("looking at", &data))?;
        if !fits {
            // One that is not empty is another's.
            let _left = fs::remove_dir(&beside);
        }
        let path = if fits { beside } else { data.join(INSIDE) };
        make_dir(&path).map_err(at("making", &path))?;
        Ok(Self { data, path })
    }

    /// Returns the room that holds work of an earlier run, if there is one.
    pub(super) fn existing(data_dir: &Path) -> Result<Option<Self>, RejoinError> {
        let data = data_dir.canonicalize().map_err(at("finding", data_dir))?;
        let places = [PathBuf::from(format!("{}.pgfo", data.display())), data.join(INSIDE)];
        let mut rooms = places.into_iter().map(|path| Self { data: data.clone(), path });
        Ok(rooms.find(|room| room.work().exists()))
    }

    /// Returns the room that an earlier run made.
    pub(super) fn known(data_dir: &Path, path: PathBuf) -> Result<Self, RejoinError> {
        Ok(Self { data: data_dir.canonicalize().map_err(at("finding", data_dir))?, path })
    }

    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Where the data is rewound.
    pub(super) fn work(&self) -> PathBuf {
        self.path.join("work")
    }

    /// Where a new base backup is made.
    pub(super) fn new_data(&self) -> PathBuf {
        self.path.join("new")
    }

    /// What tells how the data was before a rewind.
    pub(super) fn before(&self) -> PathBuf {
        self.path.join("before")
    }

    /// What is kept of the old data for the operator.
    pub(super) fn kept(&self, stamp: &str) -> PathBuf {
        self.path.join(stamp)
    }

    /// Moves PostgreSQL's data from one directory to another; repeated after an interruption, it goes on.
    pub(super) fn relocate(from: &Path, to: &Path) -> Result<(), RejoinError> {
        Self::relocate_if(from, to, || Ok(()))
    }

    /// As [`Room::relocate`], if `free` says so once nobody can start PostgreSQL there any more.
    pub(super) fn relocate_if(
        from: &Path,
        to: &Path,
        free: impl FnOnce() -> Result<(), RejoinError>,
    ) -> Result<(), RejoinError> {
        if !from.exists() {
            return Ok(());
        }
        make_dir(to).map_err(at("making", to))?;
        let mounts = Mounts::read().map_err(at("finding the mount points of", from))?;
        let mut names = entries(from, is_data).map_err(at("reading", from))?;
        // From the data directory it goes first, to it last: in between, nobody can start either.
        names.retain(|name| name != FIRST);
        let arrives = to.join(FIRST);
        let leaves = from.join(FIRST);
        let held = arrives.with_extension("moved");
        if leaves.exists() {
            fs::rename(&leaves, &held).map_err(at("moving", &leaves))?;
            if let Err(why) = free() {
                fs::rename(&held, &leaves).map_err(at("moving", &held))?;
                return Err(why);
            }
            flush_dir(from).and_then(|()| flush_dir(to)).map_err(at("flushing", from))?;
        }
        for name in names {
            mounts.transfer(&from.join(&name), &to.join(&name)).map_err(at("moving", &from.join(&name)))?;
        }
        flush_dir(from).and_then(|()| flush_dir(to)).map_err(at("flushing", to))?;
        if held.exists() {
            fs::rename(&held, &arrives).map_err(at("moving", &held))?;
            flush_dir(to).map_err(at("flushing", to))?;
        }
        Ok(())
    }

    /// Moves each other directory named `pg_…` into the data directory, unless that has its own. An extension may keep its files in
    /// one, and release 0.2 moved all of them into the room.
    pub(super) fn take_over_missing(&self, from: &Path) -> Result<(), RejoinError> {
        let is_other = |name: &str| name.starts_with("pg_") && !name.contains('.') && !is_data(name);
        for name in entries(from, is_other).map_err(at("reading", from))? {
            let place = self.data.join(&name);
            if fs::symlink_metadata(&place).is_err() {
                fs::rename(from.join(&name), &place).map_err(at("writing", &place))?;
            }
        }
        Ok(())
    }
}

/// Returns the names of what is PostgreSQL's data in a data directory; none if that is not there. The mount points that data has
/// left behind do not count.
pub(super) fn data_in(dir: &Path) -> io::Result<Vec<String>> {
    let names = entries(dir, is_data)?;
    if names.is_empty() || names.iter().any(|name| name == FIRST) {
        return Ok(names);
    }
    let (dir, mounts, mut filled) = (dir.canonicalize()?, Mounts::read()?, Vec::new());
    for name in names {
        if !mounts.is_emptied(&dir.join(&name))? {
            filled.push(name);
        }
    }
    Ok(filled)
}

fn entries(dir: &Path, wanted: impl Fn(&str) -> bool) -> io::Result<Vec<String>> {
    let names = if_there(super::mounts::names_in(dir))?.unwrap_or_default();
    let mut names: Vec<String> =
        names.into_iter().filter_map(|name| name.into_string().ok()).filter(|name| wanted(name)).collect();
    names.sort();
    Ok(names)
}

/// Returns whether an entry of a data directory is part of the data. Any other, such as `pg_log`, belongs to the member.
pub(super) fn is_data(name: &str) -> bool {
    const DATA: &str = "base global pg_commit_ts pg_dynshmem pg_logical pg_multixact pg_notify pg_replslot pg_serial \
        pg_snapshots pg_stat pg_stat_tmp pg_subtrans pg_tblspc pg_twophase pg_wal pg_xact pg_tde \
        tablespace_map backup_manifest backup_label";
    name == FIRST || DATA.split(' ').any(|data| data == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_data_moves_and_a_relative_link_still_leads_there() {
        let outer = tempfile::tempdir().unwrap();
        let data = outer.path().join("data");
        for dir in ["data/base/1", "data/global", "data/log", "data/pg_log", "wal"] {
            fs::create_dir_all(outer.path().join(dir)).unwrap();
        }
        for file in ["PG_VERSION", "postgresql.conf", "pg_hba.conf", "standby.signal", "server.key"] {
            fs::write(data.join(file), file).unwrap();
        }
        std::os::unix::fs::symlink("../wal", data.join("pg_wal")).unwrap();
        let room = Room::make(&data).unwrap();
        Room::relocate(&data, &room.work()).unwrap();
        assert_eq!(data_in(&data).unwrap(), [] as [&str; 0]);
        assert!(data.join("standby.signal").exists() && data.join("pg_hba.conf").exists());
        let there = room.work().join("pg_wal").canonicalize().unwrap();
        assert_eq!(there, outer.path().join("wal").canonicalize().unwrap());
        // As after a kill in between.
        fs::rename(room.work().join("base"), data.join("base")).unwrap();
        fs::rename(room.work().join("PG_VERSION"), data.join("PG_VERSION.moved")).unwrap();
        assert!(!data.join("PG_VERSION").exists());
        Room::relocate(&room.work(), &data).unwrap();
        assert_eq!(data_in(&data).unwrap(), ["PG_VERSION", "base", "global", "pg_wal"]);
    }
}
