//! Parses the output of `pg_controldata`. PostgreSQL may be running or stopped.

use super::error::RejoinError;
use super::tools::Tools;
use crate::events::{Lsn, SystemId, Timeline};
use std::collections::BTreeMap;
use std::path::Path;

/// The settings that must be at least as high on a standby as the values recorded in its WAL, with their labels in the
/// `pg_controldata` output.
const SIZES: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting"),
    ("max_worker_processes", "max_worker_processes setting"),
    ("max_wal_senders", "max_wal_senders setting"),
    ("max_prepared_transactions", "max_prepared_xacts setting"),
    ("max_locks_per_transaction", "max_locks_per_xact setting"),
];

/// The control file fields that a rejoin needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ControlData {
    pub(super) system_id: SystemId,
    pub(super) state: String,
    pub(super) checkpoint: Lsn,
    pub(super) timeline: Timeline,
    /// For a standby, the position up to which WAL was replayed.
    pub(super) replayed: Lsn,
    pub(super) replayed_timeline: Timeline,
    pub(super) segment_bytes: u64,
    /// Whether the data is a backup that has not reached consistency yet.
    pub(super) restores_backup: bool,
    /// Whether `pg_rewind` can determine which blocks were changed.
    pub(super) tracks_changes: bool,
    /// The settings in `SIZES`, with their values.
    pub(super) sizes: Vec<(&'static str, String)>,
}

impl ControlData {
    pub(super) fn read(tools: &Tools, data_dir: &Path) -> Result<Self, RejoinError> {
        let text = tools.text("pg_controldata", &[&data_dir.display().to_string()])?;
        let unclear = || RejoinError::Failed(format!("could not parse the output of pg_controldata: {text}"));
        Self::parse(&text).ok_or_else(unclear)
    }

    fn parse(text: &str) -> Option<Self> {
        let fields: BTreeMap<&str, &str> =
            text.lines().filter_map(|line| line.split_once(':').map(|(k, v)| (k.trim(), v.trim()))).collect();
        let timeline = |key| Some(Timeline(fields.get(key)?.parse().ok()?));
        Some(Self {
            system_id: SystemId(fields.get("Database system identifier")?.parse().ok()?),
            state: (*fields.get("Database cluster state")?).to_owned(),
            checkpoint: fields.get("Latest checkpoint location")?.parse().ok()?,
            timeline: timeline("Latest checkpoint's TimeLineID")?,
            replayed: fields.get("Minimum recovery ending location")?.parse().ok()?,
            replayed_timeline: timeline("Min recovery ending loc's timeline")?,
            segment_bytes: fields.get("Bytes per WAL segment")?.parse().ok().filter(|n| *n > 0)?,
            restores_backup: fields.get("Backup start location")?.parse::<Lsn>().ok()? > Lsn(0),
            tracks_changes: *fields.get("wal_log_hints setting")? == "on"
                || *fields.get("Data page checksum version")? != "0",
            sizes: SIZES
                .iter()
                .filter_map(|(name, key)| Some((*name, (*fields.get(key)?).to_owned())))
                .collect(),
        })
    }

    /// Returns whether PostgreSQL was shut down cleanly, with all of its WAL applied. An instance that is stopped during crash
    /// recovery also records a clean shutdown, and `pg_rewind` trusts that record. In that case, the extent of its earlier
    /// writes is unknown.
    pub(super) fn is_settled(&self) -> bool {
        self.state == "shut down" || self.state == "shut down in recovery" && self.replayed > Lsn(0)
    }

    /// Returns whether the instance was a standby that had replayed WAL beyond crash recovery.
    pub(super) fn was_standby(&self) -> bool {
        self.state.contains("recovery") && self.replayed > Lsn(0)
    }
}
