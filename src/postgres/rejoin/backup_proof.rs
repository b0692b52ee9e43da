//! R7: proves from the files of a new copy that recovery will give it the primary's contents.
//!
//! PostgreSQL checks that the WAL of a backup is complete, but not where that WAL has to begin. Without `backup_label`, it begins at the
//! checkpoint in `pg_control`, which may be later than the tables that were copied from a running server. Nor does it notice if that
//! WAL copies the files of a database that have changed since.

use super::controldata::ControlData;
use super::coverage::{Proven, describe_copy};
use super::database_copies;
use super::error::{RejoinError, at};
use super::histories::History;
use super::own::hazards_in;
use super::plan::begins_at;
use super::primary::Primary;
use super::timelines::first_timeline;
use super::tools::Tools;
use pgfo_events::{Lsn, SystemId, Timeline};
use std::path::Path;

/// The copy belongs to this cluster, and says where its recovery has to begin. It may take the place of the old data.
pub(super) struct BackupProof(());

/// What a copy is compared with. It is read before the copy begins, so that the loss of the primary does not void a complete copy.
pub(super) struct Original {
    system_id: SystemId,
    history: History,
}

/// Why a copy must not be used.
pub(super) struct Flaw {
    /// Describes the copy.
    pub(super) what: String,
    /// Whether another backup from the same source is likely to be usable.
    pub(super) is_transient: bool,
}

impl Original {
    pub(super) fn read(primary: &Primary<'_>) -> Result<Self, RejoinError> {
        Ok(Self { system_id: primary.system_id()?, history: primary.history(primary.position()?.0)? })
    }

    pub(super) fn prove(
        &self,
        tools: &Tools,
        primary: &Primary<'_>,
        copy: &Path,
    ) -> Result<Result<BackupProof, Flaw>, RejoinError> {
        let (timeline, begin) = match self.beginning(tools, copy)? {
            Ok(beginning) => beginning,
            Err(what) => return Ok(Err(Flaw { what, is_transient: false })),
        };
        let read = hazards_in(copy, timeline, begin, Lsn(u64::MAX));
        let (hazards, _) = read.map_err(at("could not read the WAL in", copy))?;
        Ok(database_copies::unrepeatable(primary, &hazards)?.map_or(Ok(BackupProof(())), |at| {
            Err(Flaw { what: format!("a backup during which {}", describe_copy(at)), is_transient: true })
        }))
    }

    /// Returns where the recovery of the copy begins. Without a proof, the result describes the copy.
    fn beginning(&self, tools: &Tools, copy: &Path) -> Result<Proven<(Timeline, Lsn)>, RejoinError> {
        if !["PG_VERSION", "global/pg_control", "base"].iter().all(|name| copy.join(name).exists()) {
            return Ok(Err("an incomplete data directory".to_owned()));
        }
        let control = ControlData::read(tools, copy)?;
        if control.system_id != self.system_id {
            return Ok(Err("a backup of another cluster".to_owned()));
        }
        let Some(begin) = begins_at(copy).or(control.is_settled().then_some(control.redo)) else {
            return Ok(Err(
                "a copy of a running server without a backup_label, so recovery could skip changes"
                    .to_owned(),
            ));
        };
        let timeline = first_timeline(tools, copy)?;
        if self
            .history
            .iter()
            .rev()
            .find(|line| line.begin <= begin)
            .is_none_or(|line| line.timeline != timeline)
        {
            return Ok(Err(format!(
                "a backup that begins at {begin} on timeline {}, which is not in the primary's history",
                timeline.0
            )));
        }
        Ok(Ok((timeline, begin)))
    }
}
