//! Reads a log from any location, including the live log of a running daemon, and audits it on the way.

use super::audit::{Audit, AuditOptions, audit_from};
use super::live;
use super::progress::Progress;
use crate::retention::open_state;
use crate::{LogReader, ReadError};
use pgfo_core::States;
use pgfo_events::{Event, Record};
use std::path::PathBuf;

/// An audited log and its path.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub path: PathBuf,
    pub audit: Audit,
}

/// An item that is read from a log.
pub enum Seen<'a> {
    /// The state of the checkpoint after which the log begins. It is always the first item.
    Beginning(&'a States),
    Record(&'a Record),
}

/// Audits the log at `path`, and passes every item that is read to `see`.
pub fn audit_path(
    path: &std::path::Path,
    options: AuditOptions,
    mut see: impl FnMut(Seen<'_>),
) -> Result<Audit, ReadError> {
    // A live log is locked by its daemon, which provides a consistent copy.
    let live = live::copy(path);
    let reader = LogReader::<Event>::open(live.as_ref().map_or(path, live::Copy::path))?;
    let progress = Progress::of(path, reader.count_hint());
    let checkpoint = reader.checkpoint().cloned();
    // The audit reports a checkpoint that this release cannot read.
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
