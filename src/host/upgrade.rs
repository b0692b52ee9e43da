//! The files in which a member keeps a major upgrade. They are in the log directory, which neither version's data contains.

use anyhow::Context as _;
use pgfo_api::upgrade::Record;
use pgfo_system::os::{if_there, write_whole};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

/// `pgfo.service` sets this variable to a file. `pgfo-upgrade.path` starts its unit while that file exists.
pub const TRIGGER_VARIABLE: &str = "PGFO_UPGRADE_TRIGGER";
/// The files in the run directory: the lock that a running step holds, its request, and its outcome.
pub const LOCK: &str = "upgrade.lock";
pub const REQUEST: &str = "upgrade.step";
pub const OUTCOME: &str = "upgrade.outcome";

pub fn record_file(log_dir: &Path) -> PathBuf {
    log_dir.join("upgrade.json")
}

/// Returns the directory for the logs and the scripts of `pg_upgrade`.
pub fn work_directory(log_dir: &Path) -> PathBuf {
    log_dir.join("upgrade")
}

/// Returns the file with which the primary describes its new data directory to the standbys.
pub fn bundle_file(log_dir: &Path) -> PathBuf {
    work_directory(log_dir).join("bundle")
}

/// Returns the record of the upgrade in which the member takes part.
pub fn record(log_dir: &Path) -> anyhow::Result<Option<Record>> {
    let record: Option<Record> = read(&record_file(log_dir))?;
    let is_known = record.as_ref().is_none_or(|it| it.pgfo_upgrade == Record::VERSION);
    anyhow::ensure!(
        is_known,
        "a newer release of pgfo has begun a major upgrade: install that release again"
    );
    Ok(record)
}

/// Reads a JSON file, if it exists.
pub fn read<T: DeserializeOwned>(file: &Path) -> anyhow::Result<Option<T>> {
    let failed = || format!("could not read {}", file.display());
    let bytes = if_there(pgfo_system::limited::read(file)).with_context(failed)?;
    // The parser's own message could quote a command with a password.
    bytes
        .map(|bytes| serde_json::from_slice(&bytes).ok().context("it is malformed").with_context(failed))
        .transpose()
}

pub fn write(file: &Path, value: &impl Serialize, mode: u32) -> anyhow::Result<()> {
    write_whole(file, &serde_json::to_vec_pretty(value)?, mode)
        .with_context(|| format!("could not write {}", file.display()))
}
