//! Reads a log from any location, including the live log of a running daemon, and audits it on the way.

use super::audit::{Audit, AuditOptions, Item, audit_items};
use super::progress::Progress;
use super::skim::Skim;
use crate::ReadError;
use crate::retention::{QuietPeriod, open_state};
use pgfo_core::States;
use pgfo_events::Record;
use pgfo_replay::Seq;
use std::path::{Path, PathBuf};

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
    /// A quiet period was skipped after the record `after`, and ended with this state. [`audit_path`] skips nothing.
    Skipped {
        after: Seq,
        states: &'a States,
    },
    /// The stored state after the last record.
    Stored(&'a States),
}

/// Audits the log at `path`, and passes every item that is read to `see`.
pub fn audit_path(path: &Path, options: AuditOptions, see: impl FnMut(Seen<'_>)) -> Result<Audit, ReadError> {
    audit_without(path, |_| false, options, see)
}

/// Like [`audit_path`], but skips the quiet periods that are `unwanted`.
pub(super) fn audit_without(
    path: &Path,
    unwanted: impl Fn(&QuietPeriod) -> bool,
    options: AuditOptions,
    mut see: impl FnMut(Seen<'_>),
) -> Result<Audit, ReadError> {
    let skim = Skim::open(path, unwanted)?;
    let progress = Progress::of(path, skim.count_hint());
    let checkpoint = skim.checkpoint().cloned();
    // The audit reports a checkpoint that this release cannot read.
    if let Some(states) = checkpoint.as_ref().and_then(|checkpoint| open_state(checkpoint).ok()) {
        see(Seen::Beginning(&states));
    }
    let items = progress.watch(skim).inspect(|item| match item {
        Item::Read(Ok(record)) => see(Seen::Record(record)),
        Item::Read(Err(_)) => {}
        Item::Stored(states) => see(Seen::Stored(states)),
        Item::Skipped { records, states } => see(Seen::Skipped { after: Seq(records.start().0 - 1), states }),
    });
    Ok(audit_items(checkpoint.as_ref(), items, options))
}
