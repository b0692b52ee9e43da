//! Lets the runtime wait until a descriptor is readable.

use std::io;
use std::os::fd::OwnedFd;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

// The call is deprecated because some types may misreport their descriptor. `OwnedFd` cannot do that, and the replacement is unsafe.
#[allow(deprecated)]
pub(super) fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(fd, Interest::READABLE)
}
