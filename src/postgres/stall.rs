//! Detects that a program has stopped making progress. No deadline suits a program whose run time depends on the size of the
//! database.

use super::guard::procs;
use super::service::done_by;
use pgfo_system::os::ProcessStat;
use std::io;
use std::time::Duration;

/// A stall is this many consecutive checks without progress. They are counted, so that a frozen host causes no timeout.
const CHECKS: u32 = 20;

/// The limit on the time without progress.
#[derive(Clone, Copy)]
pub(crate) struct Stall<'w> {
    pub(crate) max: Duration,
    /// Returns a value that changes with any progress. The argument is the program's process group.
    pub(crate) work: &'w dyn Fn(i32) -> io::Result<u64>,
}

impl Stall<'_> {
    /// Returns once the work has not changed for the maximum time. Work that cannot be measured may have changed.
    pub(crate) async fn occurs(self, group: i32) {
        let (mut last, mut unchanged) = (None, 0);
        while unchanged < CHECKS {
            tokio::time::sleep(self.max / CHECKS).await;
            let work = (self.work)(group).ok();
            unchanged = if work.is_some() && work == last { unchanged + 1 } else { 0 };
            last = work;
        }
    }
}

/// Returns a measure of what the processes of a group have read, written and computed.
pub(crate) fn group_work(group: i32) -> io::Result<u64> {
    let mut work = 0;
    for pid in procs::pids() {
        let pid = pid?;
        let stat = match ProcessStat::read(pid) {
            // With `hidepid`, the processes of other users cannot be read.
            Err(why) if why.kind() == io::ErrorKind::PermissionDenied => None,
            read => read?,
        };
        if stat.is_some_and(|stat| stat.group == group) {
            work += done_by(pid.0).unwrap_or(0);
        }
    }
    Ok(work)
}
