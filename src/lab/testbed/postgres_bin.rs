//! Finds PostgreSQL's programs. This module must never choose a directory in which one of them is missing.

use super::error::{DemoError, Result};
use pgfo_postgres::{MAJOR_MIN, program_major};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The programs that a cluster needs. `pg_config` may name a directory that has only the client programs.
const NEEDED: [&str; 4] = ["initdb", "postgres", "pg_ctl", "pg_basebackup"];

/// The directory that holds PostgreSQL's programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostgresBin(PathBuf);

impl PostgresBin {
    /// Finds the programs. Uses `asked` if given, or else `$PGFO_POSTGRES_BIN`. Otherwise it searches the directory that
    /// `pg_config` reports, those of the Debian and RPM packages from the newest version down, and `$PATH`. `scripts/setup`
    /// searches the same places before anything is built.
    ///
    /// # Errors
    /// Returns an error if no directory has all programs of a supported version. The error lists the directories searched.
    pub fn find(asked: Option<&Path>) -> Result<Self> {
        let asked = asked.map(Path::to_path_buf);
        let asked = asked.or_else(|| std::env::var_os("PGFO_POSTGRES_BIN").map(PathBuf::from));
        let candidates = match asked {
            Some(dir) => vec![dir],
            None => candidates(),
        };
        match candidates.iter().find(|dir| is_usable(dir)) {
            Some(dir) => Ok(Self(dir.clone())),
            None => {
                let searched: Vec<String> = candidates.iter().map(|d| d.display().to_string()).collect();
                let searched = if searched.is_empty() { "PATH".to_owned() } else { searched.join(", ") };
                Err(DemoError::PostgresMissing { searched })
            }
        }
    }

    pub fn dir(&self) -> &Path {
        &self.0
    }

    /// Returns the path of one program.
    pub fn program(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

fn is_usable(dir: &Path) -> bool {
    NEEDED.iter().all(|name| dir.join(name).is_file())
        && program_major(&mut Command::new(dir.join("pg_ctl"))).is_some_and(|major| major >= MAJOR_MIN)
}

/// Returns the major version and the programs of each directory in `parent` whose name is `prefix` and a version.
fn versions_in(parent: &str, prefix: &str) -> Vec<(u32, PathBuf)> {
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            let version = entry.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()?;
            Some((version, entry.path().join("bin")))
        })
        .collect()
}

fn candidates() -> Vec<PathBuf> {
    let mut found = Vec::new();
    if let Ok(output) = Command::new("pg_config").arg("--bindir").output()
        && output.status.success()
    {
        found.push(PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()));
    }
    let mut packaged = [versions_in("/usr/lib/postgresql", ""), versions_in("/usr", "pgsql-")].concat();
    packaged.sort();
    found.extend(packaged.into_iter().rev().map(|(_, dir)| dir));
    let path = std::env::var_os("PATH").unwrap_or_default();
    for dir in std::env::split_paths(&path) {
        // A symbolic link on the PATH points into the directory that also has the other programs.
        if let Ok(real) = dir.join("initdb").canonicalize()
            && let Some(real_dir) = real.parent()
        {
            found.push(real_dir.to_path_buf());
        }
    }
    found.dedup();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_without_the_programs_is_refused_with_the_remedy() {
        let error = PostgresBin::find(Some(Path::new("/nonexistent/bin"))).unwrap_err().to_string();
        assert!(error.contains("/nonexistent/bin"), "{error}");
        assert!(error.contains("--postgres-bin"), "{error}");
    }
}
