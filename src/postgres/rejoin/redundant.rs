//! Bounds the copies of old data that rejoins keep. A copy is deleted only by a rejoin that keeps a newer one, and that has found the
//! copy's last commit in the primary's WAL. Timeline IDs and positions alone prove nothing after a restore or a manual start.

use super::comparison::HistoryRelation;
use super::discard::Diverged;
use super::divergence::Pages;
use super::error::{RejoinError, at};
use super::histories::History;
use super::mounts::{Mounts, names_in};
use super::own::{Own, at_wal};
use super::primary::Primary;
use super::room::Room;
use super::{Job, copy, places};
use crate::end_of_wal;
use pgfo_events::{Lsn, SystemId};
use pgfo_system::limited;
use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file next to a copy in which no commit of its own was found. It holds a [`Mark`].
const MARK: &str = "redundant.json";
/// An automatic rejoin adds no copy to this many, once half of the disk is used.
const COPIES_MAX: usize = 3;

#[derive(Debug, Serialize, Deserialize)]
struct Mark {
    system_id: SystemId,
    history: History,
    /// The copy has no commit after this position.
    end: Lsn,
}

/// Marks the copy in `kept`, unless its WAL after the fork point may have a commit. `written` is the result of [`written_until`].
pub(super) fn mark(
    kept: &Path,
    own: &Own,
    relation: &HistoryRelation,
    diverged: Option<&Diverged>,
    written: Lsn,
) -> io::Result<()> {
    let end = match *relation {
        HistoryRelation::Behind { at, loose } => loose.unwrap_or(at.max(written)),
        HistoryRelation::Past { fork, same_timeline_id: false, .. } => fork,
        HistoryRelation::Past { .. } | HistoryRelation::Unknown { .. } => return Ok(()),
    };
    if diverged.is_some_and(|it| it.end < written || !it.found.complete || it.found.commit_times.is_some()) {
        return Ok(());
    }
    let mark = Mark { system_id: own.control.system_id, history: own.history.clone(), end };
    copy::write(&kept.join(MARK), &serde_json::to_vec(&mark)?)
}

/// Returns the end of the member's WAL, including what it has received and not replayed.
pub(super) fn written_until(job: &Job, own: &Own) -> Result<Option<Lsn>, RejoinError> {
    end_of_wal(&job.data_dir, own.control.checkpoint).map_err(at_wal(job))
}

/// Returns the directories of the copies whose commits the primary has now.
pub(super) fn find(
    job: &Job,
    primary: &Primary<'_>,
    own: &Own,
    theirs: &History,
) -> Result<Vec<PathBuf>, RejoinError> {
    let (mut redundant, system_id) = (Vec::new(), primary.system_id()?);
    let segment_bytes = own.control.segment_bytes;
    for room in Room::possible(&job.data_dir)? {
        for kept in copies_in(room.path()).map_err(at("could not read", room.path()))? {
            let Some(mark) = marked(&kept).map_err(at("could not read", &kept))? else { continue };
            let pages =
                Pages { data: &kept.join("data"), own: &mark.history, primary, theirs, segment_bytes };
            if mark.system_id == system_id && pages.has_records_before(mark.end)? {
                redundant.push(kept);
            }
        }
    }
    Ok(redundant)
}

/// Deletes a copy that [`find`] has returned, unless other data depends on it. Its report and its lost WAL stay.
pub(super) fn delete(kept: &Path, data_dir: &Path) -> io::Result<bool> {
    let (data, mounts) = (kept.join("data"), Mounts::read()?);
    let mut used = places::link_targets(data_dir)?;
    for other in copies_in(kept.parent().unwrap_or(kept))?.iter().filter(|other| *other != kept) {
        used.extend(places::link_targets(&other.join("data"))?);
    }
    let is_free =
        |dir: &Path| !used.iter().any(|it| it.starts_with(dir)) && mounts.within(dir).next().is_none();
    if marked(kept)?.is_none() || !is_free(&kept.canonicalize()?) {
        return Ok(false);
    }
    let wal = if_there(data.join("pg_wal").canonicalize())?;
    let prefix = format!("PG_{}_", limited::read_to_string(data.join("PG_VERSION"))?.trim());
    // After an interruption, the remains must not look like a complete copy.
    let remains = kept.join("partly-deleted");
    fs::rename(data, &remains)?;
    for dir in places::link_targets(&remains)?.iter().filter(|dir| places::is_own(dir) && is_free(dir)) {
        // These directories may also hold the operator's files, or those of another major version.
        for name in names_in(dir)? {
            let (path, name) = (dir.join(&name), name.to_string_lossy());
            if name.starts_with(&prefix) || ["archive_status", "summaries"].contains(&&*name) {
                copy::remove(&path)?;
            } else if wal.as_ref() == Some(dir) && is_wal_file(&name) {
                copy::remove_file(&path)?;
            }
        }
        remove_if_empty(dir)?;
    }
    [kept.join("tablespaces"), kept.join("partly-rewound"), remains]
        .iter()
        .try_for_each(|dir| copy::remove(dir))?;
    copy::remove_file(&kept.join(MARK))?;
    remove_if_empty(kept).map(|()| true)
}

fn is_wal_file(name: &str) -> bool {
    let (stem, extension) = name.split_once('.').unwrap_or((name, ""));
    stem.bytes().all(|byte| byte.is_ascii_hexdigit())
        && matches!((stem.len(), extension), (24, "" | "partial") | (8, "history"))
}

fn remove_if_empty(dir: &Path) -> io::Result<()> {
    if names_in(dir)?.is_empty() { fs::remove_dir(dir) } else { Ok(()) }
}

/// Returns the mark of a copy, unless the operator has renamed the copy, added a file, or started PostgreSQL, which creates one.
fn marked(kept: &Path) -> io::Result<Option<Mark>> {
    let Some(mark) = if_there(limited::read(kept.join(MARK)))? else { return Ok(None) };
    let modified = |name| fs::metadata(kept.join(name))?.modified();
    let is_untouched = kept.file_name().is_some_and(|name| places::is_stamp(&name.to_string_lossy()))
        && modified("data")? <= modified(MARK)?
        && !kept.join("data/postmaster.opts").try_exists()?;
    // A damaged mark proves nothing, so its copy stays.
    Ok(serde_json::from_slice(&mark).ok().filter(|_| is_untouched))
}

/// Returns the directories of a work area that have a copy of old data.
fn copies_in(room: &Path) -> io::Result<Vec<PathBuf>> {
    let names = if_there(names_in(room))?.unwrap_or_default();
    Ok(names.iter().map(|name| room.join(name)).filter(|kept| kept.join("data").is_dir()).collect())
}

/// Refuses an automatic rebuild while copies that pgfo must not delete are filling the disk.
pub(super) fn require_room_for_another(job: &Job) -> Result<(), RejoinError> {
    if job.allowed.limit.is_none() {
        return Ok(());
    }
    for room in Room::possible(&job.data_dir)? {
        if is_crowded(room.path())? {
            let (member, room) = (&job.member, room.path().display());
            return Err(RejoinError::Refused(format!(
                "{member} is waiting for the operator, because its disk is more than half full, and {room} already has \
                 {COPIES_MAX} or more copies of old data that may contain lost commits; delete those that you do not need, and \
                 run `pgfo rejoin {member} --rebuild`"
            )));
        }
    }
    Ok(())
}

/// Returns whether a work area has so many copies that a further one needs the operator.
pub(super) fn is_crowded(room: &Path) -> Result<bool, RejoinError> {
    if copies_in(room).map_err(at("could not read", room))?.len() < COPIES_MAX {
        return Ok(false);
    }
    let disk = rustix::fs::statvfs(room).map_err(at("could not check the free space in", room))?;
    Ok(disk.f_bavail < disk.f_blocks / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;
    use std::time::{Duration, SystemTime};

    /// The mark of release 0.4.
    const RECORDED: &str = r#"{"system_id":7,"history":[{"timeline":1,"begin":0}],"end":256}"#;

    #[test]
    fn only_an_untouched_copy_and_its_own_directories_are_deleted() {
        let outer = tempfile::tempdir().unwrap();
        let dir = |path: &str| {
            fs::create_dir_all(outer.path().join(path)).unwrap();
            outer.path().join(path)
        };
        let [wal, own, newer, in_use, operators] = [
            "wal/pgfo-20261221T134534Z",
            "one/pgfo-20261221T134534Z/PG_15_1",
            "one/pgfo-20261221T134534Z/PG_16_1",
            "two/pgfo-20261221T134534Z/PG_15_1",
            "other/PG_15_1",
        ]
        .map(dir);
        let [old, started, restored, renamed] =
            ["20261221T134531Z", "20261221T134532Z", "20261221T134533Z", "keep-me"].map(|name| {
                let kept = dir(&format!("room/{name}"));
                fs::create_dir_all(kept.join("data/pg_tblspc")).unwrap();
                fs::write(kept.join("data/PG_VERSION"), "15\n").unwrap();
                if name.ends_with("1Z") {
                    symlink(&wal, kept.join("data/pg_wal")).unwrap();
                }
                fs::write(kept.join(MARK), RECORDED).unwrap();
                kept
            });
        for (oid, files) in [&own, &in_use, &operators].into_iter().enumerate() {
            symlink(files.parent().unwrap(), old.join(format!("data/pg_tblspc/{oid}"))).unwrap();
        }
        symlink(in_use.parent().unwrap(), dir("live/pg_tblspc").join("1")).unwrap();
        symlink(dir("room/20261221T134533Z/tablespaces/2"), dir("live/pg_tblspc").join("2")).unwrap();
        fs::File::open(started.join("data"))
            .unwrap()
            .set_modified(SystemTime::now() + Duration::from_secs(1))
            .unwrap();

        let [segment, dump] = ["000000010000000000000003", "20261221.dump"].map(|name| wal.join(name));
        [&segment, &dump].iter().for_each(|file| fs::write(file, "").unwrap());
        for kept in [started, restored, renamed] {
            assert!(!delete(&kept, &dir("live")).unwrap() && kept.join("data").exists(), "{kept:?}");
        }
        assert!(delete(&old, &dir("live")).unwrap());
        assert!([old, segment, own].iter().all(|it| !it.exists()));
        assert!([dump, newer, in_use, operators].iter().all(|it| it.exists()));
    }
}
