//! The log's ballast: a file of zeros that reserves disk space. The space is released when a full disk would prevent the log
//! from opening or closing. The ballast must never hold space that the log itself needs.

use rustix::fs::StatVfs;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

/// The name of the ballast file in the log's directory.
const FILE_NAME: &str = "ballast";
/// Enough for an idle member's log to continue for days: an hour of heartbeats takes a few tens of KB.
const BYTES: usize = 4 * 1024 * 1024;
/// The ballast is created only if this multiple of its size is free.
const FREE_TIMES_MIN: u64 = 4;

/// The ballast of one log.
pub(crate) struct Ballast {
    dir: PathBuf,
}

impl Ballast {
    /// Returns the ballast of the log in `dir`, whether or not the file exists.
    pub(crate) fn of(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf() }
    }

    /// Releases the reserved space. Returns whether there was a ballast file.
    pub(crate) fn release(&self) -> bool {
        std::fs::remove_file(self.dir.join(FILE_NAME)).is_ok()
    }

    /// Reserves the space again, if the disk has plenty of room. A log works equally well without ballast until its disk is
    /// full.
    pub(crate) fn restore(&self) {
        let (path, wanted) = (self.dir.join(FILE_NAME), BYTES as u64);
        let there = std::fs::metadata(&path).is_ok_and(|found| found.len() == wanted);
        let plenty = |disk: StatVfs| disk.f_bavail.saturating_mul(disk.f_frsize) >= wanted * FREE_TIMES_MIN;
        if there || !rustix::fs::statvfs(&self.dir).is_ok_and(plenty) {
            return;
        }
        if File::create(path).and_then(|mut file| file.write_all(&vec![0; BYTES])).is_err() {
            self.release();
        }
    }
}
