//! Estimates how long the guard would take to suspend an instance on this host (L14). It makes the system calls of a suspension,
//! except for the signal, on a sample of the host's processes.

use super::procs::{self, DataDir, EMPTY_SCANS_MIN, MANY_PROCESSES};
use super::protocol::ProcessId;
use pgfo_replay::Nanos;
use pgfo_system::proc::live_stat;
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::path::Path;
use std::time::Duration;

/// About this many processes are inspected.
const SAMPLE: usize = 64;
/// One scan signals the processes, and the others must find no new one.
const SCANS: u32 = 1 + EMPTY_SCANS_MIN;

/// The cost of one suspension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SuspensionCost {
    /// The number of the postmaster's children.
    pub processes: usize,
    /// CPU time, which other load does not distort.
    pub takes: Nanos,
}

impl SuspensionCost {
    /// Returns `None` if the instance has too few processes for their number to matter.
    pub fn measure(data_dir: &Path, postmaster: ProcessId) -> io::Result<Option<Self>> {
        let processes = procs::children(postmaster)?.len();
        if processes < MANY_PROCESSES {
            return Ok(None);
        }
        let (dir, began) = (DataDir::resolve(data_dir)?, cpu_time());
        let all = procs::pids().collect::<io::Result<Vec<_>>>()?;
        let (listed, stride) = (cpu_time(), all.len().div_ceil(SAMPLE).max(1));
        all.into_iter().step_by(stride).try_for_each(|pid| rehearse(&dir, pid))?;
        let sampled = cpu_time().saturating_sub(listed).saturating_mul(stride.try_into().unwrap_or(u32::MAX));
        let takes = listed.saturating_sub(began) * SCANS + sampled;
        Ok(Some(Self { processes, takes: Nanos(takes.as_nanos().try_into().unwrap_or(u64::MAX)) }))
    }
}

/// Each scan inspects another program's process again. A process of the instance is opened, checked and verified once.
fn rehearse(dir: &DataDir, pid: ProcessId) -> io::Result<()> {
    if !dir.is_cwd_of(pid)? {
        return (1..SCANS).try_for_each(|_| dir.is_cwd_of(pid).map(drop));
    }
    let _pidfd = procs::open(pid)?;
    dir.is_cwd_of(pid)?;
    live_stat(pid).map(drop)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
