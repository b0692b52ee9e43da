//! What PostgreSQL needs from its data directory for a start and for a promotion. A running server notices none of it.

use crate::format::wal_files::{is_segment_name, segment_start};
use crate::processes::process::Postmaster;
use pgfo_events::Lsn;
use pgfo_system::control_file::ControlFile;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::limited;
use pgfo_system::os::{entries, if_there};
use rustix::fs::{Access, access};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

/// A start or the first checkpoint opens these directories. They are often empty, so cleanup tools remove them.
const DIRECTORIES: [&str; 8] = [
    "pg_commit_ts",
    "pg_logical/mappings",
    "pg_logical/snapshots",
    "pg_notify",
    "pg_replslot",
    "pg_subtrans",
    "pg_tblspc",
    "pg_twophase",
];
/// A promotion writes to these places.
const WRITTEN: [&str; 4] = ["", "global/pg_control", "pg_wal", "pg_wal/archive_status"];

/// Returns why PostgreSQL would not start, for the causes that a trial in a scratch directory cannot show.
pub(crate) fn start_obstacle(data_dir: &Path) -> io::Result<Option<String>> {
    let place = |name: &str| data_dir.join(name).display().to_string();
    let mode = fs::metadata(data_dir)?.mode() & 0o777;
    if mode & 0o027 != 0 {
        return Ok(Some(format!(
            "{} has mode {mode:o}, but PostgreSQL accepts only 700 or 750",
            data_dir.display()
        )));
    }
    if let Some(name) = DIRECTORIES.into_iter().find(|name| !data_dir.join(name).exists()) {
        return Ok(Some(format!("the directory {} is missing", place(name))));
    }
    if data_dir.join("recovery.conf").exists() {
        return Ok(Some(format!("{} exists, which PostgreSQL no longer supports", place("recovery.conf"))));
    }
    // A start renames the label of a restored backup. On version 14, an exclusive backup has one until it ends.
    if let Some(segment) = missing_start_of_label(data_dir)?
        && Postmaster::open(data_dir).is_ok()
        && ControlFile::read(data_dir)?.is_in_production()
    {
        return Ok(Some(format!(
            "{} exists, so recovery would begin in the segment {segment}, which is gone",
            place("backup_label")
        )));
    }
    if let Some(redo) = missing_redo(data_dir)? {
        return Ok(Some(format!(
            "{} lacks the WAL at {redo}, where crash recovery would begin until the next CHECKPOINT",
            place("pg_wal")
        )));
    }
    Ok(WRITTEN.into_iter().find_map(|name| refusal(&data_dir.join(name))))
}

/// Returns whether the postmaster is known to have begun a shutdown. The eighth line of its lock file has its status.
pub(crate) fn is_stopping(data_dir: &Path) -> bool {
    limited::read_to_string(data_dir.join("postmaster.pid"))
        .is_ok_and(|text| text.lines().nth(7).map(str::trim) == Some("stopping"))
}

/// Returns the position where a running primary's crash recovery would begin, if its segment was removed.
fn missing_redo(data_dir: &Path) -> io::Result<Option<Lsn>> {
    // PostgreSQL rewrites the control file in place, so a read can fail. The next round reads it again.
    let read = || ControlFile::read(data_dir).ok().filter(ControlFile::is_in_production).map(|it| it.redo());
    let Some(redo) = read().filter(|_| Postmaster::open(data_dir).is_ok()) else { return Ok(None) };
    // A checkpoint may have recycled the segment meanwhile.
    Ok(if lacks_segment(data_dir, redo)? { read().filter(|now| *now == redo) } else { None })
}

/// Describes the WAL without which recovery cannot begin. A standby waits for it indefinitely. With a `backup_label`, recovery begins
/// elsewhere.
pub fn missing_start_of_recovery(data_dir: &Path) -> io::Result<Option<String>> {
    let (wal, redo) = (data_dir.join("pg_wal"), ControlFile::read(data_dir)?.redo());
    // A restartpoint may have recycled the segment meanwhile.
    let is_missing = !data_dir.join("backup_label").exists()
        && lacks_segment(data_dir, redo)?
        && ControlFile::read(data_dir)?.redo() == redo;
    Ok(is_missing.then(|| format!("{} lacks the WAL at {redo}, where recovery begins", wal.display())))
}

/// Describes a recovery that began with the label of an exclusive backup, which only version 14 has. If a primary crashes during such a
/// backup, no WAL record ever ends it, so the data does not become consistent as a standby.
pub fn unfinished_exclusive_backup(data_dir: &Path) -> io::Result<Option<String>> {
    let label = if_there(limited::read_to_string(data_dir.join("backup_label.old")))?.unwrap_or_default();
    let why = "its recovery waits for the end of an exclusive backup, which a crash has interrupted";
    let has = |wanted: &str| label.lines().any(|line| line == wanted);
    // The label of a recovery that has long ended stays too.
    let is_unfinished = has("BACKUP METHOD: pg_start_backup")
        && has(&format!("CHECKPOINT LOCATION: {}", ControlFile::read(data_dir)?.checkpoint()));
    Ok(is_unfinished.then(|| why.to_owned()))
}

fn lacks_segment(data_dir: &Path, at: Lsn) -> io::Result<bool> {
    let wal = data_dir.join("pg_wal");
    let names = entries(&wal)?.into_iter().filter_map(|it| Some(it.file_name()?.to_str()?.to_owned()));
    let segments: Vec<String> = names.filter(|name| is_segment_name(name)).collect();
    if segments.is_empty() {
        return Ok(true);
    }
    let Some((segment_bytes, _)) = crate::wal::end::wal_sizes(&wal)? else { return Ok(false) };
    let start = Lsn(at.0 - at.0 % segment_bytes);
    Ok(!segments.iter().any(|name| segment_start(name, segment_bytes) == Some(start)))
}

/// Frees a few inodes and blocks on a full disk. PostgreSQL itself removes these files at any time, and the next login writes them again.
pub fn remove_relation_caches(data_dir: &Path) -> io::Result<()> {
    for directory in entries(&data_dir.join("base"))?.into_iter().chain([data_dir.join("global")]) {
        if directory.is_dir() {
            if_there(fs::remove_file(directory.join("pg_internal.init")))?;
        }
    }
    Ok(())
}

/// Returns the first segment that `backup_label` names, if `pg_wal` no longer has it.
fn missing_start_of_label(data_dir: &Path) -> io::Result<Option<String>> {
    let label = if_there(limited::read(data_dir.join("backup_label")))?.unwrap_or_default();
    let label = String::from_utf8_lossy(&label);
    let segment = label.split_once("(file ").and_then(|(_, rest)| Some(rest.split_once(')')?.0));
    Ok(segment.filter(|name| !data_dir.join("pg_wal").join(name).exists()).map(str::to_owned))
}

/// Returns a value that changes with the files that a start depends on. `files` are those that the settings name.
pub(crate) fn start_inputs<'a>(data_dir: &Path, files: impl Iterator<Item = &'a str>) -> u64 {
    let state = |name: &str| {
        let file = fs::metadata(data_dir.join(name)).ok()?;
        Some((file.mode(), file.uid(), file.is_file().then(|| (file.ino(), file.ctime(), file.ctime_nsec()))))
    };
    BuildHasherDefault::<DefaultHasher>::default()
        .hash_one((start_obstacle(data_dir).ok(), files.map(state).collect::<Vec<_>>()))
}

/// Returns the findings about files that a failover could not write.
pub fn unwritable(data_dir: &Path) -> Vec<Finding> {
    let remedy = "give PostgreSQL's user write access to it, or mount its file system writable";
    let data = WRITTEN.into_iter().find_map(|name| refusal(&data_dir.join(name)));
    // PostgreSQL writes a temporary file beside it.
    let settings = refusal(&data_dir.join("postgresql.auto.conf"))
        .or_else(|| refusal(data_dir))
        .map(|what| format!("ALTER SYSTEM fails, because {what}"));
    let found = [(Check::DataUnwritable, data), (Check::AutoConfUnwritable, settings)];
    found.into_iter().filter_map(|(check, what)| Some(Finding::new(check, what?, remedy))).collect()
}

/// Describes why this user, which is PostgreSQL's, cannot write to an existing path.
pub(crate) fn refusal(path: &Path) -> Option<String> {
    let why = access(path, Access::READ_OK | Access::WRITE_OK)
        .err()
        .filter(|why| *why != rustix::io::Errno::NOENT)?;
    Some(format!("{} is not writable ({why})", path.display()))
}
