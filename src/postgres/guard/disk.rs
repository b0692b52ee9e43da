//! The only thread of the guard that accesses the data directory's disk. It writes the seal and checks the directory. A hung
//! disk blocks this thread but not the loop, which then kills PostgreSQL without knowing whether the seal exists. This module
//! decides nothing.

use super::procs::{DataDir, Inode, inode_of};
use super::protocol::ProcessId;
use super::seal::{self, Sealed};
use rustix::event::{EventfdFlags, eventfd};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

/// The capacity of the job queue. A hung disk needs no longer queue, because a later job gives the same result.
const JOBS_MAX: usize = 4;
/// The capacity of the result queue: one result for each queued job, and one for the current job.
const DONE_MAX: usize = JOBS_MAX + 1;
/// The thread makes system calls with short paths only.
const STACK_BYTES: usize = 128 * 1024;
/// The maximum number of bytes read from `postmaster.pid`. The PID is on its first line.
const PID_FILE_BYTES_MAX: u64 = 4096;

/// The result of an attempt to seal.
#[derive(Debug)]
pub(super) enum SealResult {
    Sealed(Sealed),
    Failed(io::Error),
    /// The disk has not responded.
    Unknown,
}

/// The result of checking the data directory.
#[derive(Debug)]
pub(super) struct Sight {
    /// Whether the seal exists. This is also an error if there is no PostgreSQL data to seal.
    pub(super) sealed: io::Result<bool>,
    /// The PID in `postmaster.pid`. A single-user server does not count.
    pub(super) pid: Option<ProcessId>,
    /// Why the requested marker file could not be written.
    pub(super) unmarked: Option<io::Error>,
    /// Why the data of a suspended primary is not sealed.
    pub(super) unsealed: Option<String>,
    pub(super) real: Option<PathBuf>,
    /// The directory's device and inode.
    pub(super) inode: Option<Inode>,
}

#[derive(Debug)]
enum Job {
    IncludeInSeal(OwnedFd),
    Seal(u64),
    CheckDataDir,
    SealForSuspension,
    Unseal,
}

#[derive(Debug)]
enum Done {
    Sealed(u64, io::Result<Sealed>),
    DataDirChecked(Sight),
    Unsealed(io::Result<()>),
}

/// The handle of the thread, held by the loop.
#[derive(Debug)]
pub(super) struct Disk {
    jobs: SyncSender<Job>,
    done: Receiver<Done>,
    wake: OwnedFd,
    seals: u64,
    check_pending: bool,
    /// Set for as long as the marker file still has to be written.
    mark: Arc<AtomicBool>,
}

impl Disk {
    /// Starts the thread.
    pub(super) fn start(dir: &DataDir) -> io::Result<Self> {
        let (jobs, job_queue) = sync_channel(JOBS_MAX);
        let (done_queue, done) = sync_channel(DONE_MAX);
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let waker = wake.try_clone()?;
        let path = dir.path().to_owned();
        let mark = Arc::new(AtomicBool::new(false));
        let wanted = Arc::clone(&mark);
        std::thread::Builder::new()
            .name("guard-disk".into())
            .stack_size(STACK_BYTES)
            .spawn(move || work(&path, &wanted, &job_queue, &done_queue, &waker))?;
        Ok(Self { jobs, done, wake, seals: 0, check_pending: false, mark })
    }

    /// Returns a descriptor that is readable when [`Disk::sight`] has a result.
    pub(super) fn wake_fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }

    /// Requests the marker file. It is written by the next check in which the disk accepts the write.
    pub(super) fn mark(&self) {
        self.mark.store(true, Ordering::Relaxed);
    }

    /// Returns whether no request for the marker file is outstanding.
    pub(super) fn is_marked(&self) -> bool {
        !self.mark.load(Ordering::Relaxed)
    }

    /// Requests a check, unless one is already pending.
    pub(super) fn request_check(&mut self) {
        if !self.check_pending {
            self.check_pending = self.jobs.try_send(Job::CheckDataDir).is_ok();
        }
    }

    /// Returns the result of the newest check, if one has arrived.
    pub(super) fn sight(&mut self) -> Option<Sight> {
        drain_wake(&self.wake);
        let mut newest = None;
        while let Ok(done) = self.done.try_recv() {
            match done {
                Done::DataDirChecked(sight) => {
                    self.check_pending = false;
                    newest = Some(sight);
                }
                // A check made before a seal says nothing about the state after it.
                Done::Sealed(..) | Done::Unsealed(_) => newest = None,
            }
        }
        newest
    }

    /// Returns whether the seal is known to exist, waiting for the disk for at most `within`. Creates nothing.
    pub(super) fn is_sealed(&mut self, within: Duration) -> bool {
        self.check_now(within).is_some_and(|sight| sight.sealed.is_ok_and(|sealed| sealed))
    }

    /// Returns whether the thread has finished all of its jobs, waiting for at most `within`. Does not wait at all while an
    /// earlier check is still pending.
    pub(super) fn is_idle(&mut self, within: Duration) -> bool {
        self.answers(if self.check_pending { Duration::ZERO } else { within })
    }

    /// Returns whether the disk responds to a check within this time.
    pub(super) fn answers(&mut self, within: Duration) -> bool {
        self.check_now(within).is_some()
    }

    pub(super) fn check_now(&mut self, within: Duration) -> Option<Sight> {
        let until = Instant::now() + within;
        // An earlier check may still be pending. Its result must not be mistaken for the result of this one.
        if self.check_pending {
            self.await_check(until)?;
        }
        self.request_check();
        self.await_check(until)
    }

    fn await_check(&mut self, until: Instant) -> Option<Sight> {
        while self.check_pending {
            match self.done.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(Done::DataDirChecked(sight)) => {
                    self.check_pending = false;
                    return Some(sight);
                }
                Ok(Done::Sealed(..) | Done::Unsealed(_)) => {}
                Err(_) => return None,
            }
        }
        None
    }

    /// Writes the seal, waiting for the disk for at most `within`. The results of earlier checks are dropped. The result is
    /// also `Created` if the seal was written by an earlier call that timed out, because PostgreSQL could have been started
    /// writable until that call finished.
    pub(super) fn seal(&mut self, within: Duration) -> SealResult {
        let until = Instant::now() + within;
        self.seals += 1;
        match self.jobs.try_send(Job::Seal(self.seals)) {
            Ok(()) => {}
            // The queue is full of jobs that wait for the same disk.
            Err(TrySendError::Full(_)) => return SealResult::Unknown,
            Err(TrySendError::Disconnected(_)) => {
                return SealResult::Failed(io::Error::other("the guard's disk thread has stopped"));
            }
        }
        let mut created = false;
        loop {
            match self.done.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(Done::Sealed(n, result)) if n == self.seals => {
                    return match result {
                        Ok(_) if created => SealResult::Sealed(Sealed::Created),
                        Ok(sealed) => SealResult::Sealed(sealed),
                        Err(e) => SealResult::Failed(e),
                    };
                }
                Ok(Done::Sealed(_, late)) => created |= matches!(late, Ok(Sealed::Created)),
                Ok(Done::DataDirChecked(_)) => self.check_pending = false,
                Ok(Done::Unsealed(_)) => {}
                Err(_) => return SealResult::Unknown,
            }
        }
    }

    /// Makes the next seal cover this directory too, to which the path may no longer lead.
    pub(super) fn include_in_seal(&self, directory: OwnedFd) -> io::Result<()> {
        self.jobs.try_send(Job::IncludeInSeal(directory)).map_err(|_| unresponsive())
    }

    /// Begins to seal a suspended primary. The next checks report a failure. A slow disk is no reason to kill the primary,
    /// because that would not seal it any sooner, and its stopped postmaster keeps another one from starting.
    pub(super) fn seal_for_suspension(&self) -> io::Result<()> {
        self.jobs.try_send(Job::SealForSuspension).map_err(|_| unresponsive())
    }

    /// Removes that seal, waiting for the disk for at most `within`. After an error, the caller must seal again.
    pub(super) fn unseal(&mut self, within: Duration) -> io::Result<()> {
        let until = Instant::now() + within;
        self.jobs.try_send(Job::Unseal).map_err(|_| unresponsive())?;
        loop {
            match self.done.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(Done::Unsealed(result)) => return result,
                Ok(Done::DataDirChecked(_)) => self.check_pending = false,
                Ok(Done::Sealed(..)) => {}
                Err(_) => return Err(unresponsive()),
            }
        }
    }
}

fn unresponsive() -> io::Error {
    io::Error::other("the disk is not responding")
}

fn drain_wake(wake: &OwnedFd) {
    let mut count = [0_u8; 8];
    // This fails only if there is nothing to drain.
    rustix::io::read(wake, &mut count).ok();
}

fn work(path: &Path, mark: &AtomicBool, jobs: &Receiver<Job>, done: &SyncSender<Done>, wake: &OwnedFd) {
    // The result of sealing for the current suspension.
    let mut suspension = None;
    let mut included = None;
    while let Ok(job) = jobs.recv() {
        let answer = match job {
            Job::IncludeInSeal(directory) => {
                included = Some(directory);
                continue;
            }
            Job::Seal(n) => {
                suspension = None;
                let sealed = seal::seal(path);
                let other = included
                    .take()
                    .map(|it| seal::seal(format!("/proc/self/fd/{}", it.as_raw_fd()).as_ref()));
                Done::Sealed(n, other.transpose().and(sealed))
            }
            Job::CheckDataDir => Done::DataDirChecked(inspect(path, mark, suspension.as_ref())),
            Job::SealForSuspension => {
                suspension = Some(seal::seal_for_suspension(path));
                continue;
            }
            Job::Unseal => Done::Unsealed(
                suspension.take().transpose().and_then(|_| seal::unseal_after_suspension(path)),
            ),
        };
        if done.send(answer).is_err() {
            return;
        }
        // This can fail only by overflow, in which case the loop is woken anyway.
        rustix::io::write(wake, &1_u64.to_ne_bytes()).ok();
    }
}

fn inspect(path: &Path, mark: &AtomicBool, suspension: Option<&io::Result<()>>) -> Sight {
    let unmarked = mark.load(Ordering::Relaxed).then(|| seal::mark(path)).and_then(|marked| match marked {
        Ok(marked) => {
            mark.store(!marked, Ordering::Relaxed);
            None
        }
        Err(why) => Some(why),
    });
    let sealed = seal::is_sealed(path);
    let unsealed = suspension.and_then(|written| match (written, &sealed) {
        (Err(why), _) | (_, Err(why)) => Some(format!("the data could not be sealed: {why}")),
        (_, Ok(exists)) => (!exists).then(|| "standby.signal was removed".to_owned()),
    });
    Sight {
        unmarked,
        unsealed,
        sealed,
        pid: read_postmaster_pid(path),
        real: std::fs::canonicalize(path).ok(),
        inode: inode_of(path),
    }
}

/// Returns the PID in `postmaster.pid`. Returns `None` if the file is missing or unreadable, or if a single-user server wrote
/// it.
pub(super) fn read_postmaster_pid(path: &Path) -> Option<ProcessId> {
    use std::io::Read;
    let file = std::fs::File::open(path.join("postmaster.pid")).ok()?;
    let mut text = String::new();
    file.take(PID_FILE_BYTES_MAX).read_to_string(&mut text).ok()?;
    let pid = text.lines().next()?.trim().parse().ok()?;
    (pid > 0).then_some(ProcessId(pid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asking_for_the_seal_creates_none() {
        let dir = seal::fake_data_dir();
        let mut disk = Disk::start(&DataDir::resolve(dir.path()).unwrap()).unwrap();
        let patience = Duration::from_secs(5);
        disk.request_check();
        assert!(!disk.is_sealed(patience));
        assert!(!seal::is_sealed(dir.path()).unwrap());
        seal::seal(dir.path()).unwrap();
        assert!(disk.is_sealed(patience));
    }

    #[test]
    fn seals_and_checks() {
        let dir = seal::fake_data_dir();
        std::fs::write(dir.path().join("postmaster.pid"), "4711\n/data\n").unwrap();
        let mut disk = Disk::start(&DataDir::resolve(dir.path()).unwrap()).unwrap();
        disk.request_check();
        let mut fds = [rustix::event::PollFd::new(&disk.wake, rustix::event::PollFlags::IN)];
        rustix::event::poll(&mut fds, None).unwrap();
        let sight = disk.sight().unwrap();
        assert!(!sight.sealed.unwrap());
        assert_eq!(sight.pid, Some(ProcessId(4711)));
        let result = disk.seal(Duration::from_secs(5));
        assert!(matches!(result, SealResult::Sealed(Sealed::Created)), "{result:?}");
        assert!(disk.sight().is_none());
    }

    /// The disk responded after a fence had stopped waiting. When the fence checks its seal again, it must repeat the scan.
    #[test]
    fn a_seal_that_came_late_counts_as_made_now() {
        let dir = seal::fake_data_dir();
        let mut disk = Disk::start(&DataDir::resolve(dir.path()).unwrap()).unwrap();
        let patience = Duration::from_secs(5);
        disk.seals += 1;
        disk.jobs.send(Job::Seal(disk.seals)).unwrap();
        assert!(matches!(disk.seal(patience), SealResult::Sealed(Sealed::Created)));
        assert!(matches!(disk.seal(patience), SealResult::Sealed(Sealed::Already)));
    }

    #[test]
    fn a_disk_that_does_not_answer_is_not_idle() {
        let dir = tempfile::tempdir().unwrap();
        let mut disk = Disk::start(&DataDir::resolve(dir.path()).unwrap()).unwrap();
        let patience = Duration::from_secs(5);
        assert!(disk.is_idle(patience));
        // Opening a pipe blocks until its other end is opened.
        let pipe = dir.path().join("postmaster.pid");
        let (kind, mode) = (rustix::fs::FileType::Fifo, rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR);
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, kind, mode, 0).unwrap();
        assert!(!disk.is_idle(Duration::from_millis(50)));
        assert!(!disk.is_idle(patience));
        let other_end = std::fs::File::options().write(true).open(&pipe).unwrap();
        std::fs::remove_file(&pipe).unwrap();
        drop(other_end);
        while disk.sight().is_none() {
            let mut fds = [rustix::event::PollFd::new(&disk.wake, rustix::event::PollFlags::IN)];
            rustix::event::poll(&mut fds, None).unwrap();
        }
        assert!(disk.is_idle(patience));
    }

    #[test]
    fn a_single_user_server_is_no_postmaster() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("postmaster.pid"), "-4711\n").unwrap();
        assert_eq!(read_postmaster_pid(dir.path()), None);
    }

    #[test]
    fn a_directory_that_cannot_be_sealed_says_so() {
        let dir = tempfile::tempdir().unwrap();
        let gone = dir.path().join("gone");
        let mut disk = Disk::start(&DataDir::resolve(&gone).unwrap()).unwrap();
        assert!(matches!(disk.seal(Duration::from_secs(5)), SealResult::Failed(_)));
    }
}
