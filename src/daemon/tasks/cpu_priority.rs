//! Keeps an overloaded PostgreSQL instance from starving a daemon that was started without a raised CPU priority, and reports
//! a daemon that starves all the same.

use super::runner::{Context, Task};
use pgfo_config::Config;
use pgfo_postgres::renice_if_overloaded;
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::proc;
use pgfo_system::{limited, os};
use rustix::process::{Pid, getpriority_process};
use slog::{Logger, warn};
use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::watch::Receiver;

/// The monitor wakes this often per lease, but not more often than its minimum interval allows.
const CHECKS_PER_LEASE: u64 = 6;
const INTERVAL_MIN: Duration = Duration::from_millis(250);
/// A thread that wakes up this late has waited for the CPU.
const DELAY_MAX: Duration = Duration::from_millis(30);
/// With fewer runnable processes, PostgreSQL is not the cause of such a delay.
const RUNNABLE_PER_CPU: usize = 8;
const RUNNABLE_MIN: usize = 16;
/// This difference gives a thread nine times the share of the CPU.
const NICE_STEP: i32 = 10;
const NICE_MAX: i32 = 19;
/// The file in the run directory that names the postmaster whose priority was lowered.
const LOWERED: &str = "lowered-postmaster";
const STARVATION_SHOWN_FOR: Duration = Duration::from_secs(600);
const REMEDY: &str = "give the daemon and the guard the nice values and CPU weights of their packaged units, or give the host more CPU time";

/// Starts the monitor on a thread of its own, because the scheduler prefers a thread that has used little CPU time.
pub(crate) fn start(data_dir: PathBuf, config: Receiver<Config>, logger: Logger) -> io::Result<()> {
    let own = getpriority_process(None)?;
    let watching = move || {
        // Under the packaged unit, neither a new thread nor PostgreSQL inherits the raised priority.
        if !getpriority_process(None).is_ok_and(|inherited| inherited > own) {
            watch(&data_dir, &config, (own + NICE_STEP).min(NICE_MAX), &logger);
        }
    };
    std::thread::Builder::new().name("cpu-priority".to_owned()).spawn(watching).map(drop)
}

fn watch(data_dir: &Path, config: &Receiver<Config>, nice: i32, logger: &Logger) {
    let lowered = &config.borrow().node.run_directory.join(LOWERED);
    let mut has_failed = false;
    loop {
        let interval =
            INTERVAL_MIN.max(Duration::from_nanos(config.borrow().lease.duration.0 / CHECKS_PER_LEASE));
        let began = Instant::now();
        std::thread::sleep(interval);
        if began.elapsed() < interval + DELAY_MAX {
            continue;
        }
        // The number reflects the current CPU quota.
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        let result = renice_if_overloaded(data_dir, nice, (cpus * RUNNABLE_PER_CPU).max(RUNNABLE_MIN));
        let result = result.and_then(|it| it.map_or(Ok(()), |pid| std::fs::write(lowered, pid.to_string())));
        if let (Err(why), false) = (&result, has_failed) {
            warn!(logger, "could not check or lower PostgreSQL's CPU priority"; "why" => %why);
        }
        has_failed = result.is_err();
    }
}

#[derive(Default)]
pub(crate) struct PriorityWatch {
    /// How long the main thread had waited for a CPU at the last round.
    waited: Option<(Instant, Duration)>,
    starved_at: Option<Instant>,
}

impl PriorityWatch {
    fn measure(&mut self) -> anyhow::Result<()> {
        let Some(counters) = proc::own_scheduler_counters()? else { return Ok(()) };
        let waited = Duration::from_nanos(counters.run_delay);
        let now = Instant::now();
        if let Some((since, before)) = self.waited.replace((now, waited))
            && waited.saturating_sub(before) > (now - since).max(self.interval()) / 2
        {
            self.starved_at = Some(now);
        }
        Ok(())
    }
}

impl Task for PriorityWatch {
    const NAME: &'static str = "CPU priority";

    fn interval(&self) -> Duration {
        Duration::from_secs(10)
    }

    fn failed(why: &str) -> Finding {
        Finding::new(
            Check::CpuPriority,
            format!("the daemon cannot check its CPU time: {why}"),
            "check its access to /proc",
        )
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        self.measure()?;
        let starved = self.starved_at.filter(|at| at.elapsed() < STARVATION_SHOWN_FOR).map(|_| {
            "within the last ten minutes, the daemon has spent over half of ten seconds waiting for a CPU, which endangers the lease"
        });
        let file = context.config.borrow().node.run_directory.join(LOWERED);
        let postmaster = blocking(move || os::if_there(limited::read_to_string(file))).await?;
        let own = getpriority_process(None)?;
        let lowered = postmaster
            .and_then(|pid| Pid::from_raw(pid.parse().ok()?))
            .filter(|pid| getpriority_process(Some(*pid)).is_ok_and(|nice| nice > own))
            .map(|_| "pgfo has lowered PostgreSQL's CPU priority until its next start, because its load endangered the lease");
        Ok(starved
            .into_iter()
            .chain(lowered)
            .map(|what| Finding::new(Check::CpuPriority, what, REMEDY))
            .collect())
    }
}
