//! The guard process. It takes its locks, protects itself against swapping, the OOM killer and CPU starvation, and runs the
//! loop.

use super::describe;
use super::error::GuardError;
use super::fence;
use super::kept::Kept;
use super::log::Log;
use super::place;
use super::procs::DataDir;
use super::restore::{self, bind, make_run_dir};
use super::run::{Loop, Sources};
use super::signals::Signals;
use pgfo_replay::Nanos;
use pgfo_system::journal::Priority;
use pgfo_system::os::if_there;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, getpriority_process, getrlimit, setpriority_process, setsid};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Printed on standard output, if requested, as soon as the socket accepts connections.
pub(super) const READY_LINE: &str = "ready";
/// Printed on standard output, if requested, before the reason why the guard cannot run.
pub(super) const REFUSED_PREFIX: &str = "refused: ";
/// With a small limit, locking future memory can make an allocation fail and so kill the guard. A limit of at least this many
/// bytes covers all the memory that the guard ever uses.
const MEMLOCK_BYTES_MIN: u64 = 64 << 20;
/// The kernel's out-of-memory killer chooses every other process first.
const OOM_SCORE_ADJ: &str = "-1000";
/// Highest priority of the ordinary scheduler.
const NICE: i32 = -20;

/// The guard's options.
pub struct ServeOptions {
    /// The directory of the socket and the lock. If it is missing, it is created with access for its owner only.
    pub run_dir: PathBuf,
    /// PostgreSQL's data directory; it may not exist yet.
    pub data_dir: PathBuf,
    /// How long before the deadline the fence begins.
    pub fence_reserve: Nanos,
    /// Whether to leave the parent's session, so that whatever ends that session does not also end the guard.
    pub detach: bool,
    /// Whether to print on standard output that the guard is ready, or why it is not.
    pub announce: bool,
    /// The destination of log lines.
    pub log: Log,
}

/// Runs the guard until it is disarmed and receives SIGTERM. Call this early, on the main thread of a dedicated process,
/// because it changes the working directory, the session and signal handling.
///
/// # Errors
/// Returns an error if the guard cannot start. Once it runs, it does not give up.
pub fn serve(options: ServeOptions) -> Result<(), GuardError> {
    let announce = options.announce;
    let prepared = prepare(options);
    if announce {
        let line = match &prepared {
            Ok(_) => READY_LINE.to_owned(),
            Err(e) => format!("{REFUSED_PREFIX}{e}"),
        };
        // The process that started the guard may already be gone. The guard runs regardless.
        writeln!(io::stdout(), "{line}").ok();
    }
    let (ready, _data_lock) = prepared?;
    if !announce {
        // No daemon started this guard, so a service manager may be waiting for this notification before it starts PostgreSQL.
        // Without a service manager there is nothing to notify.
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    }
    ready.run();
    Ok(())
}

fn prepare(options: ServeOptions) -> Result<(Loop, Option<OwnedFd>), GuardError> {
    let ServeOptions { run_dir, data_dir, fence_reserve, detach, announce: _, mut log } = options;
    let run_dir = std::path::absolute(&run_dir).map_err(GuardError::system("resolve the run directory"))?;
    let dir = DataDir::resolve(&data_dir)
        .map_err(GuardError::system(format!("resolve the data directory {}", data_dir.display())))?;
    check_owner(&dir)?;
    make_run_dir(&run_dir)?;
    let (lock, data_lock) = place::take(&run_dir, &dir, !detach, &mut log)?;
    let signals = Signals::catch()?;
    if detach && let Err(e) = setsid() {
        log(
            Priority::Warning,
            &format!("cannot detach from the session: {e}; the guard may be killed when that session ends"),
        );
    }
    // If the guard's working directory were in the data directory, other scans would count it as a PostgreSQL process.
    pgfo_system::os::go_to_root_directory().map_err(GuardError::system("change directory to /"))?;
    rehearse(&run_dir, &mut log);
    harden(&mut log);
    let listener = bind(&run_dir)?;
    let sources = Sources { listener: Some(listener), signals: Some(signals), only_client: None };
    log(
        Priority::Info,
        &format!("guarding {}; fencing begins {fence_reserve} before each deadline", dir.path().display()),
    );
    let kept = Kept::open(&run_dir);
    if let Err(why) = &kept {
        log(
            Priority::Warning,
            &format!("cannot save deadlines for the next guard in {}: {why}", run_dir.display()),
        );
    }
    let mut ready = Loop::new(dir, fence_reserve, sources, log)
        .map_err(GuardError::system("set up the guard's event loop"))?;
    ready.makes_room = detach;
    if let Ok((kept, left)) = kept {
        ready.keep(kept, left);
    }
    ready.restored = Some(restore::start(run_dir, lock).map_err(GuardError::system("start a thread"))?);
    Ok((ready, data_lock))
}

fn check_owner(dir: &DataDir) -> Result<(), GuardError> {
    let euid = rustix::process::geteuid();
    let found = if_there(std::fs::metadata(dir.path()));
    match found.map_err(GuardError::system(format!("access {}", dir.path().display())))? {
        Some(m) if !euid.is_root() && m.uid() != euid.as_raw() => {
            Err(GuardError::NotOwner { data_dir: dir.path().to_owned() })
        }
        // If the directory does not exist yet, the first base backup creates it.
        _ => Ok(()),
    }
}

/// Fences an empty directory once, so that the fencing code is in memory before the memory is locked. The disk that holds the
/// code may hang exactly when a fence is needed.
fn rehearse(run_dir: &Path, log: &mut Log) {
    let stage = run_dir.join("guard.rehearsal");
    let rehearsed = std::fs::create_dir_all(&stage).and_then(|()| DataDir::resolve(&stage)).map(|dir| {
        let outcome = fence::fence_directly(&dir, None);
        if !outcome.is_complete() {
            log(
                Priority::Warning,
                &format!("the test fence in {} failed: {}", stage.display(), describe::remains(&outcome)),
            );
        }
    });
    if let Err(e) = rehearsed.and_then(|()| std::fs::remove_dir_all(&stage)) {
        log(Priority::Warning, &format!("cannot run a test fence in {}: {e}", stage.display()));
    }
}

/// Locks the guard in memory and raises its priority, as far as the kernel permits. Logs each step that is not permitted.
fn harden(log: &mut Log) {
    let limit = getrlimit(Resource::Memlock).current;
    let mut flags = MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT;
    if rustix::process::geteuid().is_root() || limit.is_none_or(|l| l >= MEMLOCK_BYTES_MIN) {
        flags |= MlockAllFlags::FUTURE;
    }
    if let Err(e) = mlockall(flags) {
        log(
            Priority::Warning,
            &format!("memory is not locked: {e}; raise LimitMEMLOCK to {MEMLOCK_BYTES_MIN} bytes"),
        );
    }
    if let Err(e) = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJ) {
        log(
            Priority::Warning,
            &format!("the out-of-memory killer may kill the guard: {e}; set OOMScoreAdjust={OOM_SCORE_ADJ}"),
        );
    }
    // A real-time policy, which the unit may have set, takes precedence over any nice value.
    if !is_real_time()
        && let Err(e) = setpriority_process(None, NICE)
    {
        let nice = getpriority_process(None).unwrap_or_default();
        log(Priority::Warning, &format!("the guard runs at nice value {nice}: {e}; set Nice={NICE}"));
    }
}

fn is_real_time() -> bool {
    /// SCHED_FIFO, SCHED_RR, SCHED_DEADLINE.
    const REAL_TIME: [u32; 3] = [1, 2, 6];
    let policy = pgfo_system::proc::stat("self").ok().and_then(|stat| stat?.policy);
    policy.is_some_and(|policy| REAL_TIME.contains(&policy))
}
