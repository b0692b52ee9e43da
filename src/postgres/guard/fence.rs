//! The fence (L7). It writes the seal, sends SIGQUIT to the postmaster, and shortly afterwards sends SIGKILL to the remaining
//! processes. It then scans until no process is left, and checks the seal again. Each call is one synchronous, bounded pass.
//! The caller repeats it while [`FenceOutcome::is_complete`] is false.

use super::disk::SealResult;
use super::procs::{self, DataDir, EMPTY_SCANS_MIN, MANY_PROCESSES, Scan, Watched};
use super::protocol::{FenceOutcome, ProcessId};
use super::seal::{self, Sealed};
use pgfo_replay::{BootNanos, Nanos};
use pgfo_system::os::boot_now;
use pgfo_system::proc::live_stat;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time between SIGQUIT and SIGKILL, in which PostgreSQL can exit by itself and send its clients the reason. An immediate
/// shutdown takes a few ms; 100 ms is enough for a busy host.
pub const QUIT_GRACE: Nanos = Nanos::from_millis(100);
/// The delay between the first scans. A killed process exits within a millisecond, and after a postmaster has died, every
/// millisecond adds to the write outage.
pub const SCAN_PAUSE: Duration = Duration::from_millis(1);
/// The delay between later scans. A process that survived the first scans will take longer, and scans cost CPU time.
pub const SCAN_PAUSE_LATER: Duration = Duration::from_millis(5);
/// The number of scans in one pass that are [`SCAN_PAUSE`] apart.
pub const QUICK_SCANS_MAX: u32 = 16;
/// The longest duration of a pass without progress. The caller then replies to its clients and tries again.
pub const PASS_MAX: Nanos = Nanos::from_millis(1_500);
/// How much longer a pass lasts while processes keep exiting. The daemon waits 5 s for the reply.
const PASS_EXTENSION_MAX: Nanos = Nanos::from_millis(2_000);
/// The longest wait for the seal. A flush under load takes tens of ms; a hung disk never finishes.
pub const SEAL_WAIT_MAX: Nanos = Nanos::from_millis(500);
/// The shortest wait for the seal, even after the deadline. An unsealed PostgreSQL instance could be restarted writable, so an
/// ordinary flush is worth waiting for.
pub const SEAL_WAIT_MIN: Nanos = Nanos::from_millis(50);

/// Performs one fence pass on a data directory from the calling thread, without a deadline. A postmaster that is passed in is
/// stopped whatever its working directory is. A hung disk blocks this call; the guard process uses a separate disk thread
/// instead.
pub fn fence_directly(dir: &DataDir, postmaster: Option<&Watched>) -> FenceOutcome {
    let by = boot_now().plus_nanos(PASS_MAX.0);
    let mut dir = dir.clone();
    // A postmaster that runs in another directory is sealed there too (I2). That directory is held open, because the path to
    // it disappears when the process exits.
    let elsewhere = postmaster.and_then(|held| place_apart(&dir, held.postmaster.pid));
    // This must happen before the postmaster is signalled. Its backends have the same working directory, and may outlive it.
    let unknown = postmaster.and_then(|held| dir.count_place_of(held.postmaster.pid).err());
    let outcome =
        fence(&dir, Some(by), postmaster.map_or(Head::Unknown, Head::Watched), &mut |_| match seal_both(
            dir.path(),
            elsewhere.as_ref(),
        ) {
            Ok(sealed) => SealResult::Sealed(sealed),
            Err(e) => SealResult::Failed(e),
        });
    match unknown {
        None => outcome,
        Some(e) => {
            let why = format!("could not determine the postmaster's working directory: {e}");
            FenceOutcome { left: u32::MAX, seal_error: Some(super::frame::cut_text(why)), ..outcome }
        }
    }
}

/// Returns the working directory of a process, unless it is `dir`.
fn place_apart(dir: &DataDir, pid: ProcessId) -> Option<io::Result<File>> {
    match dir.is_cwd_of(pid) {
        Ok(true) => None,
        Ok(false) => Some(File::open(format!("/proc/{pid}/cwd"))),
        Err(e) => Some(Err(e)),
    }
}

fn seal_both(data_dir: &Path, elsewhere: Option<&io::Result<File>>) -> io::Result<Sealed> {
    let Some(place) = elsewhere else { return seal::seal(data_dir) };
    let place = place.as_ref().map_err(|e| io::Error::new(e.kind(), e.to_string()))?;
    let there = seal::seal(&PathBuf::from(format!("/proc/self/fd/{}", place.as_raw_fd())))?;
    match seal::seal(data_dir) {
        // Nothing can be started in a directory that does not exist.
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(there),
        Ok(Sealed::Created) => Ok(Sealed::Created),
        other => other.map(|_| there),
    }
}

/// What is known about the postmaster when a fence begins.
#[derive(Clone, Copy, Debug)]
pub(super) enum Head<'a> {
    /// The postmaster was seen to exit. The remaining processes are orphans: no postmaster can shut them down, and they send
    /// their clients no reason. They are killed immediately, because one may still acknowledge a commit (D3).
    Gone,
    /// The postmaster may be running, so it is first asked to shut down.
    Unknown,
    /// The postmaster is running and is held by a descriptor. It is stopped even if its data directory has moved or the scan
    /// fails.
    Watched(&'a Watched),
}

/// Performs one pass. `by` is the end of the lease; `None` means that the lease has expired, so there is no grace period.
/// `sealer` writes the seal and takes at most the given time.
pub(super) fn fence(
    dir: &DataDir,
    by: Option<BootNanos>,
    head: Head<'_>,
    sealer: &mut dyn FnMut(Duration) -> SealResult,
) -> FenceOutcome {
    let started = boot_now();
    let mut pass =
        Pass { dir, head, sealer, killed: BTreeSet::new(), scans: 0, last: Scan::default(), seal: None };
    pass.seal(seal_wait(by, started));
    match head {
        Head::Gone => {}
        Head::Unknown => pass.quit(by),
        Head::Watched(postmaster) if has_many_children(postmaster) => pass.stop_all(postmaster),
        Head::Watched(postmaster) => pass.quit_watched(postmaster, by),
    }
    let until = boot_now().plus_nanos(PASS_MAX.0);
    let clear = loop {
        let clear = pass.kill_until_clear(until);
        // The seal may have been removed and PostgreSQL started in the meantime, so check the seal again.
        let put_back = pass.seal(SEAL_WAIT_MAX) == Some(Sealed::Created);
        if !clear || !put_back {
            break clear;
        }
        if boot_now() >= until {
            break false;
        }
    };
    pass.outcome(started, clear)
}

fn has_many_children(postmaster: &Watched) -> bool {
    procs::children(postmaster.postmaster.pid).is_ok_and(|children| children.len() >= MANY_PROCESSES)
}

/// Returns half of the remaining lease time after subtracting the grace period, within the bounds above.
fn seal_wait(by: Option<BootNanos>, now: BootNanos) -> Nanos {
    let left = by.map_or(0, |by| by.nanos_since(now)).saturating_sub(QUIT_GRACE.0);
    Nanos((left / 2).clamp(SEAL_WAIT_MIN.0, SEAL_WAIT_MAX.0))
}

/// Returns when SIGKILL is due: after the grace period, but no later than halfway through the remaining lease time.
fn kill_at(by: Option<BootNanos>, now: BootNanos) -> BootNanos {
    let left = by.map_or(0, |by| by.nanos_since(now));
    now.plus_nanos(QUIT_GRACE.0.min(left / 2))
}

struct Pass<'a> {
    dir: &'a DataDir,
    head: Head<'a>,
    sealer: &'a mut dyn FnMut(Duration) -> SealResult,
    killed: BTreeSet<ProcessId>,
    scans: u32,
    last: Scan,
    /// The last known state of the seal: present, or the reason why that is unknown.
    seal: Option<Result<(), String>>,
}

impl Pass<'_> {
    fn seal(&mut self, within: Nanos) -> Option<Sealed> {
        let (known, sealed) = match (self.sealer)(Duration::from_nanos(within.0)) {
            SealResult::Sealed(sealed) => (Ok(()), Some(sealed)),
            SealResult::Failed(e) => (Err(e.to_string()), None),
            SealResult::Unknown => (Err(format!("the disk did not respond within {within}")), None),
        };
        self.seal = Some(known);
        sealed
    }

    fn scan(&mut self) -> bool {
        self.scans += 1;
        self.last = procs::scan(self.dir);
        self.last.is_empty()
    }

    /// Asks the postmaster for an immediate shutdown, and waits while the lease allows.
    fn quit(&mut self, by: Option<BootNanos>) {
        let kill_at = kill_at(by, boot_now());
        if boot_now() >= kill_at || self.scan() {
            return;
        }
        for root in procs::roots(&self.last.found) {
            // If this fails, SIGKILL follows anyway.
            procs::signal(self.dir, root, Signal::QUIT).ok();
        }
        while boot_now() < kill_at {
            self.pause();
            if self.scan() {
                return;
            }
        }
    }

    /// Like [`Self::quit`], but checks only the postmaster itself. Its children exit before it does.
    fn quit_watched(&mut self, postmaster: &Watched, by: Option<BootNanos>) {
        let kill_at = kill_at(by, boot_now());
        postmaster.signal(Signal::QUIT);
        while boot_now() < kill_at && !postmaster.has_ended() {
            self.pause();
        }
        self.kill_watched(postmaster);
    }

    /// Takes the place of the immediate shutdown of many processes. The first ones to exit would take the CPU from the process that signals
    /// the others, and those could commit meanwhile. Stopping a process takes a fiftieth of that time.
    fn stop_all(&self, postmaster: &Watched) {
        postmaster.signal(Signal::STOP);
        // SIGKILL follows, and its scans report what cannot be inspected.
        procs::scan_with(|pid| procs::signal(self.dir, pid, Signal::STOP));
    }

    fn kill_watched(&mut self, postmaster: &Watched) {
        if postmaster.has_ended() {
            return;
        }
        postmaster.signal(Signal::KILL);
        self.killed.insert(postmaster.postmaster.pid);
    }

    fn head_lives(&self) -> bool {
        matches!(self.head, Head::Watched(postmaster) if !postmaster.has_ended())
    }

    /// Kills and scans until enough consecutive scans are empty. Returns whether that was achieved in time.
    fn kill_until_clear(&mut self, mut until: BootNanos) -> bool {
        let (mut empty, latest) = (0, until.plus_nanos(PASS_EXTENSION_MAX.0));
        loop {
            let before = self.last.found.len();
            self.scan_and_kill();
            if self.last.found.len() != before {
                until = latest.min(boot_now().plus_nanos(PASS_MAX.0));
            }
            empty = if self.last.is_empty() && !self.head_lives() { empty + 1 } else { 0 };
            if empty >= EMPTY_SCANS_MIN {
                return true;
            }
            if boot_now() >= until {
                return false;
            }
            // After an empty scan there is nothing to wait for. A process that a fork hid from this scan is visible to the
            // next.
            if empty == 0 {
                self.pause();
                procs::await_exits(&self.last.found);
            }
        }
    }

    fn pause(&self) {
        std::thread::sleep(if self.scans < QUICK_SCANS_MAX { SCAN_PAUSE } else { SCAN_PAUSE_LATER });
    }

    /// Kills each process as soon as it is found, and only once. One that cannot be signalled is tried again in the next scan.
    fn scan_and_kill(&mut self) {
        if let Head::Watched(postmaster) = self.head {
            self.kill_watched(postmaster);
        }
        self.scans += 1;
        self.last = procs::scan_with(|pid| {
            let is_found = self.dir.is_cwd_of(pid)?;
            if is_found
                && !self.killed.contains(&pid)
                && procs::signal(self.dir, pid, Signal::KILL).unwrap_or(false)
            {
                self.killed.insert(pid);
            }
            Ok(is_found)
        });
    }

    /// `clear` means that enough consecutive scans were empty since the last seal. A single empty scan proves nothing (D3).
    fn outcome(self, started: BootNanos, clear: bool) -> FenceOutcome {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let left = self.last.left();
        let seal = self.seal.unwrap_or_else(|| Err("not tried".into()));
        let sealed = seal.is_ok();
        let is_stuck = |pid: &&ProcessId| matches!(live_stat(**pid), Ok(Some(stat)) if stat.state == 'D');
        let unseen = self.last.unseen.map(|e| format!("the data is sealed, but {e}"));
        FenceOutcome {
            sealed,
            seal_error: seal.err().or(unseen).map(super::frame::cut_text),
            killed: count(self.killed.len()),
            scans: self.scans,
            left: if left == 0 && !clear { u32::MAX } else { left },
            uninterruptible: count(self.last.found.iter().filter(is_stuck).count()),
            started,
            took: Nanos(boot_now().nanos_since(started)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    #[test]
    fn kills_what_does_not_listen_to_sigquit() {
        let dir = seal::fake_data_dir();
        let mut deaf = Command::new("sh")
            .args(["-c", "trap '' QUIT; echo ready; while :; do read x; done"])
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .current_dir(dir.path())
            .spawn()
            .unwrap();
        let mut ready = [0; 6];
        std::io::Read::read_exact(deaf.stdout.as_mut().unwrap(), &mut ready).unwrap();
        let outcome = fence_directly(&DataDir::resolve(dir.path()).unwrap(), None);
        assert!(outcome.is_complete(), "{outcome:?}");
        assert_eq!(outcome.killed, 1);
        assert!(outcome.scans > EMPTY_SCANS_MIN);
        assert!(outcome.took >= QUIT_GRACE);
        assert!(seal::is_sealed(dir.path()).unwrap());
        deaf.wait().unwrap();
    }

    #[test]
    fn what_a_dead_postmaster_left_behind_gets_no_grace() {
        let dir = seal::fake_data_dir();
        let mut orphan = Command::new("sleep").arg("60").current_dir(dir.path()).spawn().unwrap();
        let path = dir.path();
        let by = boot_now().plus_nanos(PASS_MAX.0);
        let outcome = fence(&DataDir::resolve(path).unwrap(), Some(by), Head::Gone, &mut |_| {
            SealResult::Sealed(seal::seal(path).unwrap())
        });
        assert!(outcome.is_complete() && outcome.scans >= EMPTY_SCANS_MIN);
        assert_eq!(outcome.killed, 1);
        assert_eq!(orphan.wait().unwrap().code(), None);
    }

    #[test]
    fn many_processes_are_all_killed_without_a_grace_period() {
        let dir = seal::fake_data_dir();
        let script = format!(
            "trap '' HUP; trap 'touch asked' QUIT; for _ in $(seq {MANY_PROCESSES}); do sleep 60 & done; echo ready; wait"
        );
        let mut postmaster = Command::new("sh")
            .args(["-c", &script])
            // The kernel sends SIGHUP to an orphaned process group that has stopped members.
            .process_group(0)
            .stdout(std::process::Stdio::piped())
            .current_dir(dir.path())
            .spawn()
            .unwrap();
        std::io::Read::read_exact(postmaster.stdout.as_mut().unwrap(), &mut [0; 6]).unwrap();
        let data = DataDir::resolve(dir.path()).unwrap();
        let watched = procs::hold(ProcessId(i32::try_from(postmaster.id()).unwrap())).unwrap().unwrap();
        let outcome = fence_directly(&data, Some(&watched));
        assert_eq!(outcome.killed as usize, MANY_PROCESSES + 1);
        assert_eq!(postmaster.wait().unwrap().code(), None);
        assert!(!dir.path().join("asked").exists());
    }

    /// An operator replaces the data directory, wrongly believing that PostgreSQL is stopped.
    #[test]
    fn who_is_watched_ends_wherever_its_directory_has_gone() {
        let outer = tempfile::tempdir().unwrap();
        let (here, aside) = (outer.path().join("data"), outer.path().join("data.old"));
        std::fs::create_dir(&here).unwrap();
        std::fs::write(here.join("PG_VERSION"), "15\n").unwrap();
        let sleeper = || Command::new("sleep").arg("60").current_dir(&here).spawn().unwrap();
        let (mut postmaster, mut backend) = (sleeper(), sleeper());
        let mut dir = DataDir::resolve(&here).unwrap();
        let pid = ProcessId(i32::try_from(postmaster.id()).unwrap());
        let watched = procs::watch(&dir, pid).unwrap().unwrap();
        std::fs::rename(&here, &aside).unwrap();
        std::fs::create_dir(&here).unwrap();
        std::fs::write(here.join("PG_VERSION"), "15\n").unwrap();
        let replaced = DataDir::resolve(&here).unwrap();
        dir.apply_check(None, procs::inode_of(&here));
        dir.forget_deserted();
        assert!(procs::scan(&replaced).is_empty(), "scanning only the new directory finds nothing");
        let by = boot_now().plus_nanos(PASS_MAX.0);
        let outcome = fence(&dir, Some(by), Head::Watched(&watched), &mut |_| {
            SealResult::Sealed(seal::seal(&here).unwrap())
        });
        assert!(outcome.is_complete() && watched.has_ended(), "{outcome:?}");
        assert_eq!((postmaster.wait().unwrap().code(), backend.wait().unwrap().code()), (None, None));
        dir.forget_deserted();
        assert_eq!(dir, replaced);
    }

    /// As above, but the fence knows only the postmaster. Its backends are found through its working directory.
    #[test]
    fn who_outlives_the_postmaster_that_is_held_is_found_where_that_worked() {
        let outer = tempfile::tempdir().unwrap();
        let (here, aside) = (outer.path().join("data"), outer.path().join("data.old"));
        std::fs::create_dir(&here).unwrap();
        let sleeper = || Command::new("sleep").arg("60").current_dir(&here).spawn().unwrap();
        let (mut postmaster, mut backend) = (sleeper(), sleeper());
        let pid = ProcessId(i32::try_from(postmaster.id()).unwrap());
        let watched = procs::watch(&DataDir::resolve(&here).unwrap(), pid).unwrap().unwrap();
        std::fs::rename(&here, &aside).unwrap();
        std::fs::create_dir(&here).unwrap();
        let replaced = DataDir::resolve(&here).unwrap();
        let outcome = fence_directly(&replaced, Some(&watched));
        assert!(outcome.is_complete() && watched.has_ended(), "{outcome:?}");
        assert_eq!((postmaster.wait().unwrap().code(), backend.wait().unwrap().code()), (None, None));
        // The working directory of a process that has exited cannot be determined.
        let unknown = fence_directly(&replaced, Some(&watched));
        assert!(!unknown.is_complete() && unknown.left == u32::MAX, "{unknown:?}");
    }

    /// An operator moves the data to another disk and repoints the symbolic link.
    #[test]
    fn who_works_behind_a_link_that_was_turned_is_fenced_there() {
        let outer = tempfile::tempdir().unwrap();
        let (link, before, after) =
            (outer.path().join("data"), outer.path().join("a"), outer.path().join("b"));
        for disk in [&before, &after] {
            std::fs::create_dir(disk).unwrap();
            std::fs::write(disk.join("PG_VERSION"), "15\n").unwrap();
        }
        std::os::unix::fs::symlink(&before, &link).unwrap();
        let mut dir = DataDir::resolve(&link).unwrap();
        std::fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink(&after, &link).unwrap();
        let mut postmaster = Command::new("sleep").arg("60").current_dir(&link).spawn().unwrap();
        let mut orphan = Command::new("sleep").arg("60").current_dir(&before).spawn().unwrap();
        dir.apply_check(std::fs::canonicalize(&link).ok(), procs::inode_of(&link));
        dir.forget_deserted();
        assert!(dir.was_replaced(), "a process still runs in the old directory");
        let outcome = fence_directly(&dir, None);
        assert!(outcome.is_complete(), "{outcome:?}");
        assert!(seal::is_sealed(&after).unwrap() && !seal::is_sealed(&before).unwrap());
        assert_eq!((postmaster.wait().unwrap().code(), orphan.wait().unwrap().code()), (None, None));
        dir.forget_deserted();
        assert!(!dir.was_replaced());
    }

    #[test]
    fn past_the_deadline_there_is_no_grace() {
        let dir = seal::fake_data_dir();
        let mut child = Command::new("sleep").arg("60").current_dir(dir.path()).spawn().unwrap();
        let path = dir.path();
        let outcome = fence(&DataDir::resolve(path).unwrap(), None, Head::Unknown, &mut |_| {
            SealResult::Sealed(seal::seal(path).unwrap())
        });
        assert!(outcome.is_complete());
        assert_eq!(outcome.killed, 1);
        assert_eq!(child.wait().unwrap().code(), None);
    }

    #[test]
    fn a_disk_that_does_not_answer_does_not_hold_the_kill() {
        let dir = seal::fake_data_dir();
        let mut child = Command::new("sleep").arg("60").current_dir(dir.path()).spawn().unwrap();
        let outcome =
            fence(&DataDir::resolve(dir.path()).unwrap(), Some(boot_now()), Head::Unknown, &mut |_| {
                SealResult::Unknown
            });
        assert!(!outcome.sealed && outcome.left == 0 && !outcome.is_complete());
        assert!(outcome.seal_error.unwrap().contains("did not respond"));
        child.wait().unwrap();
    }

    /// The pass times out just as the last process exits, or just as the seal is restored. No scan has checked for a process
    /// that was started or forked in between.
    #[test]
    fn a_pass_that_ran_out_claims_no_emptiness() {
        let dir = seal::fake_data_dir();
        let dir_data = DataDir::resolve(dir.path()).unwrap();
        let mut none = |_: Duration| SealResult::Unknown;
        let mut pass = Pass {
            dir: &dir_data,
            head: Head::Unknown,
            sealer: &mut none,
            killed: BTreeSet::new(),
            scans: 0,
            last: Scan::default(),
            seal: None,
        };
        assert!(!pass.kill_until_clear(boot_now()), "one scan is not enough");
        assert!(pass.last.is_empty());
        let outcome = pass.outcome(boot_now(), false);
        assert_eq!(outcome.left, u32::MAX);

        let seals = Cell::new(0);
        let late = fence(&dir_data, None, Head::Unknown, &mut |_| {
            seals.set(seals.get() + 1);
            let sealed = seal::seal(dir.path()).unwrap();
            if seals.get() == 1 {
                seal::unseal(dir.path()).unwrap();
            } else {
                std::thread::sleep(Duration::from_nanos(PASS_MAX.0));
            }
            SealResult::Sealed(sealed)
        });
        assert!(!late.is_complete(), "{late:?}");
    }

    #[test]
    fn a_seal_removed_meanwhile_is_put_back_and_verified() {
        let dir = seal::fake_data_dir();
        let (path, seals) = (dir.path(), Cell::new(0));
        let outcome = fence(&DataDir::resolve(path).unwrap(), None, Head::Unknown, &mut |_| {
            seals.set(seals.get() + 1);
            let sealed = seal::seal(path).unwrap();
            if seals.get() == 1 {
                seal::unseal(path).unwrap();
            }
            SealResult::Sealed(sealed)
        });
        assert!(outcome.is_complete());
        assert_eq!(seals.get(), 3);
        assert!(outcome.scans >= 2 * EMPTY_SCANS_MIN);
    }

    #[test]
    fn the_waits_shrink_with_the_lease() {
        let now = BootNanos(1_000_000_000_000);
        assert_eq!(seal_wait(None, now), SEAL_WAIT_MIN);
        assert_eq!(seal_wait(Some(now.plus_nanos(10_000_000_000)), now), SEAL_WAIT_MAX);
        assert_eq!(seal_wait(Some(now.plus_nanos(500_000_000)), now), Nanos::from_millis(200));
        assert_eq!(kill_at(None, now), now);
        assert_eq!(kill_at(Some(now.plus_nanos(40_000_000)), now), now.plus_nanos(20_000_000));
        assert_eq!(kill_at(Some(now.plus_nanos(9_000_000_000)), now), now.plus_nanos(QUIT_GRACE.0));
    }
}
