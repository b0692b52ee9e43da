//! Bounds the copies of old data that rejoins keep. A copy is deleted only if a newer one exists, and if two rejoins have proven that
//! the primary's history has all of its commits. A copy that may have a commit of its own is never deleted.

use super::comparison::HistoryRelation;
use super::error::{RejoinError, at};
use super::histories::{self, History};
use super::mounts::names_in;
use super::own::Own;
use super::room::Room;
use super::{Job, copy, places};
use pgfo_events::loss::Divergence;
use pgfo_events::{Lsn, SystemId};
use pgfo_system::limited;
use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file next to a copy that has no commit of its own. It holds [`Shared`].
const MARK: &str = "redundant.json";
/// An automatic rebuild adds no copy to this many that only the operator may delete, once half of the disk is used.
const COPIES_MAX: usize = 3;

/// The part of its history that old data is proven to share with the primary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Shared {
    system_id: SystemId,
    history: History,
    end: Lsn,
}

impl Shared {
    pub(super) fn of(own: &Own, relation: &HistoryRelation) -> Option<Self> {
        let end = match relation {
            HistoryRelation::Behind { at, loose } => loose.unwrap_or(*at),
            HistoryRelation::Past { fork, same_timeline_id: false, .. } => *fork,
            HistoryRelation::Past { .. } | HistoryRelation::Unknown { .. } => return None,
        };
        Some(Self { system_id: own.control.system_id, history: own.history.clone(), end })
    }

    /// A restore or a failover may have taken commits out of the primary's history since the earlier copy was made.
    fn includes(&self, earlier: &Self) -> bool {
        let fork = histories::fork(&self.history, &earlier.history);
        self.system_id == earlier.system_id
            && self.end >= earlier.end
            && fork.is_some_and(|fork| fork.at.is_none_or(|at| at >= earlier.end))
    }

    /// Marks the copy in `kept`, unless its WAL after the fork point may have a commit.
    /// A standby may have `received` more WAL than it has replayed.
    pub(super) fn mark(
        &self,
        kept: &Path,
        after_fork: Option<&Divergence>,
        received: Option<Lsn>,
    ) -> io::Result<()> {
        if after_fork.is_some_and(|it| !it.complete || it.transactions > 0 || it.commit_times.is_some()) {
            return Ok(());
        }
        let mark = Self { end: self.end.max(received.unwrap_or_default()), ..self.clone() };
        copy::write(&kept.join(MARK), &serde_json::to_vec(&mark)?)
    }

    /// Deletes the redundant copies next to `newest`, and returns their paths. Their reports and their lost WAL stay.
    pub(super) fn delete_earlier(&self, newest: &Path, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
        let (all, mut deleted) = (copies_in(newest.parent().unwrap_or(newest))?, Vec::new());
        for kept in all.iter().filter(|kept| *kept != newest) {
            if !marked(kept)?.is_some_and(|earlier| self.includes(&earlier)) {
                continue;
            }
            let others = all.iter().filter(|it| *it != kept).map(|it| it.join("data"));
            let others: Vec<_> = others.chain([data_dir.to_path_buf()]).collect();
            let elsewhere = places::made_only_for(&kept.join("data"), &others)?;
            // The next rejoin completes an interrupted deletion for as long as `data` exists.
            let parts = ["tablespaces", "partly-rewound", "data"].map(|name| kept.join(name));
            elsewhere.iter().chain(&parts).try_for_each(|dir| copy::remove(dir))?;
            copy::remove_file(&kept.join(MARK))?;
            if names_in(kept)?.is_empty() {
                fs::remove_dir(kept)?;
            }
            deleted.push(kept.join("data"));
        }
        Ok(deleted)
    }
}

/// Returns the mark of a copy, unless PostgreSQL has been started on it since. The operator may have written to it then.
fn marked(kept: &Path) -> io::Result<Option<Shared>> {
    let Some(mark) = if_there(limited::read(kept.join(MARK)))? else { return Ok(None) };
    // A rejoin leaves this file in the data directory.
    let was_started = kept.join("data/postmaster.opts").try_exists()?;
    Ok(Some(serde_json::from_slice(&mark)?).filter(|_| !was_started))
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
    let disk =
        rustix::fs::statvfs(&job.data_dir).map_err(at("could not check the free space in", &job.data_dir))?;
    for room in Room::possible(&job.data_dir)? {
        if is_crowded(room.path(), disk.f_bavail, disk.f_blocks).map_err(at("could not read", room.path()))? {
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

fn is_crowded(room: &Path, free_blocks: u64, all_blocks: u64) -> io::Result<bool> {
    let needed = copies_in(room)?.iter().filter(|kept| !kept.join(MARK).exists()).count();
    Ok(needed >= COPIES_MAX && free_blocks < all_blocks / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::Timeline;
    use std::os::unix::fs::symlink;

    /// The mark of release 0.4.
    const RECORDED: &str = r#"{"system_id":7,"history":[{"timeline":1,"begin":0}],"end":256}"#;

    fn later(fork: &str, end: u64) -> Shared {
        let history = histories::read(&format!("1\t{fork}\tpromoted\n"), Timeline(2));
        Shared { system_id: SystemId(7), history, end: Lsn(end) }
    }

    #[test]
    fn a_copy_is_needed_again_if_the_cluster_has_lost_its_commits() {
        let earlier = serde_json::from_str(RECORDED).unwrap();
        assert!(later("0/100", 900).includes(&earlier));
        assert!(!later("0/FF", 900).includes(&earlier));
        assert!(!later("0/100", 255).includes(&earlier));
        assert!(!Shared { system_id: SystemId(8), ..later("0/100", 900) }.includes(&earlier));
    }

    #[test]
    fn only_redundant_copies_and_their_own_directories_are_deleted() {
        let outer = tempfile::tempdir().unwrap();
        let dir = |path: &str| {
            fs::create_dir_all(outer.path().join(path)).unwrap();
            outer.path().join(path)
        };
        let earlier: Shared = serde_json::from_str(RECORDED).unwrap();
        let keep = |name: &str, complete, transactions| {
            let data = dir(&format!("room/{name}/data"));
            let after_fork = Divergence { complete, transactions, ..Divergence::default() };
            earlier.mark(data.parent().unwrap(), Some(&after_fork), None).unwrap();
            data
        };
        let [old, started, newest] = ["old", "started", "newest"].map(|name| keep(name, true, 0));
        let (lost, unread) = (keep("lost", true, 1), keep("unread", false, 0));
        fs::write(started.join("postmaster.opts"), "").unwrap();
        let [own, in_use, operators] =
            ["wal/pgfo-20261221T134534Z", "space/pgfo-20261221T134534Z", "other"].map(dir);
        symlink(&own, old.join("pg_wal")).unwrap();
        symlink(&in_use, dir("room/old/data/pg_tblspc").join("1")).unwrap();
        symlink(&operators, old.join("pg_tblspc/2")).unwrap();
        symlink(&in_use, dir("live/pg_tblspc").join("1")).unwrap();

        let deleted = later("0/100", 900).delete_earlier(&dir("room/newest"), &dir("live")).unwrap();
        assert!(!own.exists() && !old.parent().unwrap().exists());
        assert_eq!(deleted, [old]);
        assert!([started, newest, lost, unread, in_use, operators].iter().all(|it| it.exists()));

        assert!(!is_crowded(&dir("room"), 10, 100).unwrap());
        keep("third", true, 1);
        assert_eq!([49, 50].map(|free| is_crowded(&dir("room"), free, 100).unwrap()), [true, false]);
    }
}
