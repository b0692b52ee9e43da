//! Checks, from the files alone, whether this member's PostgreSQL instance can run in `data_directory` (I2). A member that is
//! configured with the wrong directory can neither be the primary nor fence. This module never changes a file.

use super::keys::Postgres;
use pgfo_postgres::program_major;
use pgfo_postgres::rejoin::noted_in;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

/// Maximum number of bytes read from `PG_VERSION`, and from the file that names Debian's data directory.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// A problem with the data directory.
pub(super) struct Doubt {
    pub(super) problem: String,
    pub(super) remedy: String,
    /// Whether the problem is permanent. An empty directory is not: cloning can fill it while the daemon runs.
    pub(super) for_good: bool,
}

/// Checks the data directory and the programs that belong to it. A rejoin records in `state_dir` that it has moved the data
/// aside.
pub(super) fn doubts(postgres: &Postgres, state_dir: &Path) -> Vec<Doubt> {
    let data = &postgres.data_directory;
    let doubt = |problem: String, remedy: &str| Doubt { problem, remedy: remedy.to_owned(), for_good: false };
    let Ok(metadata) = std::fs::metadata(data) else { return Vec::new() };
    if !metadata.is_dir() {
        let problem = format!("{data:?} is not a directory");
        let remedy = "specify the directory that `SHOW data_directory` reports".to_owned();
        return vec![Doubt { problem, remedy, for_good: true }];
    }
    let mut found = Vec::new();
    let own = rustix::process::geteuid();
    if !own.is_root() && metadata.uid() != own.as_raw() {
        let problem = format!(
            "{data:?} is owned by user {}, but pgfo is running as user {}",
            metadata.uid(),
            own.as_raw()
        );
        found.push(doubt(problem, "run the daemon and its guard as the user that PostgreSQL runs as"));
    }
    let version = match read(&data.join("PG_VERSION")) {
        Ok(version) => version.trim().to_owned(),
        Err(e) if e.kind() == ErrorKind::NotFound => {
            // A rejoin leaves the configuration files in place. The daemon must be able to start, because the rejoin asks it
            // for the current primary.
            found.push(match noted_in(state_dir).exists() {
                true => doubt(
                    format!("a rejoin has moved the data out of {data:?}"),
                    "if no rejoin is running, run `pgfo rejoin` to resume it",
                ),
                false => without_version(data),
            });
            return found;
        }
        // A wrong owner has already been reported above.
        Err(_) => return found,
    };
    let programs = program_major(&mut Command::new(postgres.bin_directory.join("pg_controldata")));
    if let Some(programs) = programs.filter(|programs| programs.to_string() != version) {
        let problem = format!(
            "{data:?} was initialized by PostgreSQL {version}, but bin_directory contains the programs of PostgreSQL {programs}"
        );
        found.push(doubt(problem, "after a major upgrade, update both data_directory and bin_directory"));
    }
    if let Some(stale) = pgfo_postgres::guard::identity::stale_lock(data) {
        found
            .push(doubt(stale, "make sure that PostgreSQL is not running there, then remove postmaster.pid"));
    }
    found
}

/// Describes a directory that has no `PG_VERSION`.
fn without_version(data: &Path) -> Doubt {
    let settings = read(&data.join("postgresql.conf"));
    // Only a data directory has this file. It keeps its settings while it awaits a copy.
    if let Some(settings) = settings.ok().filter(|_| !data.join("postgresql.auto.conf").exists()) {
        let named = settings.lines().find_map(|line| {
            let value = line.trim().strip_prefix("data_directory")?.trim_start().trim_start_matches('=');
            value.trim_start().strip_prefix('\'')?.split('\'').next().map(str::to_owned)
        });
        let remedy = match named {
            Some(directory) => {
                format!("use the data directory that its postgresql.conf specifies: {directory:?}")
            }
            None => "specify the directory that `SHOW data_directory` reports".to_owned(),
        };
        let problem = format!("{data:?} contains PostgreSQL's configuration, not its data");
        return Doubt { problem, remedy, for_good: true };
    }
    let empty = std::fs::read_dir(data).is_ok_and(|mut entries| entries.next().is_none());
    let what = if empty { "is empty" } else { "is not a data directory: it has no PG_VERSION file" };
    Doubt {
        problem: format!("{data:?} {what}"),
        remedy: "clone this member, or specify the directory that `SHOW data_directory` reports".to_owned(),
        for_good: false,
    }
}

fn read(path: &Path) -> std::io::Result<String> {
    let text = pgfo_system::limited::read_at_most(path, TEXT_BYTES_MAX)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debians_configuration_directory_is_named_with_the_data_it_leads_to() {
        let dir = tempfile::tempdir().unwrap();
        let conf = "# data_directory = 'ConfigDir'\ndata_directory = '/var/lib/postgresql/15/main'\t\t# use data in another directory\n";
        std::fs::write(dir.path().join("postgresql.conf"), conf).unwrap();
        let doubt = without_version(dir.path());
        assert!(
            doubt.for_good && doubt.remedy.contains("\"/var/lib/postgresql/15/main\""),
            "{}",
            doubt.remedy
        );
    }

    #[test]
    fn a_directory_that_is_yet_to_be_filled_is_no_error() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!without_version(dir.path()).for_good);
        std::fs::write(dir.path().join("backup_label"), "START WAL LOCATION").unwrap();
        assert!(!without_version(dir.path()).for_good);
    }
}
