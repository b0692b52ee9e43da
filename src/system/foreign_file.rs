//! Edits a file that other programs write too, such as `postgresql.conf`. The new text replaces the file atomically, so whatever
//! another program still wrote to the old file would be lost.

use crate::wait::Wait;
use crate::{limited, links, os};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Applies `edit` once no other program writes the file. The owner, the mode and a symbolic link to the file are preserved.
/// Fails with [`io::ErrorKind::ResourceBusy`] if that takes too long.
pub fn change(path: &Path, edit: impl Fn(&[u8]) -> Vec<u8>) -> io::Result<()> {
    let mut wait = Wait::within(WAIT_MAX, POLL_INTERVAL);
    while !try_change(&links::real_path(path)?, &edit)? {
        let busy = |_| io::Error::new(io::ErrorKind::ResourceBusy, "another program is still writing it");
        wait.pause().map_err(busy)?;
    }
    Ok(())
}

fn try_change(path: &Path, edit: impl Fn(&[u8]) -> Vec<u8>) -> io::Result<bool> {
    let (file, meta) = limited::open(path)?;
    let before = limited::read(path)?;
    let after = edit(&before);
    if before == after {
        return Ok(true);
    }
    let version = |it: &Metadata| (it.ino(), it.len(), it.ctime(), it.ctime_nsec());
    let is_untouched = || Ok(!has_writer(&file) && version(&path.metadata()?) == version(&meta));
    let owner = Some((meta.uid(), meta.gid()));
    Ok(is_untouched()? && os::write_whole_if(owner, path, &after, meta.mode() & 0o7777, is_untouched)?)
}

/// The kernel refuses a read lease on a file that is open for writing. A file system without leases cannot tell.
#[allow(unsafe_code, reason = "leases have no safe wrapper")]
fn has_writer(file: &File) -> bool {
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: The descriptor is open, and these commands take only integers.
    let control = |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;
    // A program that opens the file during the lease causes a signal. The usual one would end this process, and this one is ignored.
    if control(F_SETSIG, libc::SIGURG) && control(libc::F_SETLEASE, libc::F_RDLCK) {
        control(libc::F_SETLEASE, libc::F_UNLCK);
        return false;
    }
    io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn nothing_that_another_program_writes_is_lost() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("postgresql.conf");
        let append = |text: &[u8]| [text, b"own\n"].concat();
        let mut open = File::create(&path).unwrap();
        assert!(!try_change(&path, append).unwrap());
        open.write_all(b"first\n").unwrap();
        drop(open);

        let interrupted = |text: &[u8]| {
            if text == b"first\n" {
                std::fs::write(&path, "first\nsecond\n").unwrap();
            }
            append(text)
        };
        change(&path, interrupted).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "first\nsecond\nown\n");
    }
}
