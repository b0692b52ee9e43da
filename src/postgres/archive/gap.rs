//! The files that a failover may leave out of the archive (A1). A standby marks each segment and each timeline history file that it
//! streams as archived. After its promotion, PostgreSQL therefore never archives what the former primary had not archived yet. A
//! restore stops at a missing or incomplete segment, and its search for the newest timeline stops at the first number without a
//! history file.
//!
//! pgfo runs `archive_command` for these files itself. Marking them `.ready` instead would block PostgreSQL's archiver
//! permanently if the command refuses a segment that the archive already has.

mod audit;

use super::commands::{Archive, Found};
use crate::format::wal_files::{
    history_name, is_segment_name, parse_history, segment_name, segment_start, timeline_of_file,
};
use crate::wal::timelines::read_history;
use pgfo_events::{Lsn, Timeline};
use pgfo_system::finding::{Check, Finding};
use pgfo_system::os::{if_there, write_whole};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Holds copies of the segments until they are archived: the checkpoint after the promotion may recycle the originals.
const COPIES: &str = "pg_wal/pgfo_unarchived";
/// At most this many segments are copied, read back, or attempted without success, in one round.
const ROUND_MAX: usize = 64;
/// A round begins no further attempt after this long, so that its result is stored and reported.
const ROUND_TIME_MAX: Duration = Duration::from_secs(30);
/// If a working archive refuses a segment this many times, the archive already has the segment.
const REFUSALS_OF_A_DUPLICATE: usize = 3;
/// A copy is made only while the file system keeps room for this many more segments.
const ROOM_SEGMENTS: u64 = 16;
/// The maximum length of the list of segments.
const MISSING_MAX: usize = 100_000;

/// What this member knows about the archive. It is stored in the data directory, where other members read it through SQL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchiveGap {
    /// On a standby: the primary had archived all WAL before this position.
    pub archived_before: Option<Lsn>,
    /// The segments and history files that the archive may lack, oldest first. A history file sorts before its timeline's segments.
    pub missing: Vec<String>,
    /// The segments of the last gap that are in the archive now.
    pub archived: Vec<String>,
    /// Why the last attempt left segments missing.
    pub failure: Option<String>,
    /// On a standby: the files that the primary has yet to archive. They stay missing after a failover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<String>,
    /// The newest file that a base backup or the operator has made unnecessary. No file up to it is verified again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dismissed: Option<String>,
    /// The segments before this position have been read back from the archive, or are listed as missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_before: Option<Lsn>,
}

impl ArchiveGap {
    /// The file's name in the data directory.
    pub const FILE: &str = "pgfo.archive.json";

    /// Reads the stored state. Returns the empty state if the file does not exist.
    pub fn load(data_dir: &Path) -> io::Result<Self> {
        let Some(text) = if_there(pgfo_system::limited::read(data_dir.join(Self::FILE)))? else {
            return Ok(Self::default());
        };
        Ok(serde_json::from_slice(&text)?)
    }

    /// Stores the state, and removes the copies that are no longer needed. The operator may have dismissed files since the state was
    /// read, and those stay dismissed.
    pub fn save(mut self, data_dir: &Path) -> io::Result<Self> {
        static WRITER: Mutex<()> = Mutex::new(());
        let _exclusive = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
        let stored = Self::load(data_dir)?;
        self.dismissed = self.dismissed.max(stored.dismissed.clone());
        for names in [&mut self.missing, &mut self.inherited] {
            names.retain(|name| Some(name) > self.dismissed.as_ref());
        }
        self.failure.take_if(|_| self.missing.is_empty());
        if self != stored {
            write_whole(&data_dir.join(Self::FILE), &serde_json::to_vec_pretty(&self)?, 0o600)?;
        }
        match self.remove_copies(data_dir) {
            // An attempt to archive is adding a file, and saves the state at its end.
            Err(why) if why.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(self),
            removed => removed.map(|()| self),
        }
    }

    /// Removes the copies of segments that are not missing.
    fn remove_copies(&self, data_dir: &Path) -> io::Result<()> {
        let copies = data_dir.join(COPIES);
        if self.missing.is_empty() {
            return if_there(fs::remove_dir_all(copies)).map(drop);
        }
        for entry in if_there(fs::read_dir(copies))?.into_iter().flatten() {
            let entry = entry?;
            if !entry.file_type()?.is_dir()
                && !self.missing.iter().any(|name| entry.file_name() == name.as_str())
            {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Returns how far a primary has archived, given its WAL position and its oldest segment that is waiting to be archived.
    pub fn progress(written: Lsn, oldest_ready: Option<&str>, segment_bytes: u64) -> Lsn {
        let ready = oldest_ready.and_then(|name| segment_start(name, segment_bytes));
        ready.unwrap_or(Lsn(written.0 - written.0 % segment_bytes))
    }

    /// Leaves out the WAL before a completed base backup, which begins in `segment`. That WAL was archived, and may have expired since.
    pub fn skip_before_backup(&mut self, segment: &str, segment_bytes: u64) {
        let start = segment_start(segment, segment_bytes);
        self.archived_before = self.archived_before.and(self.archived_before.max(start));
        self.verified_before = self.verified_before.and(self.verified_before.max(start));
    }

    /// After the promotion to `timeline`, lists the complete segments before the fork and the history files that were not known to be
    /// archived.
    pub fn open(&mut self, data_dir: &Path, timeline: Timeline, segment_bytes: u64) {
        let Some(from) = self.archived_before.take() else { return };
        self.missing.append(&mut self.inherited);
        let ends = parse_history(&read_history(data_dir, timeline).unwrap_or_default());
        let Some((_, fork)) = ends.last() else { return };
        self.verified_before = self.verified_before.min(Some(*fork));
        let names = (from.0 / segment_bytes..fork.0 / segment_bytes).take(MISSING_MAX);
        let names = names.map(|number| archived_name(&ends, timeline, number, segment_bytes));
        // PostgreSQL archives a history file before any segment of its timeline. A restore also needs the skipped numbers.
        let known = ends.iter().find(|(_, end)| *end >= from).map_or(timeline, |(line, _)| *line);
        let names = names.chain((known.0..timeline.0).skip(1).map(|number| history_name(Timeline(number))));
        // PostgreSQL itself archives the files that it has marked `.ready`.
        self.missing.extend(names.filter(|name| !status_file(data_dir, name, "ready").exists()));
        self.missing.sort_unstable();
        self.missing.dedup();
        self.archived.clear();
    }

    /// Records that the archive has `last` and every earlier segment of the same timeline, because PostgreSQL archives segments
    /// in sequence. A later timeline was archived by another primary, which never had the gap. The archive also has the files `filled`.
    pub fn note_archived_by(&mut self, last: &str, filled: &[String]) {
        let covered = |name: &mut String| {
            is_segment_name(last) && name.get(..8) == last.get(..8) && name.as_str() <= last
                || filled.contains(name)
        };
        self.archived.extend(self.missing.extract_if(.., covered));
    }

    /// Copies the oldest missing segments to a directory where checkpoints cannot recycle them.
    pub fn keep_copies(&self, archive: &Archive) -> io::Result<()> {
        let mut kept = 0;
        for name in &self.missing {
            kept += usize::from(keep_copy(archive, name)?);
            if kept == ROUND_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Tries once to archive the missing files.
    pub async fn fill(&mut self, archive: &Archive) {
        let (mut failures, began, earlier) =
            (Vec::<(String, Failed)>::new(), Instant::now(), self.archived.len());
        for name in self.missing.clone() {
            if failures.len() == ROUND_MAX || began.elapsed() >= ROUND_TIME_MAX {
                break;
            }
            match attempt(archive, &name).await {
                Ok(()) => self.note_archived(&name),
                Err(failed) => failures.push((name, failed)),
            }
        }
        let own_history = status_file(&archive.data_dir, &history_name(archive.timeline), "done");
        for (name, _) in failures.iter().filter(|(_, failed)| failed.by_command && !archive.is_readable()) {
            // If a working archive keeps refusing a file, it already has that file. An accepted segment says nothing about an
            // earlier timeline, whose gap a former primary could not fill either.
            let is_later = |other: &String| other.get(..8) == name.get(..8) && other > name;
            if self.archived[earlier..].iter().any(is_later) || !is_segment_name(name) && own_history.exists()
            {
                for _ in 0..REFUSALS_OF_A_DUPLICATE {
                    if attempt(archive, name).await.is_ok() {
                        break;
                    }
                }
                self.note_archived(name);
            }
        }
        self.failure =
            failures.into_iter().find(|(name, _)| self.missing.contains(name)).map(|(_, failed)| failed.why);
    }

    /// Returns whether a file belongs to a later timeline than the primary's, such as that of a drill. It must stay out of the archive.
    pub fn is_abandoned(name: &str, primary: Timeline) -> bool {
        timeline_of_file(name) > Some(primary)
    }

    /// Forgets the missing files, and returns them.
    pub fn dismiss(&mut self) -> Vec<String> {
        self.dismissed = self.missing.iter().chain(&self.inherited).chain(&self.dismissed).max().cloned();
        (self.failure, self.inherited) = (None, Vec::new());
        std::mem::take(&mut self.missing)
    }

    fn note_archived(&mut self, name: &str) {
        self.missing.retain(|missing| missing != name);
        self.archived.push(name.to_owned());
    }

    /// On a former primary, marks the segments that its successor has archived as done, and returns whether other segments are
    /// still waiting. Otherwise, after another promotion, its archiver would archive them again, and a command that refuses
    /// existing files would block the archiver. Every primary takes care of the earlier history files itself.
    pub fn mark_archived(&self, data_dir: &Path, primary: Timeline) -> io::Result<bool> {
        let histories = (2..primary.0).map(|number| history_name(Timeline(number)));
        for name in self.archived.iter().filter(|name| is_segment_name(name)).cloned().chain(histories) {
            if_there(fs::rename(
                status_file(data_dir, &name, "ready"),
                status_file(data_dir, &name, "done"),
            ))?;
        }
        Ok(crate::readiness::unarchived(data_dir).is_some())
    }

    /// Returns the finding for `pgfo status`, if segments are still missing after an attempt.
    pub fn finding(data_dir: &Path) -> Option<Finding> {
        let gap = Self::load(data_dir).ok()?;
        let (first, last, why) = (gap.missing.first()?, gap.missing.last()?, gap.failure.as_ref()?);
        let what = format!(
            "the WAL archive may lack {} files, {first} to {last}, so point-in-time recovery would stop \
             there ({why})",
            gap.missing.len()
        );
        let remedy = "pgfo keeps trying, so repair archive_command if it fails; if the \
             files are gone, take a new base backup, or run `pgfo acknowledge --archive`";
        Some(Finding::new(Check::ArchiveGap, what, remedy))
    }
}

/// Returns the name of a segment in the history of `timeline`. A segment in which a timeline ends is archived under the next timeline.
fn archived_name(ends: &[(Timeline, Lsn)], timeline: Timeline, number: u64, segment_bytes: u64) -> String {
    let line = ends.iter().find(|(_, end)| end.0 >= (number + 1) * segment_bytes);
    segment_name(line.map_or(timeline, |(line, _)| *line), Lsn(number * segment_bytes), segment_bytes)
}

/// Why a segment is still missing.
struct Failed {
    why: String,
    /// Whether `archive_command` ran and failed.
    by_command: bool,
}

/// Succeeds if the archive has the file afterwards.
async fn attempt(archive: &Archive, name: &str) -> Result<(), Failed> {
    let failed = |why: String| Failed { why, by_command: false };
    // If the archive cannot be read now, it is still better to archive the file. The verification of the archive reports the error.
    let found = archive.look_up(name).await.unwrap_or(Found::Unknown);
    if found == Found::Intact {
        return Ok(());
    }
    let (data_dir, of, file) = (&archive.data_dir, archive.clone(), name.to_owned());
    let kept = tokio::task::spawn_blocking(move || keep_copy(&of, &file)).await.map_err(io::Error::other);
    kept.and_then(|kept| kept).map_err(|why| failed(format!("could not copy {name}: {why}")))?;
    let path = format!("{COPIES}/{name}");
    let copy = archive.prove_intact(name, &path).await.map_err(failed)?;
    let copy = match (found, copy) {
        // The operator's command might overwrite the file, which can be the only copy of another history.
        (Found::Damaged, Ok(_)) if archive.has_part_of(name, &path).await => {
            Err(format!("{name} is damaged in the archive, which has only a part of this member's copy: move it out of the archive"))
        }
        (Found::Damaged, Ok(_)) => Err(format!(
            "{name} is damaged in the archive, or another cluster has written it: pgfo archives this member's copy once the name is free, \
             but a copy of a cluster must not use the original's archive"
        )),
        (Found::Damaged, _) => {
            Err(format!("{name} is damaged in the archive, and this member has no intact copy"))
        }
        (_, Err(Found::Damaged)) => Err(format!("{name} is damaged in pg_wal")),
        (_, Err(_)) => Err(format!("{name} is no longer in pg_wal")),
        _ if archive.archive_command.is_empty() => {
            Err(format!("archive_command is not set; the files are in {COPIES}"))
        }
        (_, Ok(copy)) => Ok(copy),
    }
    .map_err(failed)?;
    // With `archive-async`, pgBackRest pushes only the files that are marked as ready in their directory.
    let statuses = data_dir.join(COPIES).join("archive_status");
    let ready = statuses.join(format!("{name}.ready"));
    let unmarked = |why: io::Error| failed(format!("could not change {}: {why}", ready.display()));
    tokio::fs::create_dir_all(&statuses).await.map_err(unmarked)?;
    tokio::fs::write(&ready, "").await.map_err(unmarked)?;
    let archived = archive.push(copy).await;
    tokio::fs::remove_file(&ready).await.map_err(unmarked)?;
    archived.map_err(|why| Failed { why: format!("{why} for {name}"), by_command: true })?;
    // A command may succeed because a file of that name exists, or drop the file.
    if found == Found::Absent && matches!(archive.look_up(name).await, Ok(Found::Absent | Found::Damaged)) {
        return Err(failed(format!("archive_command succeeded, but {name} cannot be restored")));
    }
    Ok(())
}

/// Returns the content of the history file `name`, if this member knows it.
fn history_text(archive: &Archive, name: &str) -> Option<String> {
    let timeline = timeline_of_file(name).filter(|timeline| history_name(*timeline) == name)?;
    archive
        .own_history(timeline)
        .or_else(|| read_history(&archive.data_dir, timeline).filter(|text| !text.is_empty()))
}

/// Makes sure that there is a copy of a file; returns false if this member no longer has it.
fn keep_copy(archive: &Archive, name: &str) -> io::Result<bool> {
    let data_dir = &archive.data_dir;
    let (source, copies) = (data_dir.join("pg_wal").join(name), data_dir.join(COPIES));
    let (copy, partial) = (copies.join(name), copies.join("partial"));
    if copy.try_exists()? {
        return Ok(true);
    }
    let create = || {
        std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(&copies)
    };
    if !is_segment_name(name) {
        let Some(text) = history_text(archive, name) else { return Ok(false) };
        return create().and_then(|()| write_whole(&copy, text.as_bytes(), 0o600)).map(|()| true);
    }
    let Some(segment) = if_there(fs::metadata(&source))? else { return Ok(false) };
    let disk = rustix::fs::statvfs(data_dir.join("pg_wal"))?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < ROOM_SEGMENTS * segment.len() {
        return Err(io::ErrorKind::StorageFull.into());
    }
    create()?;
    // PostgreSQL renames a segment before it overwrites it, so the copy is intact if the name still exists afterwards.
    if if_there(fs::copy(&source, &partial))?.is_none() || !source.try_exists()? {
        return Ok(false);
    }
    fs::File::open(&partial)?.sync_all()?;
    fs::rename(partial, copy).map(|()| true)
}

fn status_file(data_dir: &Path, name: &str, status: &str) -> PathBuf {
    data_dir.join(format!("pg_wal/archive_status/{name}.{status}"))
}

#[cfg(test)]
mod tests;
