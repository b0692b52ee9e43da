//! Writes to standard error in the form that systemd's journal expects. The journal adds its own timestamp, and reads the
//! priority of each line from a prefix such as `<4>` (see sd-daemon(3)).

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, Write as _};

/// The priority of a line, with its number in syslog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Critical = 2,
    Error = 3,
    Warning = 4,
    Info = 6,
    Debug = 7,
}

/// Returns whether standard error is connected to the journal. `JOURNAL_STREAM` alone does not show that, because a process
/// inherits the variable even if its standard error was redirected.
pub fn is_stderr() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(io::stderr()).is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// Returns the lines of `text`, each with the priority prefix and a line feed. The journal stores each line as a separate entry,
/// so blank lines are left out.
pub fn entries(priority: Priority, text: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    lines.map(|line| format!("<{}>{line}\n", priority as u8)).collect()
}

/// Prints a message on standard error, with its priority if that is the journal.
pub fn report(priority: Priority, message: impl Display) {
    let message = message.to_string();
    let message = crate::advice::completed(&message);
    let text = if is_stderr() { entries(priority, &message) } else { format!("{message}\n") };
    // A single write keeps the text intact while another thread also writes. If standard error is closed, the error cannot be
    // reported anywhere.
    let _ignored = anstream::stderr().write_all(text.as_bytes());
}

/// Makes a panic a critical entry if standard error is the journal, which would otherwise store it as information.
pub fn report_panics() {
    if is_stderr() {
        std::panic::set_hook(Box::new(|panic| {
            report(Priority::Critical, format_args!("pgfo: {panic}"));
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                report(Priority::Critical, backtrace);
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_a_text_has_the_priority() {
        assert_eq!(entries(Priority::Error, "first\n\n  second\n"), "<3>first\n<3>  second\n");
    }
}
