//! Finds PostgreSQL's own reason for a failed start in its log output. It only reads.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

/// Only this many bytes at the end of a log are searched.
const TAIL_BYTES_MAX: u64 = 64 * 1024;
/// A client causes these errors; they do not end the server.
const SESSION_ERRORS: [&str; 3] =
    ["the database system is ", "terminating ", "could not connect to the primary"];
/// These messages precede a fatal error without explaining it.
const ROUTINE: [&str; 8] = [
    "starting PostgreSQL",
    "listening on",
    "database system",
    "entering standby mode",
    "redirecting log output",
    "too many background workers",
    "shutting down",
    "checkpoint ",
];
/// At most this many messages before the fatal error are included.
const EXPLANATIONS_MAX: usize = 3;

/// The part of a server log after a known position.
#[derive(Clone, Debug)]
pub struct ServerLog {
    path: PathBuf,
    from: u64,
}

impl ServerLog {
    /// Returns the part of a file that is written from now on. The file need not exist yet.
    pub fn from_now(path: PathBuf) -> Self {
        let from = std::fs::metadata(&path).map_or(0, |meta| meta.len());
        Self { path, from }
    }

    /// Returns the file that a running postmaster has as its standard error; `None` if that is a pipe or the journal.
    pub fn file_of(postmaster: i32) -> Option<PathBuf> {
        std::fs::read_link(format!("/proc/{postmaster}/fd/2")).ok().filter(|path| path.is_file())
    }

    /// Returns the last fatal error in this part; `None` if it has none or cannot be read.
    pub fn start_error(&self) -> Option<String> {
        start_error(&self.read().ok()?)
    }

    fn read(&self) -> io::Result<String> {
        let mut file = File::open(&self.path)?;
        let length = file.metadata()?.len();
        // A shorter file has been rotated.
        let from = if length < self.from { 0 } else { self.from };
        file.seek(SeekFrom::Start(from.max(length.saturating_sub(TAIL_BYTES_MAX))))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// One message with its detail, hint and context.
struct Entry {
    fatal: bool,
    text: String,
}

/// Returns the last fatal error in PostgreSQL's output, after the messages that explain it. For an invalid setting, the fatal
/// error only says that a file contains errors; the message before it names the setting.
pub fn start_error(output: &str) -> Option<String> {
    let entries = entries(output);
    let starts_with = |entry: &Entry, any: &[&str]| any.iter().any(|begin| entry.text.starts_with(begin));
    let at = entries.iter().rposition(|entry| entry.fatal && !starts_with(entry, &SESSION_ERRORS))?;
    let before = entries[..at].iter().rev().take_while(|entry| !entry.fatal && !starts_with(entry, &ROUTINE));
    let first = at - before.take(EXPLANATIONS_MAX).count();
    Some(entries[first..=at].iter().map(|entry| entry.text.as_str()).collect::<Vec<_>>().join("; "))
}

fn entries(output: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for line in output.lines() {
        let after = |levels: &[&str]| levels.iter().find_map(|level| Some(line.split_once(level)?.1.trim()));
        // The postmaster reports some errors under its own name, without a severity.
        if let Some(text) = after(&["FATAL:  ", "PANIC:  "]).or_else(|| line.strip_prefix("postgres: ")) {
            entries.push(Entry { fatal: true, text: text.to_owned() });
        } else if let Some(text) = after(&["LOG:  ", "WARNING:  ", "ERROR:  "]) {
            entries.push(Entry { fatal: false, text: text.to_owned() });
        } else if let (Some(text), Some(last)) =
            (after(&["DETAIL:  ", "HINT:  ", "CONTEXT:  "]), entries.last_mut())
        {
            last.text = format!("{} ({})", last.text, text.trim_end_matches('.'));
        }
    }
    entries
}
