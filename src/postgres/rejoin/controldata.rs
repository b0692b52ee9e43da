//! Runs `pg_controldata` for a rejoin. PostgreSQL may be running or stopped.

use super::error::RejoinError;
use super::tools::Tools;
use crate::format::control_data::{STANDBY_MINIMUMS, field};
use pgfo_events::{Lsn, SystemId, Timeline};
use std::path::Path;

/// The file that rewound or copied data contains until its first start.
pub(super) const FRESH: &str = "backup_label";

/// The control file fields that a rejoin needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ControlData {
    pub(super) system_id: SystemId,
    pub(super) state: String,
    pub(super) checkpoint: Lsn,
    pub(super) redo: Lsn,
    pub(super) timeline: Timeline,
    /// The minimum recovery point: for a standby, the position up to which WAL was replayed.
    pub(super) replayed: Lsn,
    pub(super) replayed_timeline: Timeline,
    pub(super) segment_bytes: u64,
    pub(super) page_bytes: usize,
    /// Whether the data is a backup that has not reached consistency yet.
    pub(super) restores_backup: bool,
    /// The `wal_log_hints` of the primary that wrote the last WAL.
    pub(super) logs_hints: bool,
    pub(super) has_checksums: bool,
    /// The `full_page_writes` of the last checkpoint.
    pub(super) has_page_images: bool,
    /// The settings in [`STANDBY_MINIMUMS`], with their values.
    pub(super) sizes: Vec<(&'static str, String)>,
}

impl ControlData {
    pub(super) fn read(tools: &Tools, data_dir: &Path) -> Result<Self, RejoinError> {
        let text = tools.text("pg_controldata", &[&data_dir.display().to_string()])?;
        let unclear = || RejoinError::Failed(format!("could not parse the output of pg_controldata: {text}"));
        Self::parse(&text).ok_or_else(unclear)
    }

    fn parse(text: &str) -> Option<Self> {
        Some(Self {
            system_id: SystemId(field(text, "Database system identifier")?),
            state: field(text, "Database cluster state")?,
            checkpoint: field(text, "Latest checkpoint location")?,
            redo: field(text, "Latest checkpoint's REDO location")?,
            timeline: Timeline(field(text, "Latest checkpoint's TimeLineID")?),
            replayed: field(text, "Minimum recovery ending location")?,
            replayed_timeline: Timeline(field(text, "Min recovery ending loc's timeline")?),
            segment_bytes: field(text, "Bytes per WAL segment").filter(|n| *n > 0)?,
            page_bytes: field(text, "Database block size").filter(|bytes| *bytes >= 1024)?,
            restores_backup: field::<Lsn>(text, "Backup start location")? > Lsn(0),
            logs_hints: field::<String>(text, "wal_log_hints setting")? == "on",
            has_checksums: field::<u32>(text, "Data page checksum version")? != 0,
            has_page_images: field::<String>(text, "Latest checkpoint's full_page_writes")? == "on",
            sizes: STANDBY_MINIMUMS
                .iter()
                .filter_map(|(name, label)| Some((*name, field(text, label)?)))
                .collect(),
        })
    }

    /// Returns whether PostgreSQL was shut down cleanly. An instance that is stopped during crash
    /// recovery also records a clean shutdown, and `pg_rewind` trusts that record. In that case, the extent of its earlier
    /// writes is unknown.
    pub(super) fn is_settled(&self) -> bool {
        self.state == "shut down" || self.state == "shut down in recovery" && self.replayed > Lsn(0)
    }

    /// Returns whether the files may have changes beyond the minimum recovery point. That is the case in a backup, and from a promotion
    /// until the first checkpoint. A standby that has just reached a new timeline has the same control file.
    pub(super) fn may_understate_changes(&self) -> bool {
        self.restores_backup || self.replayed_timeline > self.timeline
    }

    /// Returns whether the instance was a standby that had replayed WAL beyond crash recovery.
    pub(super) fn was_standby(&self) -> bool {
        self.state.contains("recovery") && self.replayed > Lsn(0)
    }
}
