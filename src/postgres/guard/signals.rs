//! Makes the guard's signals pollable, and replaces the running guard with a newly installed executable.

use super::error::GuardError;
use pgfo_system::os::reexec;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The file extension of the socket of a guard that is being replaced.
pub(super) const ASIDE: &str = "before";

/// The signals that have arrived. SIGINT is caught and ignored.
pub(super) struct Signals {
    wakes: UnixStream,
    terminated: Arc<AtomicBool>,
    renewed: Arc<AtomicBool>,
}

impl Signals {
    pub(super) fn catch() -> Result<Self, GuardError> {
        let wrap = || GuardError::system("catch signals");
        let (wakes, waker) = UnixStream::pair().map_err(wrap())?;
        wakes.set_nonblocking(true).map_err(wrap())?;
        let [terminated, renewed] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
        for (signal, arrived) in [(SIGTERM, &terminated), (SIGHUP, &renewed)] {
            // The order matters: the flag must be set before the loop is woken.
            signal_hook::flag::register(signal, arrived.clone()).map_err(wrap())?;
            let waker = waker.try_clone().map_err(wrap())?;
            signal_hook::low_level::pipe::register(signal, waker).map_err(wrap())?;
        }
        signal_hook::flag::register(SIGINT, Arc::new(AtomicBool::new(false))).map_err(wrap())?;
        Ok(Self { wakes, terminated, renewed })
    }

    /// Returns a descriptor that is readable when a signal has arrived.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.wakes.as_fd()
    }

    /// Returns whether SIGTERM and whether SIGHUP arrived since the last call.
    pub(super) fn take(&self) -> (bool, bool) {
        // The pipe is empty or has one byte per signal. The flags show which signals arrived.
        let _ = (&self.wakes).read(&mut [0; 64]);
        (self.terminated.swap(false, Ordering::AcqRel), self.renewed.swap(false, Ordering::AcqRel))
    }
}

/// Executes the program at the path from which this one was started, with the same arguments. The process continues, and so
/// does the unit that PostgreSQL depends on. Returns only on failure, with the error.
pub(super) fn renew(listener: Option<&UnixListener>) -> io::Error {
    // A client that is disconnected must reach the next guard at this path, not this guard as it exits.
    let place = listener.and_then(|l| l.local_addr().ok()?.as_pathname().map(Path::to_owned));
    let aside = place.as_ref().map(|place| place.with_extension(ASIDE));
    let turn = |from: &Option<PathBuf>, to: &Option<PathBuf>| match (from, to) {
        (Some(from), Some(to)) => std::fs::rename(from, to),
        _ => Ok(()),
    };
    if let Err(e) = turn(&place, &aside) {
        return e;
    }
    let why = reexec();
    match turn(&aside, &place) {
        Ok(()) => why,
        Err(e) => {
            io::Error::new(e.kind(), format!("{why}; in addition, this guard is no longer reachable: {e}"))
        }
    }
}
