//! Obtains a consistent copy of a live log from the daemon that has it open. This module must never open the original log for
//! writing.

use crate::{LogReader, STORE_NAME, is_open};
use pgfo_events::Event;
use pgfo_replay::Seq;
use pgfo_system::control::{Client, LIVE_LOG_LINK, Request, StreamPart};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

/// A copy that is removed when it is dropped.
pub struct Copy {
    path: PathBuf,
}

impl Copy {
    /// Creates a copy with the contents that `fill` writes. Returns `None` unless that succeeds.
    pub(super) fn write(fill: impl FnOnce(&mut BufWriter<File>) -> bool) -> Option<Self> {
        let name = format!("pgfo-replay-{}-{:016x}", std::process::id(), rand::random::<u64>());
        let copy = Self { path: std::env::temp_dir().join(name) };
        let mut out = BufWriter::new(File::create_new(copy.path()).ok()?);
        (fill(&mut out) && out.flush().is_ok()).then_some(copy)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        // A leftover temporary file is harmless.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Returns a copy of the log at `path`, if a daemon has the log open and responds. Otherwise the caller copies and reads the
/// files directly.
pub fn copy(path: &Path) -> Option<Copy> {
    copy_range(path, Seq(1), None)
}

/// Like [`copy`], but opens a copy of the records from `from` to `to`, or to the end.
pub(super) fn open(path: &Path, from: Seq, to: Option<Seq>) -> Option<LogReader<Event>> {
    // The reader keeps the file open after its name is removed.
    LogReader::open(copy_range(path, from, to)?.path()).ok()
}

fn copy_range(path: &Path, from: Seq, to: Option<Seq>) -> Option<Copy> {
    let dir = if path.file_name().is_some_and(|name| name == STORE_NAME) { path.parent()? } else { path };
    // A log that was moved or copied still contains the link, but the daemon behind that link writes a different log.
    if !is_open(dir) {
        return None;
    }
    let mut client = Client::connect(&dir.join(LIVE_LOG_LINK)).ok()?;
    Copy::write(|out| {
        let streamed = client.stream(&Request::Export { from, to }, |part| match part {
            StreamPart::Bytes(bytes) => out.write_all(bytes),
            StreamPart::Item(_) => Ok(()),
        });
        streamed.is_ok()
    })
}
