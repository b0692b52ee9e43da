//! The directories outside the data directory in which this member keeps its WAL and its tablespaces. They are also recorded in
//! the state directory, because the links to them are lost with the data.

use super::error::{RejoinError, at};
use super::mounts::names_in;
use pgfo_system::os::{if_there, write_whole};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

const RECORD: &str = "places.json";
/// The beginning of the name of a directory that a base backup has filled. A timestamp follows.
const PREFIX: &str = "pgfo-";

/// The directories in which a base backup creates its own.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Places {
    /// `None` if the WAL is in the data directory.
    pub(super) wal: Option<PathBuf>,
    /// By the OID of the tablespace.
    pub(super) tablespaces: BTreeMap<String, PathBuf>,
}

impl Places {
    /// Returns the targets of the links in `data`, and the recorded places for the links that are gone.
    pub(super) fn of(data: &Path, state_dir: &Path) -> Result<Self, RejoinError> {
        let record = state_dir.join(RECORD);
        let text = if_there(pgfo_system::limited::read(&record)).map_err(at("could not read", &record))?;
        let recorded = text.map(|text| serde_json::from_slice::<Self>(&text)).transpose();
        let mut places = recorded.map_err(at("could not read", &record))?.unwrap_or_default();
        let linked = Self::linked(data).map_err(at("could not read the links in", data))?;
        if fs::symlink_metadata(data.join("pg_wal")).is_ok() {
            places.wal = linked.wal;
        }
        places.tablespaces.extend(linked.tablespaces);
        Ok(places)
    }

    /// Returns the place of a tablespace that the source keeps in `location`.
    pub(super) fn tablespace(&self, oid: &str, location: &Path) -> PathBuf {
        self.tablespaces.get(oid).cloned().unwrap_or_else(|| without_own_directories(location))
    }

    fn linked(data: &Path) -> io::Result<Self> {
        let links = data.join("pg_tblspc");
        let names = if_there(names_in(&links))?.unwrap_or_default();
        let tablespace =
            |name: &std::ffi::OsString| Some((name.to_str()?.to_owned(), target(&links.join(name))?));
        Ok(Self {
            wal: target(&data.join("pg_wal")),
            tablespaces: names.iter().filter_map(tablespace).collect(),
        })
    }
}

/// Returns whether the member's data has tablespaces, or had them before it was lost.
///
/// # Errors
/// Returns an error if the data directory cannot be read.
pub fn has_tablespaces(job: &super::Job) -> Result<bool, RejoinError> {
    Ok(!Places::of(&job.data_dir, &job.state_dir)?.tablespaces.is_empty())
}

/// Records where the data in `data_dir` keeps its WAL and its tablespaces.
pub fn record_places(data_dir: &Path, state_dir: &Path) -> io::Result<()> {
    // A rejoin may have moved the data away.
    if if_there(fs::symlink_metadata(data_dir.join("pg_wal")))?.is_none() {
        return Ok(());
    }
    let (places, record) = (Places::linked(data_dir)?, state_dir.join(RECORD));
    if places == Places::default() {
        return super::copy::remove_file(&record);
    }
    // The daemon and a rejoin may run as different users.
    write_whole(&record, &serde_json::to_vec_pretty(&places)?, 0o644)
}

/// Forgets the recorded place of the WAL, so that a copy of the data keeps it in the data directory unless `pg_wal` is a link.
pub fn forget_wal_place(state_dir: &Path) -> io::Result<()> {
    let record = state_dir.join(RECORD);
    let Some(text) = if_there(pgfo_system::limited::read(&record))? else { return Ok(()) };
    let places = Places { wal: None, ..serde_json::from_slice(&text)? };
    write_whole(&record, &serde_json::to_vec_pretty(&places)?, 0o644)
}

/// Returns the existing directories to which `data` links for its WAL and its tablespaces.
pub(super) fn link_targets(data: &Path) -> io::Result<Vec<PathBuf>> {
    let tablespaces = data.join("pg_tblspc");
    let names = if_there(names_in(&tablespaces))?.unwrap_or_default();
    let links = names.iter().map(|name| tablespaces.join(name)).chain([data.join("pg_wal")]);
    links
        .filter(|link| link.is_symlink())
        .filter_map(|link| if_there(link.canonicalize()).transpose())
        .collect()
}

/// Creates the directory of a base backup in `place`. It never takes an existing one, which another cluster's backup may have created in
/// the same second.
pub(super) fn create_own(place: &Path, stamp: &str) -> io::Result<PathBuf> {
    super::copy::make_dir(place)?;
    let mut name = format!("{PREFIX}{stamp}");
    loop {
        match fs::DirBuilder::new().mode(0o700).create(place.join(&name)) {
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists => name.push('+'),
            created => return created.map(|()| place.join(name)),
        }
    }
}

/// Returns whether a base backup has created this directory on another disk.
pub(super) fn is_own(dir: &Path) -> bool {
    dir.file_name().and_then(|name| name.to_str()?.strip_prefix(PREFIX)).is_some_and(is_stamp)
}

pub(super) fn is_stamp(name: &str) -> bool {
    name.trim_end_matches('+').replace(|c: char| c.is_ascii_digit(), "0") == "00000000T000000Z"
}

fn target(link: &Path) -> Option<PathBuf> {
    let target = fs::read_link(link).ok()?;
    let target = match target.is_relative() {
        true => link.canonicalize().unwrap_or_else(|_| link.with_file_name(target)),
        false => target,
    };
    Some(without_own_directories(&target))
}

/// A base backup creates its directory next to that of the previous one, which the operator can then delete.
fn without_own_directories(path: &Path) -> PathBuf {
    path.ancestors().find(|dir| !is_own(dir)).unwrap_or(path).to_path_buf()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn the_places_outlast_the_data() {
        let outer = tempfile::tempdir().unwrap();
        let root = outer.path().canonicalize().unwrap();
        let data = root.join("data");
        fs::create_dir_all(data.join("pg_tblspc")).unwrap();
        fs::create_dir(root.join("space")).unwrap();
        symlink("/wal/pgfo-main/pgfo-20261221T134534Z+", data.join("pg_wal")).unwrap();
        symlink("../../space", data.join("pg_tblspc/16384")).unwrap();
        record_places(&data, &root).unwrap();
        forget_wal_place(&root).unwrap();
        let elsewhere = Places::of(&root.join("empty"), &root).unwrap();
        assert!(elsewhere.wal.is_none() && elsewhere.tablespaces.len() == 1);
        record_places(&data, &root).unwrap();
        fs::remove_dir_all(&data).unwrap();
        record_places(&data, &root).unwrap();
        let places = Places::of(&data, &root).unwrap();
        assert_eq!(places.wal, Some("/wal/pgfo-main".into()));
        let theirs = Path::new("/theirs/pgfo-20261221T134534Z");
        assert_eq!(places.tablespace("16384", theirs), root.join("space"));
        assert_eq!(places.tablespace("16385", theirs), Path::new("/theirs"));
        fs::create_dir_all(data.join("pg_wal")).unwrap();
        assert_eq!(Places::of(&data, &root).unwrap().wal, None);
    }

    #[test]
    fn two_backups_of_the_same_second_get_different_directories() {
        let place = tempfile::tempdir().unwrap();
        let create = || create_own(place.path(), "20261221T134534Z").unwrap();
        let first = create();
        fs::write(first.join("table"), "rows").unwrap();
        let second = create();
        assert!(second != first && is_own(&second) && first.join("table").exists());
    }

    #[test]
    fn the_first_format_is_read() {
        let places: Places =
            serde_json::from_str(r#"{"wal": "/wal", "tablespaces": {"16384": "/space"}}"#).unwrap();
        let tablespaces = [("16384".to_owned(), "/space".into())].into();
        assert_eq!(places, Places { wal: Some("/wal".into()), tablespaces });
    }
}
