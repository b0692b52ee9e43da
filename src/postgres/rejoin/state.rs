//! Durably records the progress of a rejoin, and shows whether a rejoin is in progress. Code that starts PostgreSQL checks this
//! first. The lock indicates a rejoin in progress. The programs that a rejoin runs also hold the lock, so that PostgreSQL is
//! not started while a program that outlived its rejoin is still running.

use super::copy;
use super::error::{RejoinError, at};
use crate::guard::procs;
use crate::guard::protocol::ProcessId;
use pgfo_system::os::if_there;
use pgfo_system::proc;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::FlockOperation;
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const LOCK: &str = "rejoin.lock";
const START_LOCK: &str = "start.lock";
const STATE: &str = "rejoin.json";

/// The current state of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Phase {
    /// The data is in the data directory, and may be on the alias timeline for a dry run of `pg_rewind`.
    Aliased,
    /// The data is unchanged. The parts to keep are still being saved.
    Saving,
    /// The data is in the work area and is being rewound.
    Rewinding,
    /// The new data is complete. The old data is being moved aside.
    MovingAside,
    /// The data is complete and is being moved into the data directory.
    PuttingBack,
}

/// The stored state of a rejoin that has begun to change the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) phase: Phase,
    /// The work area, which holds the data during the rejoin.
    pub(super) room: PathBuf,
    /// The name of the directory for the kept parts of the old data.
    pub(super) stamp: String,
    pub(super) primary: String,
}

impl State {
    pub(super) fn load(state_dir: &Path) -> io::Result<Option<Self>> {
        let Some(text) = if_there(pgfo_system::limited::read(state_dir.join(STATE)))? else {
            return Ok(None);
        };
        Ok(Some(serde_json::from_slice(&text)?))
    }

    /// Writes and flushes the state.
    pub(super) fn save(&self, state_dir: &Path) -> Result<(), RejoinError> {
        let path = state_dir.join(STATE);
        let text = serde_json::to_vec_pretty(self).map_err(at("could not write", &path))?;
        copy::write(&path, &text).map_err(at("could not write", &path))
    }

    /// Removes the state, once the data is complete and back in the data directory.
    pub(super) fn forget(state_dir: &Path) -> Result<(), RejoinError> {
        let path = state_dir.join(STATE);
        copy::remove_file(&path).map_err(at("could not remove", &path))?;
        copy::flush_dir(state_dir).map_err(at("could not fsync", state_dir))
    }
}

/// Whether PostgreSQL may start, as far as a rejoin is concerned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RejoinState {
    /// No rejoin prevents the start.
    Free,
    /// A rejoin is working on the data.
    UnderWay,
    /// An interrupted rejoin left data on which PostgreSQL cannot start.
    Interrupted {
        /// The step that was interrupted.
        doing: &'static str,
    },
}

/// Checks whether a rejoin is in progress or was interrupted.
///
/// # Errors
/// Returns an error if the state cannot be determined. PostgreSQL must not start in that case.
pub fn rejoin_state(state_dir: &Path) -> io::Result<RejoinState> {
    let Some(file) = open_lock(state_dir)? else { return Ok(RejoinState::Free) };
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared) {
        Err(Errno::WOULDBLOCK) => return Ok(RejoinState::UnderWay),
        other => other?,
    }
    Ok(match State::load(state_dir)?.map(|state| state.phase) {
        None | Some(Phase::Saving) => RejoinState::Free,
        Some(Phase::Aliased) => RejoinState::Interrupted { doing: "preparing the rewind" },
        Some(Phase::Rewinding) => RejoinState::Interrupted { doing: "rewinding the data" },
        Some(Phase::MovingAside | Phase::PuttingBack) => {
            RejoinState::Interrupted { doing: "moving the data into place" }
        }
    })
}

/// Returns the path of the file that records an interrupted rejoin.
pub fn noted_in(state_dir: &Path) -> PathBuf {
    state_dir.join(STATE)
}

/// Waits until no rejoin is in progress.
pub fn wait_for_end(state_dir: &Path) -> io::Result<()> {
    let Some(file) = open_lock(state_dir)? else { return Ok(()) };
    Ok(rustix::io::retry_on_intr(|| rustix::fs::flock(&file, FlockOperation::LockShared))?)
}

fn open_lock(state_dir: &Path) -> io::Result<Option<File>> {
    if_there(File::open(state_dir.join(LOCK)))
}

/// The lock that the daemon holds from before it checks [`rejoin_state`] until the postmaster that it starts is visible. A rejoin
/// needs it to begin, so that no postmaster appears after the rejoin has found the data directory unused.
#[derive(Debug)]
pub struct StartLock {
    _file: File,
}

impl StartLock {
    /// Acquires the lock.
    pub fn take(state_dir: &Path) -> io::Result<Self> {
        let path = state_dir.join(START_LOCK);
        // Reading suffices for the lock, and also works if the file belongs to root.
        let file = match if_there(File::open(&path))? {
            Some(file) => file,
            None => {
                // No daemon may have run on this host yet.
                std::fs::DirBuilder::new().recursive(true).mode(0o700).create(state_dir)?;
                OpenOptions::new().append(true).create(true).open(&path)?
            }
        };
        rustix::io::retry_on_intr(|| rustix::fs::flock(&file, FlockOperation::LockExclusive))?;
        Ok(Self { _file: file })
    }
}

/// The lock that is held while a rejoin is in progress.
#[derive(Debug)]
pub struct Lock(File);

impl Lock {
    /// Acquires the lock. Programs that a killed rejoin left running are terminated first. If the daemon is starting
    /// PostgreSQL, this waits until the postmaster is visible.
    pub fn take(state_dir: &Path) -> Result<Self, RejoinError> {
        // This lock comes first, because a start command that runs `pgfo guard` waits for a rejoin that has begun.
        let _no_start =
            StartLock::take(state_dir).map_err(at("could not lock", &state_dir.join(START_LOCK)))?;
        let path = state_dir.join(LOCK);
        let open = || {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false).mode(0o600).open(&path)
        };
        let file = open().map_err(at("could not open", &path))?;
        if rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            let mut text = String::new();
            (&file)
                .take(pgfo_system::limited::BYTES_MAX)
                .read_to_string(&mut text)
                .map_err(at("could not read", &path))?;
            let holders = holders(&file).map_err(at("could not find the processes that hold", &path))?;
            let owner = text.trim().parse().ok().map(ProcessId);
            if let Some(pid) = owner.filter(|pid| holders.contains(pid)) {
                return Err(RejoinError::Refused(format!(
                    "a rejoin is already in progress on that member (process {pid}): `pgfo status` shows its progress"
                )));
            }
            for pid in holders {
                end_leftover(pid)
                    .map_err(at("could not stop the processes of an earlier rejoin that hold", &path))?;
            }
            // A process that only checks the lock holds it very briefly.
            rustix::io::retry_on_intr(|| rustix::fs::flock(&file, FlockOperation::LockExclusive))
                .map_err(at("could not lock", &path))?;
        }
        file.set_len(0).map_err(at("could not write", &path))?;
        let mut start = open().map_err(at("could not open", &path))?;
        writeln!(start, "{}", std::process::id()).map_err(at("could not write", &path))?;
        Ok(Self(file))
    }

    /// Sets whether programs started from now on inherit the lock. PostgreSQL must not inherit it.
    pub(super) fn share(&self, shared: bool) -> Result<(), RejoinError> {
        let flags = if shared { FdFlags::empty() } else { FdFlags::CLOEXEC };
        fcntl_setfd(&self.0, flags)
            .map_err(|e| RejoinError::Failed(format!("could not share the rejoin lock: {e}")))
    }
}

/// The lock of work that can be ended at any moment. The programs that the work starts hold it too.
#[derive(Debug)]
pub struct Takeover {
    shared: Lock,
    /// No program inherits this lock, so it ends with the process that does the work.
    _own: File,
}

impl Takeover {
    /// Kills the processes that hold the lock, and acquires it. The parent process only looks at the lock, and is spared.
    pub fn take(path: &Path) -> io::Result<Self> {
        let file = Self::open(path)?;
        let spared =
            [std::process::id(), std::os::unix::process::parent_id()].map(|pid| ProcessId(pid.cast_signed()));
        while file.try_lock().is_err() {
            holders(&file)?.into_iter().filter(|pid| !spared.contains(pid)).try_for_each(end)?;
        }
        let own = Self::open(&path.with_extension("owner"))?;
        own.lock()?;
        Ok(Self { shared: Lock(file), _own: own })
    }

    /// Returns whether the process that has taken the lock still runs.
    pub fn is_held(path: &Path) -> io::Result<bool> {
        let file = Self::open(&path.with_extension("owner"))?;
        // A child that this process forks at this moment would keep a lock that is only closed.
        file.try_lock_shared().map_or(Ok(true), |()| file.unlock().map(|()| false))
    }

    fn open(path: &Path) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).mode(0o600).open(path)
    }

    /// Runs `work`, whose programs inherit the lock. It must not start a PostgreSQL that is to keep running.
    pub fn shared_with<T>(&self, work: impl FnOnce() -> Result<T, RejoinError>) -> Result<T, RejoinError> {
        self.shared.share(true)?;
        let done = work();
        self.shared.share(false).and(done)
    }
}

/// Returns the other processes that have this file open.
fn holders(file: &File) -> io::Result<Vec<ProcessId>> {
    let wanted = file.metadata()?;
    let mut found = Vec::new();
    for pid in procs::pids() {
        let pid = pid?;
        // The open files of other users' processes are not visible. A rejoin and all of its programs run as this user.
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

/// Kills a program that a rejoin started, and waits for it to exit. A `pgfo` process that is waiting for the lock is left
/// alone.
fn end_leftover(pid: ProcessId) -> io::Result<()> {
    let name = proc::name(pid).unwrap_or_default();
    if ["sh", "dash", "bash", "pg_rewind", "pg_basebackup"].contains(&name.as_str()) {
        end(pid)
    } else {
        Ok(())
    }
}

fn end(pid: ProcessId) -> io::Result<()> {
    let Some(process) = procs::open(pid)? else { return Ok(()) };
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
    fn a_member_that_asks_is_informed_whether_postgresql_may_start() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(rejoin_state(dir.path()).unwrap(), RejoinState::Free);
        let lock = Lock::take(dir.path()).unwrap();
        assert_eq!(rejoin_state(dir.path()).unwrap(), RejoinState::UnderWay);
        let state = State {
            phase: Phase::Rewinding,
            room: "/r".into(),
            stamp: "s".to_owned(),
            primary: "node2".to_owned(),
        };
        state.save(dir.path()).unwrap();
        drop(lock);
        assert_eq!(
            rejoin_state(dir.path()).unwrap(),
            RejoinState::Interrupted { doing: "rewinding the data" }
        );
        assert_eq!(State::load(dir.path()).unwrap(), Some(state));
        State::forget(dir.path()).unwrap();
        assert_eq!(rejoin_state(dir.path()).unwrap(), RejoinState::Free);
    }
}
