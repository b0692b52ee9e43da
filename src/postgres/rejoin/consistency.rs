//! The WAL that rewound data has to replay before it is consistent. `pg_rewind` does not copy the part that its source wrote during
//! the rewind. If the source then fails, no other server may have that part, and the data could neither start nor be rewound again.

use super::control_edit::replace_min_recovery_point;
use super::controldata::{ControlData, FRESH};
use super::coverage::describe_copy;
use super::database_copies::{self, CopySearch};
use super::error::{RejoinError, at};
use super::histories::{self, Stretch, file_name};
use super::own::history_in;
use super::plan::begins_at;
use super::primary::{PART_BYTES, Primary};
use super::timeline_identity::begins_alike;
use super::tools::Tools;
use super::{Job, copy};
use crate::format::wal::PAGE_BYTES;
use crate::wal::store::LocalWal;
use crate::{end_of_wal, local_history};
use pgfo_events::{Lsn, Timeline};
use std::fs::File;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// Adds the WAL that the primary has written since the position at which the rewind of `data` began.
pub(super) fn complete_wal(
    tools: &Tools,
    primary: &Primary<'_>,
    data: &Path,
    (timeline, Lsn(mut from)): (Timeline, Lsn),
) -> Result<(), RejoinError> {
    let (control, wal) = (ControlData::read(tools, data)?, data.join("pg_wal"));
    let (flushed, segment_bytes) = (primary.flush_until(control.replayed)?, control.segment_bytes);
    if primary.position()?.0 != timeline || flushed < control.replayed {
        let why = "the primary was restarted during the rewind: run `pgfo rejoin` again";
        return Err(RejoinError::Failed(why.to_owned()));
    }
    // Before PostgreSQL 16, `pg_rewind` records the timeline of the source's last checkpoint, which may precede its promotion.
    replace_min_recovery_point(
        data,
        (control.replayed, control.replayed_timeline),
        (control.replayed, timeline),
    )
    .map_err(at("could not correct the minimum recovery point in", data))?;
    if ControlData::read(tools, data)?.replayed_timeline != timeline {
        return Err(at("could not correct the minimum recovery point in", data)("its timeline is unchanged"));
    }
    let mode = wal.metadata().map_err(at("could not examine", &wal))?.permissions().mode() & 0o640;
    while from < flushed.0 {
        let (name, offset) = (file_name(timeline, Lsn(from), segment_bytes), from % segment_bytes);
        let bytes = PART_BYTES.min(segment_bytes - offset).min(flushed.0.next_multiple_of(PAGE_BYTES) - from);
        from += bytes;
        // The primary has removed the segment, so recovery needs the archive.
        let Some(part) = primary.read_wal(&name, offset, bytes)? else { continue };
        let open = |name: &str| {
            File::options().write(true).create(true).truncate(false).mode(mode).open(wal.join(name))
        };
        let write = || {
            let file = open(&name)?;
            file.set_len(segment_bytes)?;
            file.write_all_at(&part, offset)?;
            // Like a streamed segment, this one must not be archived again after a promotion.
            if from <= flushed.0 && from.is_multiple_of(segment_bytes) {
                copy::remove_file(&wal.join(format!("archive_status/{name}.ready")))?;
                open(&format!("archive_status/{name}.done"))?;
            }
            file.sync_all()
        };
        write().map_err(at("could not write", &wal.join(&name)))?;
    }
    copy::flush_dir(&wal).map_err(at("could not fsync", &wal))
}

/// What the recovery of rewound data would meet before it is consistent.
pub(super) enum Recovery {
    Correct,
    /// It begins at the primary's last restartpoint, which is earlier than the common checkpoint. That WAL copies a database, or the
    /// primary has removed it during the rewind.
    BeginsTooEarly,
    /// It may give wrong data, for this reason.
    Unproven(String),
}

/// Examines the WAL that the rewound `data` has to replay. `search` reads the part that only the archive has.
pub(super) fn judge_recovery(
    (tools, job, primary): (&Tools, &Job, &Primary<'_>),
    data: &Path,
    (fork, is_just_promoted): (Lsn, bool),
    mut search: CopySearch,
) -> Result<Recovery, RejoinError> {
    let control = ControlData::read(tools, data)?;
    let begin =
        begins_at(data).ok_or_else(|| at("could not read", &data.join(FRESH))("it names no position"))?;
    let wal = LocalWal::open(data, control.system_id, control.replayed_timeline);
    let read = |until| {
        wal.as_ref().map_err(ToString::to_string)?.hazards(begin, until).map_err(|why| why.to_string())
    };
    let (hazards, is_complete) = read(control.replayed).map_err(at("could not read the WAL in", data))?;
    let mut copy = database_copies::unrepeatable(primary, &hazards)?;
    let lacks_common_wal = !is_complete && !read(fork).map_err(at("could not read the WAL in", data))?.1;
    let has_common_copy = hazards.templates.values().any(|it| *it < fork && (!is_complete || copy.is_some()));
    if is_just_promoted && (lacks_common_wal || has_common_copy) {
        return Ok(Recovery::BeginsTooEarly);
    }
    if copy.is_none() && !is_complete {
        match search.advance(tools, job, primary)? {
            Ok(later) => copy = database_copies::unrepeatable(primary, later)?,
            Err(why) => return Ok(Recovery::Unproven(why)),
        }
    }
    Ok(copy.map_or(Recovery::Correct, |copy| Recovery::Unproven(describe_copy(copy))))
}

/// Returns whether data that was rewound or copied, and has not been started since, needs WAL that is not in the primary's history.
pub(super) fn is_past_fork(tools: &Tools, primary: &Primary<'_>, data: &Path) -> Result<bool, RejoinError> {
    let Some(begin) = begins_at(data) else { return Ok(false) };
    let control = ControlData::read(tools, data)?;
    let timeline = control.timeline.max(control.replayed_timeline);
    // A restored backup gets its history file from the archive.
    if local_history(data, timeline).is_none() {
        return Ok(false);
    }
    let theirs = primary.history(primary.position()?.0)?;
    let Some(fork) = histories::fork(&history_in(data, timeline)?, &theirs) else { return Ok(false) };
    // The control file of a base backup does not show where the backup ended.
    let end = match control.replayed > begin {
        true => control.replayed,
        false => end_of_wal(data, begin).map_err(at("could not read the WAL in", data))?.unwrap_or(begin),
    };
    if fork.at.is_some_and(|fork| end > fork) {
        return Ok(true);
    }
    // The primary may have chosen the same timeline ID as the source, at the same position.
    let last = Stretch { timeline: fork.line.timeline, from: fork.line.begin.max(begin), to: end };
    let file = data.join("pg_wal").join(file_name(last.timeline, last.from, control.segment_bytes));
    Ok(file.exists() && begins_alike(primary, &file, last, control.segment_bytes)? == Some(false))
}
