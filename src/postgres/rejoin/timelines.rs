//! Prevents a starting standby from following archived timelines that the cluster never had (E13). At startup, PostgreSQL
//! follows the newest timeline whose history file it finds in the archive or in `pg_wal`. The daemon restores the operator's
//! `restore_command` once the standby is streaming.

use super::archive::Archive;
use super::controldata::ControlData;
use super::error::{RejoinError, at};
use super::plan::FRESH;
use super::primary::Primary;
use super::tools::Tools;
use super::{Job, copy, settings};
use crate::{StartOptions, archived_history, history_name, local_history, remove_unused_histories};
use pgfo_events::Timeline;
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
    // PostgreSQL counts upward from the data's timeline, and stops at the first ID without a history file.
    for timeline in (first_timeline(tools, data)?.0.max(2)..=newest.0).map(Timeline) {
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
    let Some(archive) = archive else { return Ok(()) };
    let mut lines: Vec<_> = primary.history(newest)?.iter().map(|line| line.timeline).collect();
    if newest.0 > 1 {
        // The archive may contain another server's timeline under the primary's timeline ID.
        let archived = tools.wait(archived_history(data, archive.command(), newest));
        if archived.is_ok_and(|archived| archived.is_some() && archived != local_history(data, newest)) {
            lines.pop();
        }
    }
    let in_auto_conf = settings::get(data, RESTORE_COMMAND)?;
    let from_other_file =
        in_auto_conf.is_none_or(|value| pgfo_system::restore_command::is_of_other_file(&value));
    settings::set(data, &[(RESTORE_COMMAND, Some(&limited_to(&lines, archive.command(), from_other_file)))])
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
