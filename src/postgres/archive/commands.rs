//! Runs the operator's `restore_command` and `archive_command` from the daemon. As under PostgreSQL, they run in the data directory,
//! have its environment, and get a path relative to it.

use super::restore_tool::{NO_PREFETCH, for_one_file, has_failed};
use crate::command::{CommandEnd, CommandReport, run_command};
use crate::format::expand::shell_quote;
use crate::format::shell::simple_commands;
use crate::format::wal_files::{history_name, is_segment_name, parse_history, timeline_of_file};
use crate::processes::process::Postmaster;
use crate::wal::store::LocalWal;
use crate::wal::timelines::read_history;
use pgfo_events::{Lsn, SystemId, Timeline};
use pgfo_system::os::if_there;
use pgfo_system::proc;
use pgfo_system::raw_text::os_string;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for one file.
const SEGMENT_MAX: Duration = Duration::from_secs(60);
const HISTORY_MAX: Duration = Duration::from_secs(10);
/// The largest `wal_segment_size`.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// The variables by which systemd talks to the postmaster itself.
const OF_THE_UNIT: [&str; 3] = ["NOTIFY_SOCKET", "INVOCATION_ID", "JOURNAL_STREAM"];

/// The WAL archive, as the local PostgreSQL reaches it. An empty command is not set.
#[derive(Clone)]
pub struct Archive {
    pub data_dir: PathBuf,
    pub archive_command: String,
    pub restore_command: String,
    pub system_id: SystemId,
    /// The primary's timeline.
    pub timeline: Timeline,
}

/// What a restore would find under the name of a segment or a timeline history file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    Intact,
    Absent,
    /// The file is incomplete or corrupt, or belongs to another cluster or history.
    Damaged,
    /// This host has no means to read the archive.
    Unknown,
}

/// The proof that a local file has what a restore needs under this name.
pub(crate) struct IntactFile<'a> {
    name: &'a str,
    path: &'a str,
}

impl Archive {
    /// Returns whether this host can read the archive: with `restore_command`, or at a local path in `archive_command`.
    pub fn is_readable(&self) -> bool {
        !self.restore_command.is_empty() || self.directory().is_some()
    }

    /// Returns the command that copies a file out of the archive. A process, unlike a thread, can be ended when it hangs.
    pub(crate) fn read_command(&self) -> Option<String> {
        let copy = |dir: PathBuf| format!("cp {}%f %p", shell_quote(&dir.display().to_string()));
        Some(self.restore_command.clone()).filter(|it| !it.is_empty()).or_else(|| self.directory().map(copy))
    }

    fn directory(&self) -> Option<PathBuf> {
        // Only the last step counts, because a later step may move or compress the file.
        let words = simple_commands(&self.archive_command).pop()?;
        let (is_copy, target) =
            (["cp", "/bin/cp", "/usr/bin/cp"].contains(&words.first()?.as_str()), words.last()?);
        let path = target.strip_suffix("%f").unwrap_or(target);
        let is_plain = path.starts_with('/') && path.ends_with('/') && !path.contains(['%', '$', '`']);
        (is_copy && is_plain).then(|| os_string(path).into())
    }

    /// Reads a file of the archive, and verifies its content.
    ///
    /// # Errors
    /// Returns an error if the command timed out, could not be run or did not reach the archive, or the file could not be read.
    pub async fn look_up(&self, name: &str) -> Result<Found, String> {
        if self.restore_command.is_empty() {
            let Some(directory) = self.directory() else { return Ok(Found::Unknown) };
            return self.examine(name, directory.join(name)).await;
        }
        match fetch(&self.data_dir, &self.restore_command, name).await? {
            None => Ok(Found::Absent),
            // A command that decompresses fails in the middle of a truncated file.
            Some(fetched) if !fetched.has_succeeded => Ok(Found::Damaged),
            Some(fetched) => self.examine(name, fetched.path.clone()).await,
        }
    }

    /// Returns whether the archived file is a shortened copy of the one at `path` in the data directory. That proves who has written it.
    pub(crate) async fn has_part_of(&self, name: &str, path: &str) -> bool {
        let Some(command) = self.read_command() else { return false };
        let Ok(fetched) = fetch(&self.data_dir, &command, name).await else { return false };
        let Some(fetched) = fetched else { return true };
        let (archived, own) = (fetched.path.clone(), self.data_dir.join(path));
        let read = |file| pgfo_system::limited::read_at_most(file, SEGMENT_BYTES_MAX);
        let Ok((archived, own)) = tokio::task::spawn_blocking(move || (read(archived), read(own))).await
        else {
            return false;
        };
        matches!((archived, own), (Ok(archived), Ok(own)) if archived.len() < own.len() && own.starts_with(&archived))
    }

    /// Verifies that the file at `path` has what a restore needs from the file `name`.
    pub(crate) async fn examine(&self, name: &str, path: PathBuf) -> Result<Found, String> {
        let (this, file) = (self.clone(), name.to_owned());
        let examining = tokio::task::spawn_blocking(move || -> io::Result<Found> {
            let Some(timeline) = timeline_of_file(&file) else { return Ok(Found::Unknown) };
            if !path.try_exists()? {
                return Ok(Found::Absent);
            }
            let is_intact = if is_segment_name(&file) {
                LocalWal::open_to_verify(&this.data_dir, this.system_id, timeline, &path)?
                    .is_whole_segment(&file, &path)?
            } else {
                // A restore only needs to find the file of a timeline that is not an ancestor.
                let archived = parse_history(&String::from_utf8_lossy(&pgfo_system::limited::read(&path)?));
                this.own_history(timeline).is_none_or(|own| parse_history(&own) == archived)
            };
            Ok(if is_intact { Found::Intact } else { Found::Damaged })
        });
        let examined = tokio::time::timeout(SEGMENT_MAX, examining).await.map_err(io::Error::from);
        examined.and_then(|joined| joined?).map_err(|why| format!("could not verify {name}: {why}"))
    }

    /// Returns the history file of the primary's timeline or of an ancestor. The file of a timeline begins with its parent's.
    pub(crate) fn own_history(&self, timeline: Timeline) -> Option<String> {
        let text = read_history(&self.data_dir, self.timeline).filter(|text| !text.is_empty())?;
        if timeline == self.timeline {
            return Some(text);
        }
        Some(format!("{}\n", text[..text.find(&format!("\n{}\t", timeline.0))?].trim_end()))
    }

    /// Verifies the file at `path` in the data directory, and returns what it is unless it is intact.
    pub(crate) async fn prove_intact<'a>(
        &self,
        name: &'a str,
        path: &'a str,
    ) -> Result<Result<IntactFile<'a>, Found>, String> {
        let found = self.examine(name, self.data_dir.join(path)).await?;
        Ok(if found == Found::Intact { Ok(IntactFile { name, path }) } else { Err(found) })
    }

    pub(crate) async fn push(&self, IntactFile { name: file, path }: IntactFile<'_>) -> Result<(), String> {
        let report = run(&self.data_dir, &self.archive_command, file, path, SEGMENT_MAX).await;
        if report.end == CommandEnd::Exited(0) { Ok(()) } else { Err(failure("archive_command", &report)) }
    }
}

/// Returns the entries of a timeline's history file in the WAL archive, or `None` if the archive does not have the file.
///
/// # Errors
/// Returns an error if the command timed out, could not be run or did not reach the archive. The result is then unknown.
pub async fn archived_history(
    data_dir: &Path,
    restore_command: &str,
    timeline: Timeline,
) -> Result<Option<Vec<(Timeline, Lsn)>>, String> {
    let fetched =
        fetch(data_dir, restore_command, &history_name(timeline)).await?.filter(|it| it.has_succeeded);
    let text = fetched
        .map(|file| pgfo_system::limited::read(&file.path))
        .transpose()
        .map_err(|why| why.to_string())?;
    Ok(text.map(|text| parse_history(&String::from_utf8_lossy(&text))))
}

/// Returns what the command has written, unless that is nothing. Some commands leave an empty file if the archive has none, or exit
/// with 0 then.
async fn fetch(data_dir: &Path, command: &str, file: &str) -> Result<Option<Fetched>, String> {
    fetch_within(data_dir, command, file, if is_segment_name(file) { SEGMENT_MAX } else { HISTORY_MAX }).await
}

pub(crate) async fn fetch_within(
    data_dir: &Path,
    command: &str,
    file: &str,
    within: Duration,
) -> Result<Option<Fetched>, String> {
    // The file of an earlier fetch is removed in the background.
    static FETCHES: AtomicU64 = AtomicU64::new(0);
    let path = format!("pg_wal/pgfo_probe.{}.{file}", FETCHES.fetch_add(1, Ordering::Relaxed));
    let mut fetched = Fetched { path: data_dir.join(&path), has_succeeded: false };
    let (command, begun) = (&for_one_file(command), Instant::now());
    let report = run(data_dir, command, file, &path, within).await;
    let CommandEnd::Exited(code @ 0..=125) = report.end else {
        return Err(failure("restore_command", &report));
    };
    if has_failed(command, code) {
        let no_file = history_name(Timeline(u32::MAX));
        if file == no_file {
            return Err(failure("restore_command", &report));
        }
        // If the archive answers another request, the failure is due to this file.
        Box::pin(fetch_within(data_dir, command, &no_file, within.saturating_sub(begun.elapsed()))).await?;
    }
    fetched.has_succeeded = code == 0;
    let found = if_there(std::fs::metadata(&fetched.path)).map_err(|why| why.to_string())?;
    Ok(found.is_some_and(|file| file.len() > 0).then_some(fetched))
}

async fn run(data_dir: &Path, command: &str, file: &str, path: &str, within: Duration) -> CommandReport {
    let expand = |part: &str| part.replace("%f", file).replace("%p", path).replace("%r", &"0".repeat(24));
    let command = command.split("%%").map(expand).collect::<Vec<_>>().join("%");
    let directory = data_dir.display().to_string();
    let line = format!("cd {} || exit 126\n{command}", shell_quote(&directory));
    let (deadline, data_dir) = (Instant::now() + within, data_dir.to_owned());
    let inherited = tokio::time::timeout_at(
        deadline,
        tokio::task::spawn_blocking(move || environment_of_server(&data_dir)),
    );
    // A command that lacks a variable fails, and that failure is reported.
    let inherited = inherited.await.ok().and_then(|joined| joined.ok()?).unwrap_or_default();
    let inherited = inherited
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .filter(|(name, _)| !OF_THE_UNIT.contains(name));
    let environment: Vec<_> = inherited.chain([("PGDATA", directory.as_str()), NO_PREFETCH]).collect();
    run_command(&line, &environment, deadline).await
}

/// Returns the variables of the running postmaster, which often hold the archive's address and credentials.
fn environment_of_server(data_dir: &Path) -> Option<Vec<(String, String)>> {
    proc::environment(Postmaster::open(data_dir).ok()?.pid()).ok()
}

fn failure(setting: &str, report: &CommandReport) -> String {
    let how = match report.end {
        CommandEnd::Exited(code) => format!("exited with {code}"),
        CommandEnd::Signalled(signal) => format!("was killed by signal {signal}"),
        CommandEnd::TimedOut => "timed out".to_owned(),
        CommandEnd::NotStarted(code) => format!("could not be started (system error {code})"),
    };
    // The output is left out: it may repeat the command line, which can hold a password.
    format!("{setting} {how}")
}

/// Removes a fetched file, also when the caller is cancelled.
pub(crate) struct Fetched {
    pub(crate) path: PathBuf,
    has_succeeded: bool,
}

impl Drop for Fetched {
    fn drop(&mut self) {
        // The disk may hang. Usually nothing was fetched, and a file that stays does no harm.
        let path = std::mem::take(&mut self.path);
        let _detached = std::thread::Builder::new().spawn(move || std::fs::remove_file(path));
    }
}
