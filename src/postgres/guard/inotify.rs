//! Reports when an entry at the top level of the data directory appears or disappears, such as `postmaster.pid` or the seal.
//! This is only a hint: the periodic tick finds any change that it misses.

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

/// Enough for a few dozen changes. Further changes are read in the next iteration.
const BUF_BYTES: usize = 4096;
/// The maximum number of changes drained in one iteration. The top level of the data directory rarely changes.
const CHANGES_MAX: usize = 64;

/// The inotify watch. It moves to the new directory when the directory is replaced.
#[derive(Debug)]
pub(super) struct DirWatch {
    fd: OwnedFd,
    watched: Option<(u64, u64)>,
}

impl DirWatch {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { fd: inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?, watched: None })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Watches `path`, unless it is already watched. The disk thread has just looked up `inode`, so this lookup is served from
    /// memory.
    pub(super) fn follow(&mut self, path: &Path, inode: Option<(u64, u64)>) {
        if inode.is_none() || inode == self.watched {
            return;
        }
        let flags = WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MOVED_TO
            | WatchFlags::MOVED_FROM
            | WatchFlags::MOVE_SELF
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::ONLYDIR;
        // If the watch fails, the periodic tick still checks the directory.
        self.watched = inotify::add_watch(&self.fd, path, flags).ok().and(inode);
    }

    /// Discards the pending changes, and returns whether there were any.
    pub(super) fn drain(&mut self) -> bool {
        let mut buf = [MaybeUninit::<u8>::uninit(); BUF_BYTES];
        let mut reader = inotify::Reader::new(&self.fd, &mut buf);
        (0..CHANGES_MAX).take_while(|_| reader.next().is_ok()).count() > 0
    }
}
