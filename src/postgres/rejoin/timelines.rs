//! Prevents a starting standby from following archived timelines that the cluster never had (E13). At startup, PostgreSQL
//! follows the newest timeline whose history file it finds in the archive or in `pg_wal`. The daemon restores the operator's
//! `restore_command` once the standby is streaming.

use super::archive::{Archive, PROBE};
use super::controldata::{ControlData, FRESH};
use super::error::{RejoinError, at};
use super::histories::{self, Stretch};
use super::plan::{begins_at, missing};
use super::primary::Primary;
use super::timeline_identity::begins_alike;
use super::tools::Tools;
use super::{Job, copy, settings};
use crate::{StartOptions, archived_history, history_name, local_history, remove_unused_histories};
use pgfo_events::{Lsn, Timeline};
use pgfo_system::restore_command::{is_pgfos, limited_to};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const ASK_MAX: Duration = Duration::from_secs(10);
const RESTORE_COMMAND: &str = "restore_command";
const HISTORY_BYTES_MAX: u64 = 1 << 20;

/// Copies the primary's history files into the data, and limits the archive to the primary's timelines. This runs after a
/// rejoin or a clone.
pub(super) fn adopt_those_of_primary(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
) -> Result<(), RejoinError> {
    let (data, (newest, _)) = (&job.data_dir, primary.position()?);
    let archive = Archive::find(tools, data, &job.state_dir)?;
    let first = first_timeline(tools, data)?;
    // PostgreSQL counts upward from the data's timeline, and stops at the first ID without a history file.
    for timeline in (first.0.max(2)..=newest.0).map(Timeline) {
        let name = history_name(timeline);
        let path = data.join("pg_wal").join(&name);
        match (primary.read_wal(&name, 0, HISTORY_BYTES_MAX)?, &archive) {
            (Some(text), _) => copy::write(&path, &text).map_err(at("could not write", &path))?,
            // Without the file, PostgreSQL stays on the previous timeline, and the rejoin reports that the standby is not
            // streaming.
            (None, Some(archive)) if !path.exists() => _ = archive.fetch(tools, &name, &path),
            (None, _) => {}
        }
    }
    for timeline in (newest.0 + 1..).map(Timeline) {
        let path = data.join("pg_wal").join(history_name(timeline));
        if !path.exists() {
            break;
        }
        copy::remove_file(&path).map_err(at("could not remove", &path))?;
    }
    limit_archive(tools, job, primary)
}

/// Limits the archive to the primary's timelines. Another server may have archived WAL under one of their IDs, and recovery prefers
/// the archive to `pg_wal`, so rewound data could replay the WAL that was just undone.
pub(super) fn limit_archive(tools: &Tools, job: &Job, primary: &Primary<'_>) -> Result<(), RejoinError> {
    let data = &job.data_dir;
    let Some(archive) = Archive::find(tools, data, &job.state_dir)? else { return Ok(()) };
    let ((newest, now), first) = (primary.position()?, first_timeline(tools, data)?);
    let segment_bytes = ControlData::read(tools, data)?.segment_bytes;
    let history = primary.history(newest)?;
    let mut lines: Vec<_> = history.iter().map(|line| line.timeline).collect();
    let begin = begins_at(data).unwrap_or(now);
    for stretch in histories::past(&history, Lsn(0), now) {
        let is_replayed = stretch.timeline >= first || stretch.to > begin;
        // The archive may be unreachable now, so a timeline that was copied from its start is excluded without a comparison.
        let is_copied = stretch.from > begin
            && data
                .join("pg_wal")
                .join(histories::file_name(stretch.timeline, stretch.from, segment_bytes))
                .exists()
            && missing(primary, &history, stretch.from, now, segment_bytes)?.is_none();
        if is_copied
            || stretch.timeline.0 > 1 && is_replayed && is_foreign(tools, job, primary, &archive, stretch)?
        {
            lines.retain(|timeline| *timeline != stretch.timeline);
        }
    }
    let in_auto_conf = settings::get(data, RESTORE_COMMAND)?;
    let from_other_file =
        in_auto_conf.is_none_or(|value| pgfo_system::restore_command::is_of_other_file(&value));
    settings::set(data, &[(RESTORE_COMMAND, Some(&limited_to(&lines, archive.command(), from_other_file)))])
}

/// Returns whether the archive has another server's timeline under the ID of this timeline of the primary.
fn is_foreign(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    archive: &Archive,
    whole: Stretch,
) -> Result<bool, RejoinError> {
    let (data, timeline) = (&job.data_dir, whole.timeline);
    let archived = tools.wait(archived_history(data, archive.command(), timeline));
    // PostgreSQL archives a history file before any segment of its timeline.
    let Ok(Some(archived)) = archived else { return Ok(false) };
    if local_history(data, timeline).is_some_and(|local| local != archived) {
        return Ok(true);
    }
    // Two promotions at the same position write the same history file.
    let (segment_bytes, probe) = (ControlData::read(tools, data)?.segment_bytes, job.state_dir.join(PROBE));
    if !archive.fetch(tools, &histories::file_name(timeline, whole.from, segment_bytes), &probe) {
        return Ok(false);
    }
    let is_same = begins_alike(primary, &probe, whole, segment_bytes);
    copy::remove_file(&probe).map_err(at("could not remove", &probe))?;
    Ok(is_same? == Some(false))
}

/// Returns the timeline on which recovery begins.
pub(super) fn first_timeline(tools: &Tools, data: &Path) -> Result<Timeline, RejoinError> {
    let path = data.join(FRESH);
    let label = pgfo_system::os::if_there(pgfo_system::limited::read_to_string(&path))
        .map_err(at("could not read", &path))?;
    let of_label =
        |label: String| label.lines().find_map(|line| line.strip_prefix("START TIMELINE: ")?.parse().ok());
    let control = ControlData::read(tools, data)?.timeline;
    Ok(label.and_then(of_label).map_or(control, |number| control.min(Timeline(number))))
}

/// Disables the archive until the daemon has determined the primary's timeline. This runs before every other start of a
/// standby. A backup that is not consistent yet is left unchanged, because it may need the archive before it can accept
/// connections.
///
/// # Errors
/// Returns an error if the data or the configuration cannot be read or changed.
pub fn close_archive_for_start(bin_dir: &Path, data: &Path) -> Result<(), RejoinError> {
    if data.join(FRESH).exists() || data.join("recovery.signal").exists() {
        return Ok(());
    }
    let tools = Tools::new(bin_dir)?;
    let control = ControlData::read(&tools, data)?;
    if control.restores_backup {
        return Ok(());
    }
    let found = tools.wait(async { StartOptions::find(bin_dir, data, Instant::now() + ASK_MAX).await });
    let file = found.map_err(|why| RejoinError::Failed(why.to_string()))?.config_file;
    let file = format!("config_file={}", file.unwrap_or_else(|| data.join("postgresql.conf")).display());
    // `postgres` allows root to query a setting only if -C is the first option.
    let command =
        tools.text("postgres", &["-C", RESTORE_COMMAND, "-D", &data.display().to_string(), "-c", &file])?;
    if pgfo_system::restore_command::is_limited(&command) {
        return Ok(());
    }
    let keep = control.timeline.max(control.replayed_timeline);
    remove_unused_histories(data, keep).map_err(at("could not remove timeline history files in", data))?;
    if command.trim().is_empty() || is_pgfos(&command) {
        return Ok(());
    }
    crate::guard::shut_archive(data).map_err(at("could not change restore_command in", data))
}
