//! Reads a log wherever it lies, that of a running daemon too, and audits it on the way.

use super::audit::{Audit, AuditOptions, audit_from};
use super::live;
use super::progress::Progress;
use crate::core::States;
use crate::events::{Event, Record};
use crate::log::{LogReader, ReadError};
use crate::retention::open_state;
use std::path::PathBuf;

/// A log that was audited, and where it lies.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub path: PathBuf,
    pub audit: Audit,
}

/// What is read of a log.
pub enum Seen<'a> {
    /// The state of the checkpoint that it begins behind; nothing else comes before it.
    Beginning(&'a States),
    Record(&'a Record),
}

/// Audits the log at `path`, and lets `see` have all that is read.
pub fn audit_path(
    path: &std::path::Path,
    options: AuditOptions,
    mut see: impl FnMut(Seen<'_>),
) -> Result<Audit, ReadError> {
    // A live log is held by its daemon, which hands out a consistent copy.
    let live = live::copy(path);
    let reader = LogReader::<Event>::open(live.as_ref().map_or(path, live::Copy::path))?;
    let progress = Progress::of(path, reader.count_hint());
    let checkpoint = reader.checkpoint().cloned();
    // One that this release can't read is told by the audit.
    if let Some(states) = checkpoint.as_ref().and_then(|checkpoint| open_state(checkpoint).ok()) {
        see(Seen::Beginning(&states));
    }
    let records = progress.watch(reader).inspect(|item| {
        if let Ok(record) = item {
            see(Seen::Record(record));
        }
    });
    Ok(audit_from(checkpoint.as_ref(), records, options))
}
