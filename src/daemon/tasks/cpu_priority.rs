//! Keeps an overloaded PostgreSQL instance from starving a daemon that was started without a raised CPU priority.

use pgfo_postgres::renice_if_overloaded;
use rustix::process::getpriority_process;
use slog::{Logger, warn};
use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(250);
/// A thread that wakes up this late has waited for the CPU.
const DELAY_MAX: Duration = Duration::from_millis(30);
/// With fewer runnable processes, PostgreSQL is not the cause of such a delay.
const RUNNABLE_PER_CPU: usize = 8;
const RUNNABLE_MIN: usize = 16;
/// This difference gives a thread nine times the share of the CPU.
const NICE_STEP: i32 = 10;
const NICE_MAX: i32 = 19;

/// Starts the monitor on a thread of its own, because the scheduler prefers a thread that has used little CPU time.
pub(crate) fn start(data_dir: PathBuf, logger: Logger) -> io::Result<()> {
    let own = getpriority_process(None)?;
    let watching = move || {
        // Under the packaged unit, neither a new thread nor PostgreSQL inherits the raised priority.
        if !getpriority_process(None).is_ok_and(|inherited| inherited > own) {
            watch(&data_dir, (own + NICE_STEP).min(NICE_MAX), &logger);
        }
    };
    std::thread::Builder::new().name("cpu-priority".to_owned()).spawn(watching).map(drop)
}

fn watch(data_dir: &Path, nice: i32, logger: &Logger) {
    let mut has_failed = false;
    loop {
        let began = Instant::now();
        std::thread::sleep(INTERVAL);
        if began.elapsed() < INTERVAL + DELAY_MAX {
            continue;
        }
        // The number reflects the current CPU quota.
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        let result = renice_if_overloaded(data_dir, nice, (cpus * RUNNABLE_PER_CPU).max(RUNNABLE_MIN));
        match &result {
            Ok(Some(runnable)) => warn!(logger,
                "PostgreSQL's load endangers the lease, so the daemon has lowered PostgreSQL's CPU priority until a restart; to avoid \
                 that, start the daemon and the guard with the priorities of their packaged units";
                "runnable" => runnable, "nice" => nice),
            Err(why) if !has_failed => {
                warn!(logger, "could not check or lower PostgreSQL's CPU priority"; "why" => %why)
            }
            _ => {}
        }
        has_failed = result.is_err();
    }
}
