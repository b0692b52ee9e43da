//! Access to the operator's WAL archive, for WAL that neither server has any more. A seal and a freeze hide the operator's
//! `restore_command`.

use super::copy;
use super::error::{RejoinError, at};
use super::tools::Tools;
use crate::LocalWal;
use crate::archive::restore_tool::{NO_PREFETCH, destination, for_one_file};
use crate::format::wal_files::timeline_of_file;
use crate::{CommandEnd, StartOptions, run_command, shell_quote};
use pgfo_system::control_file::ControlFile;
use pgfo_system::restore_command::{hides_other, is_pgfos, original};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The file in the state directory that receives an archived segment for a check.
pub(super) const PROBE: &str = "rejoin.probe";
/// Timeout for fetching one file from the archive.
const FILE_MAX: Duration = Duration::from_secs(300);
const ASK_MAX: Duration = Duration::from_secs(10);

/// Receives a segment that is not verified yet. PostgreSQL removes a file with this name when it starts.
pub(super) const PART: &str = "pg_wal/xlogtemp.pgfo";

/// Durably makes [`PART`] the segment `name` of `data`. Returns false if it is not that whole segment.
pub(super) fn add_segment(data: &Path, name: &str) -> Result<bool, RejoinError> {
    let (wal, part) = (data.join("pg_wal"), data.join(PART));
    let add = || {
        let timeline = timeline_of_file(name).unwrap_or_default();
        if !LocalWal::open(data, ControlFile::read(data)?.system_id(), timeline)?
            .is_whole_segment(name, &part)?
        {
            return Ok(false);
        }
        File::open(&part)?.sync_all()?;
        // The segment must not be archived again after a promotion.
        copy::write(&wal.join(format!("archive_status/{name}.done")), b"")?;
        std::fs::rename(&part, wal.join(name))?;
        copy::flush_dir(&wal).map(|()| true)
    };
    add().map_err(at("could not write", &wal.join(name)))
}

/// A `restore_command`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Archive {
    command: String,
    /// PostgreSQL runs the command in the data directory, so the command may use paths relative to that directory.
    data_dir: PathBuf,
}

impl Archive {
    /// Returns the operator's `restore_command`, if there is one.
    pub(super) fn find(tools: &Tools, data_dir: &Path, spare: &Path) -> Result<Option<Self>, RejoinError> {
        let value = setting(tools, data_dir, "restore_command", None)?;
        let own = if hides_other(&value) {
            // To see the value from the other configuration files, query a directory that has no postgresql.auto.conf.
            let empty = spare.join("rejoin.empty");
            copy::make_dir(&empty).map_err(at("could not create", &empty))?;
            let value = setting(tools, data_dir, "restore_command", Some(&empty));
            copy::remove(&empty).map_err(at("could not remove", &empty))?;
            value?
        } else if is_pgfos(&value) {
            original(&value).unwrap_or_default()
        } else {
            value
        };
        Ok((!own.trim().is_empty()).then(|| Self { command: own, data_dir: data_dir.to_path_buf() }))
    }

    pub(super) fn command(&self) -> &str {
        &self.command
    }

    /// Adds a segment to the `pg_wal` of `data`, and returns whether the archive has delivered all of it.
    pub(super) fn fetch_segment(&self, tools: &Tools, name: &str, data: &Path) -> Result<bool, RejoinError> {
        let part = data.join(PART);
        copy::remove_file(&part).map_err(at("could not remove", &part))?;
        Ok(self.fetch(tools, name, &part) && add_segment(data, name)?)
    }

    /// Fetches one file, and returns whether the file arrived. An exit status of 0 without a file does not count.
    pub(super) fn fetch(&self, tools: &Tools, file: &str, into: &Path) -> bool {
        let path = shell_quote(&destination(&self.command, &self.data_dir, into));
        let line =
            for_one_file(&self.command).replace("%%", "\u{1}").replace("%f", file).replace("%p", &path);
        let line = line.replace("%r", "000000010000000000000000").replace('\u{1}', "%");
        let line = format!("cd {} || exit; {line}", shell_quote(&self.data_dir.display().to_string()));
        let report =
            tools.wait(async { run_command(&line, &[NO_PREFETCH], Instant::now() + FILE_MAX).await });
        let came = report.end == CommandEnd::Exited(0) && std::fs::metadata(into).is_ok_and(|m| m.len() > 0);
        if !came {
            let _half = std::fs::remove_file(into);
        }
        came
    }
}

/// Returns the operator's `restore_command` of a member whose PostgreSQL may be stopped. `spare` is a writable directory.
pub fn own_restore_command(
    bin_dir: &Path,
    data_dir: &Path,
    spare: &Path,
) -> Result<Option<String>, RejoinError> {
    Ok(Archive::find(&Tools::new(bin_dir)?, data_dir, spare)?.map(|archive| archive.command))
}

/// Returns the configured value of a member's setting. PostgreSQL does not have to be running.
pub fn own_setting(bin_dir: &Path, data_dir: &Path, name: &str) -> Result<String, RejoinError> {
    setting(&Tools::new(bin_dir)?, data_dir, name, None)
}

/// Returns the value of a setting from PostgreSQL's configuration files. PostgreSQL does not have to be running.
pub(super) fn setting(
    tools: &Tools,
    data_dir: &Path,
    name: &str,
    without_auto_conf: Option<&Path>,
) -> Result<String, RejoinError> {
    let found =
        tools.wait(async { StartOptions::find(tools.bin_dir(), data_dir, Instant::now() + ASK_MAX).await });
    let options = found.map_err(|e| RejoinError::Failed(e.to_string()))?;
    let file = options.config_file.unwrap_or_else(|| data_dir.join("postgresql.conf"));
    let dir = without_auto_conf.unwrap_or(data_dir).display().to_string();
    let (file, data) = (format!("config_file={}", file.display()), format!("data_directory={dir}"));
    let reported = tools.text("postgres", &["-D", &dir, "-C", name, "-c", &file, "-c", &data])?;
    Ok(reported.strip_suffix('\n').unwrap_or(&reported).to_owned())
}
