//! The files of the commit guard, a library that keeps a commit waiting for its standby although the wait is cancelled (Q16). A
//! missing library would block every login, so the setting that preloads it is in the same directory.

#[cfg(clippy)]
#[allow(dead_code, reason = "`build.rs` compiles this file, and only Clippy sees it as a module")]
mod library;
pub mod server;

use crate::format::values::{Type, list};
use crate::included::{self, COMMIT_GUARD};
use pgfo_system::os::if_there;
use rustix::fs::{StatVfsMountFlags, statvfs};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

pub const PRELOAD: &str = "session_preload_libraries";
/// Base backups and the backup tools skip names that begin with `pgsql_tmp`.
pub const DIRECTORY: &str = "pgsql_tmp.commit_guard";
const FILE: &str = "pgfo_commit_guard.so";
/// An empty file that was created when new sessions began to load the library.
const SINCE: &str = "since";
const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/libpgfo_commit_guard.so"));

/// The directory for the library on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitGuard(PathBuf);

impl CommitGuard {
    /// Returns the possible directories, best first.
    pub fn places(data_dir: &Path, log_dir: &Path) -> [Self; 2] {
        let beside_log = format!("{}.{DIRECTORY}", log_dir.file_name().unwrap_or_default().display());
        // The log directory itself may be moved or deleted while PostgreSQL runs.
        [data_dir.join(DIRECTORY), log_dir.with_file_name(beside_log)].map(Self)
    }

    pub fn directory(&self) -> &Path {
        &self.0
    }

    pub fn library(&self) -> PathBuf {
        self.0.join(FILE)
    }

    /// Returns the file that `postgresql.conf` has to include.
    pub fn settings(&self) -> PathBuf {
        self.0.join(COMMIT_GUARD)
    }

    /// Returns whether the file system is mounted without `noexec`.
    pub fn allows_libraries(&self) -> io::Result<bool> {
        Ok(!statvfs(self.0.with_file_name(""))?.f_flag.contains(StatVfsMountFlags::NOEXEC))
    }

    /// Writes the library of this release, and returns whether it has changed. Open sessions keep the one that they have.
    pub fn write_library(&self) -> io::Result<bool> {
        let mode = fs::metadata(self.0.with_file_name(""))?.mode() & 0o750;
        fs::DirBuilder::new().recursive(true).mode(mode).create(&self.0)?;
        included::write(&self.library(), LIBRARY)
    }

    /// Makes the next reload add the library to the operator's list. Returns whether the file has changed.
    pub fn preload(&self, operators: &str) -> io::Result<bool> {
        let own = pgfo_system::raw_text::decode(self.library().as_os_str().as_encoded_bytes());
        let libraries = joined(operators_libraries(operators).into_iter().chain([own]));
        included::write(&self.settings(), &included::content([(PRELOAD, libraries.as_str())]))
    }

    /// Makes the next reload end the preloading, and returns whether it was on. Logins need the library until that reload.
    pub fn withdraw(&self) -> io::Result<bool> {
        self.forget_since()?;
        Ok(if_there(fs::remove_file(self.settings()))?.is_some())
    }

    /// Returns since when new sessions have loaded the library, which they are known to do now.
    pub fn since(&self) -> io::Result<SystemTime> {
        fs::OpenOptions::new().append(true).create(true).open(self.0.join(SINCE))?.metadata()?.modified()
    }

    pub fn forget_since(&self) -> io::Result<()> {
        if_there(fs::remove_file(self.0.join(SINCE))).map(drop)
    }
}

/// Returns whether a value of `session_preload_libraries` names the library.
pub fn is_listed(value: &str) -> bool {
    list(PRELOAD, value).is_some_and(|all| all.iter().any(|it| is_library(it)))
}

/// Returns a setting's value as it would be without the library.
pub fn without_library(value: &str) -> String {
    if is_listed(value) { joined(operators_libraries(value)) } else { value.to_owned() }
}

fn is_library(name: &str) -> bool {
    Path::new(name).ends_with(FILE)
}

/// PostgreSQL loads no library of a list with a syntax error.
fn operators_libraries(value: &str) -> Vec<String> {
    list(PRELOAD, value).into_iter().flatten().filter(|it| !is_library(it)).collect()
}

fn joined(libraries: impl IntoIterator<Item = String>) -> String {
    let quoted: Vec<String> =
        libraries.into_iter().map(|it| format!("\"{}\"", it.replace('"', "\"\""))).collect();
    Type { name: PRELOAD, vartype: "string", unit: "" }.canonical(&quoted.join(","), "")
}
