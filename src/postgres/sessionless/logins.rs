//! Finds the logins of pgfo that wait for a lock on a catalog, on a primary or a standby. PostgreSQL applies no timeout to that wait,
//! and does not notice that the client has given up, so each login keeps a connection slot. All calls block.

use super::processes::Children;
use crate::conninfo::ConnInfo;
use crate::processes::process::{Postmaster, PostmasterError, signal_member};
use pgfo_system::os::boot_now;
use pgfo_system::proc;
use rustix::process::Signal;
use std::io;
use std::path::Path;

/// The number of waiting logins that stay. They show that the lock is still held.
const WAITING_MAX: usize = 2;
/// pgfo has given up a login of this age, in clock ticks of 10 ms. It would take the termination of a younger one for a shutdown.
const ABANDONED_TICKS: u64 = 600;

/// Returns the processes whose login has the role and the database of `login`, and waits for a lock. The oldest comes first.
pub(crate) fn waiting_logins(data_dir: &Path, login: &ConnInfo) -> io::Result<Vec<i32>> {
    match Postmaster::open(data_dir) {
        Err(PostmasterError::NotRunning { .. } | PostmasterError::Malformed { .. }) => Ok(Vec::new()),
        opened => Ok(Children::of(opened.map_err(io::Error::other)?.pid())?.waiting_logins(login).collect()),
    }
}

/// Terminates the abandoned logins except the newest, and returns their number.
pub fn terminate_waiting_logins(data_dir: &Path, login: &ConnInfo) -> io::Result<usize> {
    let waiting = waiting_logins(data_dir, login)?;
    let (now, mut terminated) = (boot_now().0 / proc::TICK_NANOS, 0);
    for pid in waiting.into_iter().rev().skip(WAITING_MAX) {
        if proc::stat(pid)?.is_some_and(|stat| stat.starttime + ABANDONED_TICKS <= now) {
            terminated += usize::from(signal_member(data_dir, pid, Signal::TERM)?);
        }
    }
    Ok(terminated)
}
