//! Runs the operator's `restore_command` and `archive_command` from the daemon. As under PostgreSQL, they run in the data directory
//! and get a path relative to it.

use super::command::{CommandEnd, CommandReport, run_command};
use super::expand::shell_quote;
use super::promotion::parse_history;
use super::timelines::history_name;
use pgfo_events::{Lsn, Timeline};
use pgfo_system::os::if_there;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for one file.
const SEGMENT_MAX: Duration = Duration::from_secs(60);
const HISTORY_MAX: Duration = Duration::from_secs(10);

/// Returns whether the WAL archive has a segment.
pub(super) async fn archive_has(data_dir: &Path, restore_command: &str, file: &str) -> Result<bool, String> {
    Ok(fetch(data_dir, restore_command, file, SEGMENT_MAX).await?.is_some())
}

/// Returns the entries of a timeline's history file in the WAL archive, or `None` if the archive does not have the file.
///
/// # Errors
/// Returns an error if the command timed out or could not be run. The result is then unknown.
pub async fn archived_history(
    data_dir: &Path,
    restore_command: &str,
    timeline: Timeline,
) -> Result<Option<Vec<(Timeline, Lsn)>>, String> {
    let fetched = fetch(data_dir, restore_command, &history_name(timeline), HISTORY_MAX).await?;
    let text =
        fetched.map(|file| pgfo_system::limited::read(&file.0)).transpose().map_err(|why| why.to_string())?;
    Ok(text.map(|text| parse_history(&String::from_utf8_lossy(&text))))
}

async fn fetch(
    data_dir: &Path,
    command: &str,
    file: &str,
    within: Duration,
) -> Result<Option<Fetched>, String> {
    let path = format!("pg_wal/pgfo_probe.{file}");
    let fetched = Fetched(data_dir.join(&path));
    let report = run(data_dir, command, file, &path, within).await;
    match report.end {
        // Some commands exit with 0 although they fetched nothing.
        CommandEnd::Exited(0) => {
            let found = if_there(std::fs::metadata(&fetched.0)).map_err(|why| why.to_string())?;
            Ok(found.is_some_and(|file| file.len() > 0).then_some(fetched))
        }
        CommandEnd::Exited(1..=125) => Ok(None),
        _ => Err(failure("restore_command", &report)),
    }
}

/// Archives the file at `path` under the name `file`.
pub(super) async fn archive_file(
    data_dir: &Path,
    command: &str,
    file: &str,
    path: &str,
) -> Result<(), String> {
    let report = run(data_dir, command, file, path, SEGMENT_MAX).await;
    if report.end == CommandEnd::Exited(0) { Ok(()) } else { Err(failure("archive_command", &report)) }
}

async fn run(data_dir: &Path, command: &str, file: &str, path: &str, within: Duration) -> CommandReport {
    let expand = |part: &str| part.replace("%f", file).replace("%p", path).replace("%r", &"0".repeat(24));
    let command = command.split("%%").map(expand).collect::<Vec<_>>().join("%");
    let directory = data_dir.display().to_string();
    let line = format!("cd {} || exit 126\n{command}", shell_quote(&directory));
    run_command(&line, &[("PGDATA", &directory)], Instant::now() + within).await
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
struct Fetched(std::path::PathBuf);

impl Drop for Fetched {
    fn drop(&mut self) {
        // The disk may hang. Usually nothing was fetched, and a file that stays does no harm.
        let path = std::mem::take(&mut self.0);
        let _detached = std::thread::Builder::new().spawn(move || std::fs::remove_file(path));
    }
}
