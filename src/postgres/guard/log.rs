//! The destination of the guard's few log lines. A line that cannot be written immediately is dropped, because the deadline
//! must not wait for a log.

use pgfo_system::journal::{self, Priority};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, Timespec, fstat};
use std::io::Write;

/// Takes a priority and one line, without a line feed. Must never block.
pub type Log = Box<dyn FnMut(Priority, &str) + Send>;

/// The maximum length of a line, in bytes. It fits into an atomic pipe write, and into the space that `poll` guarantees.
const LINE_BYTES_MAX: usize = 1024;

/// Returns a log that discards everything.
pub fn silent() -> Log {
    Box::new(|_, _| {})
}

/// Returns a log that writes to standard error. If standard error is a regular file, only one line is written to it, because a
/// hung disk would block the guard. Use a pipe or the journal instead.
pub fn stderr() -> Log {
    let err = std::io::stderr();
    let is_file = fstat(&err).is_ok_and(|s| FileType::from_raw_mode(s.st_mode) == FileType::RegularFile);
    if is_file {
        writeln!(&err, "guard: logging is disabled because standard error is a file, which could block the guard; use a pipe or the journal").ok();
        return silent();
    }
    let is_journal = journal::is_stderr();
    Box::new(move |priority, line| {
        let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
        let mut fds = [PollFd::new(&err, PollFlags::OUT)];
        let is_ready = poll(&mut fds, Some(&at_once)).is_ok_and(|n| n > 0);
        if is_ready && !fds[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
            let line = format!("guard: {}\n", &line[..line.floor_char_boundary(LINE_BYTES_MAX)]);
            let line = if is_journal { journal::entries(priority, &line) } else { line };
            // A reader that has gone away must not stop the guard.
            err.lock().write_all(line.as_bytes()).ok();
        }
    })
}
