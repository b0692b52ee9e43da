//! How far a rejoin got, durably, and whether one is under way. Whoever would start PostgreSQL asks here. The lock says that one is
//! under way: the programs that a rejoin runs hold it, too, so that nobody starts beside one that outlived its rejoin.

use super::copy;
use super::error::{RejoinError, at};
use crate::guard::procs;
use crate::guard::protocol::ProcessId;
use crate::os::if_there;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::FlockOperation;
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const LOCK: &str = "rejoin.lock";
const STATE: &str = "rejoin.json";

/// What has become of the data so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Phase {
    /// The data is as it was; what would be kept of it is not complete yet.
    Saving,
    /// The data lies in the room, and is rewound there.
    Rewinding,
    /// New data is whole; the old one goes aside.
    MovingAside,
    /// The data is whole, and goes back to its place.
    PuttingBack,
}

/// What is noted of a rejoin that has begun to change the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) phase: Phase,
    /// Where the data lies meanwhile.
    pub(super) room: PathBuf,
    /// Names what is kept of the old data.
    pub(super) stamp: String,
    pub(super) primary: String,
}

impl State {
    pub(super) fn load(state_dir: &Path) -> io::Result<Option<Self>> {
        let Some(text) = if_there(std::fs::read(state_dir.join(STATE)))? else { return Ok(None) };
        Ok(Some(serde_json::from_slice(&text)?))
    }

    /// Writes and flushes it.
    pub(super) fn save(&self, state_dir: &Path) -> Result<(), RejoinError> {
        let path = state_dir.join(STATE);
        let text = serde_json::to_vec_pretty(self).map_err(at("writing", &path))?;
        copy::write(&path, &text).map_err(at("writing", &path))
    }

    /// The data is whole, and in its place.
    pub(super) fn forget(state_dir: &Path) -> Result<(), RejoinError> {
        let path = state_dir.join(STATE);
        copy::remove_file(&path).map_err(at("removing", &path))?;
        copy::flush_dir(state_dir).map_err(at("flushing", state_dir))
    }
}

/// Whether PostgreSQL may start, as far as a rejoin is concerned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Nothing speaks against it.
    Free,
    /// A rejoin works on the data.
    UnderWay,
    /// One that ended too early left data that can't be started.
    Interrupted {
        /// What it was doing.
        doing: &'static str,
    },
}

/// Looks whether a rejoin is under way, or was interrupted.
///
/// # Errors
/// When that can't be told: PostgreSQL must then not start.
pub fn standing(state_dir: &Path) -> io::Result<Standing> {
    let Some(file) = open_lock(state_dir)? else { return Ok(Standing::Free) };
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared) {
        Err(Errno::WOULDBLOCK) => return Ok(Standing::UnderWay),
        other => other?,
    }
    Ok(match State::load(state_dir)?.map(|state| state.phase) {
        None | Some(Phase::Saving) => Standing::Free,
        Some(Phase::Rewinding) => Standing::Interrupted { doing: "rewinding it" },
        Some(Phase::MovingAside | Phase::PuttingBack) => {
            Standing::Interrupted { doing: "putting it in its place" }
        }
    })
}

/// Returns where an interrupted rejoin is noted.
pub fn noted_in(state_dir: &Path) -> PathBuf {
    state_dir.join(STATE)
}

/// Waits until no rejoin is under way.
pub fn wait_for_end(state_dir: &Path) -> io::Result<()> {
    let Some(file) = open_lock(state_dir)? else { return Ok(()) };
    Ok(rustix::io::retry_on_intr(|| rustix::fs::flock(&file, FlockOperation::LockShared))?)
}

fn open_lock(state_dir: &Path) -> io::Result<Option<File>> {
    if_there(File::open(state_dir.join(LOCK)))
}

/// Held while a rejoin is under way.
#[derive(Debug)]
pub struct Lock(File);

impl Lock {
    /// Takes it. What a rejoin that was killed left running is ended first.
    pub fn take(state_dir: &Path) -> Result<Self, RejoinError> {
        let path = state_dir.join(LOCK);
        let open = || {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false).mode(0o600).open(&path)
        };
        let mut file = open().map_err(at("opening", &path))?;
        if rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            let mut text = String::new();
            file.read_to_string(&mut text).map_err(at("reading", &path))?;
            let holders = holders(&file).map_err(at("looking who holds", &path))?;
            let owner = text.trim().parse().ok().map(ProcessId);
            if let Some(pid) = owner.filter(|pid| holders.contains(pid)) {
                return Err(RejoinError::Refused(format!(
                    "a rejoin is under way already, as process {pid} of that member: `pgfo status` shows how far it is"
                )));
            }
            for pid in holders {
                end_leftover(pid).map_err(at("ending what an earlier rejoin left running, by", &path))?;
            }
            // Whoever only looked holds it for an instant.
            rustix::io::retry_on_intr(|| rustix::fs::flock(&file, FlockOperation::LockExclusive))
                .map_err(at("locking", &path))?;
        }
        file.set_len(0).map_err(at("writing", &path))?;
        let mut start = open().map_err(at("opening", &path))?;
        writeln!(start, "{}", std::process::id()).map_err(at("writing", &path))?;
        Ok(Self(file))
    }

    /// Has the programs that are started from now on hold it, too, or not: a PostgreSQL must not.
    pub(super) fn share(&self, shared: bool) -> Result<(), RejoinError> {
        let flags = if shared { FdFlags::empty() } else { FdFlags::CLOEXEC };
        fcntl_setfd(&self.0, flags).map_err(|e| RejoinError::Failed(format!("sharing the lock: {e}")))
    }
}

/// Returns the other processes that have this file open.
fn holders(file: &File) -> io::Result<Vec<ProcessId>> {
    let wanted = file.metadata()?;
    let mut found = Vec::new();
    for pid in procs::pids() {
        let pid = pid?;
        // Another user's hide theirs; a rejoin and all that it runs are this user's.
        let Ok(open) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { continue };
        let is_it = |fd: std::fs::DirEntry| {
            std::fs::metadata(fd.path()).is_ok_and(|m| (m.dev(), m.ino()) == (wanted.dev(), wanted.ino()))
        };
        if open.flatten().any(is_it) {
            found.push(pid);
        }
    }
    Ok(found)
}

/// Kills a program that a rejoin ran, and waits for its end. A `pgfo` that waits for the lock is none.
fn end_leftover(pid: ProcessId) -> io::Result<()> {
    let Some(process) = procs::open(pid)? else { return Ok(()) };
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    if !["sh", "dash", "bash", "pg_rewind", "pg_basebackup"].contains(&name.trim_end()) {
        return Ok(());
    }
    if procs::send(&process, Signal::KILL)? {
        let mut fds = [PollFd::new(&process, PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut fds, None))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_is_told_whether_postgresql_may_start() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(standing(dir.path()).unwrap(), Standing::Free);
        let lock = Lock::take(dir.path()).unwrap();
        assert_eq!(standing(dir.path()).unwrap(), Standing::UnderWay);
        let state = State {
            phase: Phase::Rewinding,
            room: "/r".into(),
            stamp: "s".to_owned(),
            primary: "node2".to_owned(),
        };
        state.save(dir.path()).unwrap();
        drop(lock);
        assert_eq!(standing(dir.path()).unwrap(), Standing::Interrupted { doing: "rewinding it" });
        assert_eq!(State::load(dir.path()).unwrap(), Some(state));
        State::forget(dir.path()).unwrap();
        assert_eq!(standing(dir.path()).unwrap(), Standing::Free);
    }
}
