//! What is saved before data is rewound: the WAL from the last common checkpoint on, for the operator and for the standby that comes
//! out of it; and how the data was, so that a rewind that was cut short can begin anew. A list of files and their sizes is enough for
//! that: what the first one changed in place, the next one copies again.

use super::copy;
use super::error::{RejoinError, at};
use super::gone_past::Own;
use super::histories::{file_name, parse_name};
use super::room::{Room, data_in};
use crate::events::{Lsn, Timeline};
use crate::os::if_there;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const CONTROL: &str = "global/pg_control";
const FILES: &str = "files";

/// Returns the WAL files in a directory, by name.
pub(super) fn wal_files(dir: &Path, segment_bytes: u64) -> io::Result<Vec<(String, Timeline, u64)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let Ok(name) = entry?.file_name().into_string() else { continue };
        if let Some((timeline, number)) = parse_name(&name, segment_bytes) {
            found.push((name, timeline, number));
        }
    }
    found.sort();
    Ok(found)
}

/// Saves the WAL from segment `first` on, with the histories that belong to it; returns its size.
pub(super) fn save_wal(data: &Path, into: &Path, first: u64, segment_bytes: u64) -> Result<u64, RejoinError> {
    let wal = data.join("pg_wal");
    copy::make_dir(into).map_err(at("making", into))?;
    let mut names: Vec<String> = wal_files(&wal, segment_bytes)
        .map_err(at("reading", &wal))?
        .into_iter()
        .filter(|(_, _, number)| *number >= first)
        .map(|(name, ..)| name)
        .collect();
    for entry in fs::read_dir(&wal).map_err(at("reading", &wal))? {
        let entry = entry.map_err(at("reading", &wal))?;
        names.extend(entry.file_name().into_string().ok().filter(|name| name.ends_with(".history")));
    }
    let mut size = 0;
    for name in names {
        size += copy::file(&wal.join(&name), &into.join(&name)).map_err(at("saving", &wal.join(&name)))?;
    }
    copy::flush_dir(into).map_err(at("flushing", into))?;
    Ok(size)
}

/// Puts each saved WAL file back that is missing, of segments before `end`: the new primary may not have them any more.
pub(super) fn fill_wal(saved: &Path, data: &Path, end: u64, segment_bytes: u64) -> Result<(), RejoinError> {
    let wal = data.join("pg_wal");
    for (name, _, number) in wal_files(saved, segment_bytes).map_err(at("reading", saved))? {
        let place = wal.join(&name);
        if number < end && !place.exists() {
            copy::file(&saved.join(&name), &place).map_err(at("writing", &place))?;
        }
    }
    copy::flush_dir(&wal).map_err(at("flushing", &wal))
}

/// Lets `pg_rewind` find all WAL of a standby that changed to a later line since its last checkpoint: before PostgreSQL 16 it reads
/// the files of that checkpoint's line alone. The later line's begin with the same WAL, so they bear the earlier one's name, too.
pub(super) fn name_by_checkpoint(data: &Path, own: &Own) -> Result<(), RejoinError> {
    let (wal, control) = (data.join("pg_wal"), &own.control);
    // Those after its end hold nothing yet.
    let last = own.end.0 / control.segment_bytes;
    let later = |(_, line, number): &(String, Timeline, u64)| {
        *line > control.timeline && *line <= control.replayed_timeline && *number <= last
    };
    let files = wal_files(&wal, control.segment_bytes).map_err(at("reading", &wal))?;
    // By name, the last of a number is of the latest line.
    let newest: BTreeMap<u64, String> =
        files.into_iter().filter(later).map(|(name, _, number)| (number, name)).collect();
    // PostgreSQL removes a file of this name when it starts.
    let part = wal.join("xlogtemp.pgfo");
    for (number, name) in newest {
        let begin = Lsn(number * control.segment_bytes);
        let named = wal.join(file_name(control.timeline, begin, control.segment_bytes));
        let copied = copy::file(&wal.join(name), &part).and_then(|_| fs::rename(&part, &named));
        copied.or_else(|e| if_there(fs::remove_file(&part)).and(Err(e))).map_err(at("writing", &named))?;
    }
    copy::flush_dir(&wal).map_err(at("flushing", &wal))
}

/// Notes how the data is.
pub(super) fn note(data: &Path, room: &Room) -> Result<(), RejoinError> {
    let before = room.before();
    copy::make_dir(&before).map_err(at("making", &before))?;
    let mut list = String::new();
    for (path, size) in files(data).map_err(at("listing the files of", data))? {
        // Writing to a string can't fail.
        let _written = writeln!(list, "{size} {path}");
    }
    copy::file(&data.join(CONTROL), &before.join("pg_control")).map_err(at("saving", &data.join(CONTROL)))?;
    copy::write(&before.join(FILES), list.as_bytes()).map_err(at("writing", &before.join(FILES)))
}

/// Brings data that a rewind has begun to change back to where the next one can begin: what that added is gone, and what it took
/// away of WAL and control file is there again.
pub(super) fn begin_anew(room: &Room, saved_wal: &Path) -> Result<(), RejoinError> {
    let (work, before) = (room.work(), room.before());
    let list = fs::read_to_string(before.join(FILES)).map_err(at("reading", &before.join(FILES)))?;
    let known: BTreeMap<&str, u64> = list
        .lines()
        .filter_map(|line| line.split_once(' ').and_then(|(n, p)| Some((p, n.parse().ok()?))))
        .collect();
    for (path, size) in files(&work).map_err(at("listing the files of", &work))? {
        let file = work.join(&path);
        match known.get(path.as_str()) {
            None => fs::remove_file(&file).map_err(at("removing", &file))?,
            Some(before) if *before < size => {
                let shortened = fs::OpenOptions::new().write(true).open(&file);
                shortened.and_then(|f| f.set_len(*before)).map_err(at("shortening", &file))?;
            }
            Some(_) => {}
        }
    }
    let wal = work.join("pg_wal");
    for entry in fs::read_dir(saved_wal).map_err(at("reading", saved_wal))? {
        let name = entry.map_err(at("reading", saved_wal))?.file_name();
        copy::file(&saved_wal.join(&name), &wal.join(&name)).map_err(at("writing", &wal.join(&name)))?;
    }
    copy::file(&before.join("pg_control"), &work.join(CONTROL))
        .map_err(at("writing", &work.join(CONTROL)))?;
    Ok(())
}

/// Returns all files of the data with their sizes, those of tablespaces included, relative to its directory.
pub(super) fn files(data: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    let mut left: Vec<PathBuf> = data_in(data)?.into_iter().map(PathBuf::from).collect();
    while let Some(path) = left.pop() {
        // A tablespace that is not mounted: whoever copies it says so.
        let Some(meta) = if_there(fs::metadata(data.join(&path)))? else { continue };
        if !meta.is_dir() {
            found.push((path.to_string_lossy().into_owned(), meta.len()));
            continue;
        }
        let names = if_there(super::mounts::names_in(&data.join(&path)))?.unwrap_or_default();
        left.extend(names.into_iter().map(|name| path.join(name)));
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_was_half_rewound_is_ready_for_the_next_rewind() {
        let outer = tempfile::tempdir().unwrap();
        let data = outer.path().join("data");
        for dir in ["base/1", "global", "pg_wal"] {
            fs::create_dir_all(data.join(dir)).unwrap();
        }
        let segment = 1 << 20;
        let wal = |n: u64| data.join(format!("pg_wal/00000001{:08X}{n:08X}", 0));
        for (path, text) in [("PG_VERSION", "15"), ("base/1/7", "abcd"), ("global/pg_control", "old")] {
            fs::write(data.join(path), text).unwrap();
        }
        (3..6).for_each(|n| fs::write(wal(n), format!("wal {n}")).unwrap());
        let room = Room::make(&data).unwrap();
        let saved = room.kept("s").join("wal");
        save_wal(&data, &saved, 4, segment).unwrap();
        assert!(!saved.join(wal(3).file_name().unwrap()).exists());
        note(&data, &room).unwrap();
        Room::relocate(&data, &room.work()).unwrap();

        let work = room.work();
        fs::write(work.join("base/1/7"), "ABCDEFGH").unwrap();
        fs::write(work.join("base/1/8"), "").unwrap();
        fs::write(work.join("backup_label"), "new").unwrap();
        fs::write(work.join("global/pg_control"), "new").unwrap();
        fs::remove_file(work.join("pg_wal").join(wal(5).file_name().unwrap())).unwrap();
        begin_anew(&room, &saved).unwrap();
        let read = |path: &str| fs::read_to_string(work.join(path)).unwrap();
        assert_eq!((read("base/1/7").as_str(), read("global/pg_control").as_str()), ("ABCD", "old"));
        assert!(!work.join("base/1/8").exists() && !work.join("backup_label").exists());
        assert_eq!(read(&format!("pg_wal/00000001{:08X}{:08X}", 0, 5)), "wal 5");
    }
}
