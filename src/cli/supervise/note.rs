//! The supervisor's own lines in the member's log.

use std::fmt::Display;
use std::io::Write as _;
use std::time::SystemTime;

/// Writes a line to standard error. A log that cannot be written must not stop the member.
pub(super) fn note(text: impl Display) {
    let line = format!("{} supervisor: {text}\n", humantime::format_rfc3339_millis(SystemTime::now()));
    let _unwritable = std::io::stderr().write_all(line.as_bytes());
}
