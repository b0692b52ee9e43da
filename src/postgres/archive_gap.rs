//! The WAL segments that a failover may leave out of the archive (A1). A standby marks each segment that it streams as
//! archived. After its promotion, PostgreSQL therefore never archives the segments that the former primary had not archived
//! yet.
//!
//! pgfo runs `archive_command` for these segments itself. Marking them `.ready` instead would block PostgreSQL's archiver
//! permanently if the command refuses a segment that the archive already has.

use super::archive_commands::{archive_file, archive_has};
use super::format::shell::simple_commands;
use super::promotion::{parse_history, read_history};
use super::timelines::{is_segment_name, segment_name, segment_start};
use pgfo_events::{Lsn, Timeline};
use pgfo_system::finding::{Check, Finding};
use pgfo_system::os::{if_there, write_whole};
use pgfo_system::raw_text::os_string;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Holds copies of the segments until they are archived: the checkpoint after the promotion may recycle the originals.
const COPIES: &str = "pg_wal/pgfo_unarchived";
/// At most this many segments are copied, or attempted without success, in one round.
const ROUND_MAX: usize = 64;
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
    /// The segments that the archive may lack, oldest first.
    pub missing: Vec<String>,
    /// The segments of the last gap that are in the archive now.
    pub archived: Vec<String>,
    /// Why the last attempt left segments missing.
    pub failure: Option<String>,
    /// On a standby: the segments that the primary has failed to archive. They stay missing after a failover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<String>,
}

/// The archive commands of the local PostgreSQL. An empty string means that the command is not set.
pub struct ArchiveCommands {
    pub archive: String,
    pub restore: String,
}

impl ArchiveCommands {
    /// Returns whether this host is known to lack an archived segment. Without `restore_command`, that is known only if
    /// `archive_command` names a local path for it.
    pub async fn lacks(&self, data_dir: &Path, name: &str) -> Result<bool, String> {
        if !self.restore.is_empty() {
            return archive_has(data_dir, &self.restore, name).await.map(|has| !has);
        }
        let commands = simple_commands(&self.archive);
        let is_copy = |words: &&Vec<String>| {
            words.first().is_some_and(|program| ["cp", "/bin/cp", "/usr/bin/cp"].contains(&program.as_str()))
        };
        // A later step may move or compress the file.
        let target = commands.last().filter(is_copy).and_then(|words| words.last());
        let Some(directory) = target.map(|path| path.strip_suffix("%f").unwrap_or(path)) else {
            return Ok(false);
        };
        if !directory.starts_with('/') || directory.contains(['%', '$', '`']) || !directory.ends_with('/') {
            return Ok(false);
        }
        let path = Path::new(&os_string(directory)).join(name);
        tokio::fs::try_exists(path).await.map(|exists| !exists).map_err(|why| why.to_string())
    }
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

    /// Stores the state, and removes the copies that are no longer needed.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        write_whole(&data_dir.join(Self::FILE), &serde_json::to_vec_pretty(self)?, 0o600)?;
        self.remove_copies(data_dir)
    }

    /// Removes the copies of segments that are not missing.
    pub fn remove_copies(&self, data_dir: &Path) -> io::Result<()> {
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

    /// Records how far the primary has archived, given its WAL position and its oldest segment that is waiting to be archived.
    pub fn note_primary(&mut self, written: Lsn, oldest_ready: Option<&str>, segment_bytes: u64) {
        let ready = oldest_ready.and_then(|name| segment_start(name, segment_bytes));
        self.archived_before = Some(ready.unwrap_or(Lsn(written.0 - written.0 % segment_bytes)));
    }

    /// After the promotion to `timeline`, lists the complete segments before the fork that were not known to be archived.
    pub fn open(&mut self, data_dir: &Path, timeline: Timeline, segment_bytes: u64) {
        let Some(from) = self.archived_before.take() else { return };
        self.missing.append(&mut self.inherited);
        let ends = parse_history(&read_history(data_dir, timeline).unwrap_or_default());
        let Some((_, fork)) = ends.last() else { return };
        let name = |number: u64| {
            // A segment in which a timeline ends is archived under the next timeline.
            let (line, _) = ends.iter().find(|(_, end)| end.0 >= (number + 1) * segment_bytes)?;
            Some(segment_name(*line, Lsn(number * segment_bytes), segment_bytes))
        };
        let names = (from.0 / segment_bytes..fork.0 / segment_bytes).take(MISSING_MAX).filter_map(name);
        // PostgreSQL itself archives the segments that it has marked `.ready`.
        self.missing.extend(names.filter(|name| !status_file(data_dir, name, "ready").exists()));
        self.missing.sort_unstable();
        self.missing.dedup();
        self.archived.clear();
    }

    /// Records that the archive has `last` and every earlier segment of the same timeline, because PostgreSQL archives segments
    /// in sequence. A later timeline was archived by another primary, which never had the gap.
    pub fn note_archived_through(&mut self, last: &str) {
        let covered = |name: &mut String| {
            is_segment_name(last) && name.get(..8) == last.get(..8) && name.as_str() <= last
        };
        self.archived.extend(self.missing.extract_if(.., covered));
    }

    /// Copies the oldest missing segments to a directory where checkpoints cannot recycle them.
    pub fn keep_copies(&self, data_dir: &Path) -> io::Result<()> {
        let mut kept = 0;
        for name in &self.missing {
            kept += usize::from(keep_copy(data_dir, name)?);
            if kept == ROUND_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Tries once to archive the missing segments.
    pub async fn fill(&mut self, data_dir: &Path, commands: &ArchiveCommands) {
        let (mut failed, mut refused, mut accepted) = (0, Vec::<String>::new(), false);
        self.failure = None;
        for name in self.missing.clone() {
            match attempt(data_dir, commands, &name).await {
                Ok(()) => {
                    self.note_archived(&name);
                    if !std::mem::replace(&mut accepted, true) && commands.restore.is_empty() {
                        // The archive works. If it keeps refusing an earlier segment, it already has that segment. This
                        // says nothing about an earlier timeline, whose gap a former primary could not fill either.
                        refused.retain(|older| older.get(..8) == name.get(..8));
                        for older in refused.drain(..) {
                            for _ in 0..REFUSALS_OF_A_DUPLICATE {
                                if attempt(data_dir, commands, &older).await.is_ok() {
                                    break;
                                }
                            }
                            self.note_archived(&older);
                        }
                    }
                }
                Err(Failed { why, by_command }) => {
                    self.failure = Some(why);
                    refused.extend(by_command.then_some(name));
                    failed += 1;
                    if failed == ROUND_MAX {
                        break;
                    }
                }
            }
        }
        if self.missing.is_empty() {
            self.failure = None;
        }
    }

    /// Forgets the missing segments, and returns them.
    pub fn dismiss(&mut self) -> Vec<String> {
        (self.failure, self.inherited) = (None, Vec::new());
        std::mem::take(&mut self.missing)
    }

    fn note_archived(&mut self, name: &str) {
        self.missing.retain(|missing| missing != name);
        self.archived.push(name.to_owned());
    }

    /// On a former primary, marks the segments that its successor has archived as done, and returns whether other segments are
    /// still waiting. Otherwise, after another promotion, its archiver would archive them again, and a command that refuses
    /// existing files would block the archiver.
    pub fn mark_archived(&self, data_dir: &Path) -> io::Result<bool> {
        for name in self.archived.iter().filter(|name| is_segment_name(name)) {
            if_there(fs::rename(status_file(data_dir, name, "ready"), status_file(data_dir, name, "done")))?;
        }
        Ok(super::readiness::unarchived(data_dir).is_some())
    }

    /// Returns the finding for `pgfo status`, if segments are still missing after an attempt.
    pub fn finding(data_dir: &Path) -> Option<Finding> {
        let gap = Self::load(data_dir).ok()?;
        let (first, last, why) = (gap.missing.first()?, gap.missing.last()?, gap.failure.as_ref()?);
        let what = format!(
            "the WAL archive may lack {} segments from before the failover, {first} to {last}, so point-in-time \
             recovery would stop there ({why})",
            gap.missing.len()
        );
        let remedy = "pgfo keeps trying; if they are gone, take a new base backup, or run `pgfo acknowledge --archive`";
        Some(Finding::new(Check::ArchiveGap, what, remedy))
    }
}

/// Why a segment is still missing.
struct Failed {
    why: String,
    /// Whether `archive_command` ran and failed.
    by_command: bool,
}

/// Succeeds if the archive has the segment afterwards.
async fn attempt(data_dir: &Path, commands: &ArchiveCommands, name: &str) -> Result<(), Failed> {
    let failed = |why: String| Failed { why, by_command: false };
    if !commands.restore.is_empty() && archive_has(data_dir, &commands.restore, name).await == Ok(true) {
        return Ok(());
    }
    let (dir, file): (PathBuf, String) = (data_dir.into(), name.into());
    let kept = tokio::task::spawn_blocking(move || keep_copy(&dir, &file)).await.map_err(io::Error::other);
    match kept.and_then(|kept| kept) {
        Ok(true) => {}
        Ok(false) => return Err(failed(format!("{name} is no longer in pg_wal"))),
        Err(why) => return Err(failed(format!("could not copy {name}: {why}"))),
    }
    if commands.archive.is_empty() {
        return Err(failed(format!("archive_command is not set; the segments are in {COPIES}")));
    }
    // With `archive-async`, pgBackRest pushes only the files that are marked as ready in their directory.
    let statuses = data_dir.join(COPIES).join("archive_status");
    let ready = statuses.join(format!("{name}.ready"));
    let unmarked = |why: io::Error| failed(format!("could not change {}: {why}", ready.display()));
    tokio::fs::create_dir_all(&statuses).await.map_err(unmarked)?;
    tokio::fs::write(&ready, "").await.map_err(unmarked)?;
    let archived = archive_file(data_dir, &commands.archive, name, &format!("{COPIES}/{name}")).await;
    tokio::fs::remove_file(&ready).await.map_err(unmarked)?;
    archived.map_err(|why| Failed { why, by_command: true })
}

/// Makes sure that there is a copy of a segment; returns false if PostgreSQL has already recycled it.
fn keep_copy(data_dir: &Path, name: &str) -> io::Result<bool> {
    let (source, copies) = (data_dir.join("pg_wal").join(name), data_dir.join(COPIES));
    let (copy, partial) = (copies.join(name), copies.join("partial"));
    if copy.try_exists()? {
        return Ok(true);
    }
    let Some(segment) = if_there(fs::metadata(&source))? else { return Ok(false) };
    let disk = rustix::fs::statvfs(data_dir.join("pg_wal"))?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < ROOM_SEGMENTS * segment.len() {
        return Err(io::ErrorKind::StorageFull.into());
    }
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(&copies)?;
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
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refused_segment_counts_as_a_duplicate_only_on_the_timeline_of_an_accepted_one() {
        let names = ["000000010000000000000004", "000000020000000000000005", "000000020000000000000006"];
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pg_wal")).unwrap();
        for name in names {
            fs::write(dir.path().join("pg_wal").join(name), "WAL").unwrap();
        }
        let mut gap = ArchiveGap { missing: names.map(str::to_owned).into(), ..ArchiveGap::default() };
        let commands = ArchiveCommands { archive: format!("test %f = {}", names[2]), restore: String::new() };
        gap.fill(dir.path(), &commands).await;
        assert_eq!(gap.missing, names[..1]);
        assert!(gap.failure.is_some());
    }
}
