//! Obtains a consistent copy of a live log from the daemon that has it open. This module must never open the original log for
//! writing.

use crate::{STORE_NAME, is_open};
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
    let dir = if path.file_name().is_some_and(|name| name == STORE_NAME) { path.parent()? } else { path };
    // A log that was moved or copied still contains the link, but the daemon behind that link writes a different log.
    if !is_open(dir) {
        return None;
    }
    let mut client = Client::connect(&dir.join(LIVE_LOG_LINK)).ok()?;
    let name = format!("pgfo-replay-{}-{:016x}", std::process::id(), rand::random::<u64>());
    let copy = Copy { path: std::env::temp_dir().join(name) };
    let mut out = BufWriter::new(File::create_new(copy.path()).ok()?);
    let request = Request::Export { from: Seq(1), to: None };
    let streamed = client.stream(&request, |part| match part {
        StreamPart::Bytes(bytes) => out.write_all(bytes),
        StreamPart::Item(_) => Ok(()),
    });
    streamed.ok()?;
    out.flush().ok()?;
    drop(out);
    Some(copy)
}
