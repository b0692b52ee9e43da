//! The options with which a stopped PostgreSQL instance is started again. Its configuration file may be outside its data
//! directory. This module must never reuse options that were meant for one start only, such as `pg_upgrade`'s `fsync=off`.

use crate::command::{CommandEnd, run_command};
use crate::format::expand::shell_quote;
use crate::format::files::DEBIAN_CLUSTERS;
use pgfo_system::os::if_there;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for `postgres -C`, which only reads a few files.
const ASK_MAX: Duration = Duration::from_secs(5);
/// The options of the last start that are kept: the file locations, and the settings that a standby needs at least as high as
/// its primary.
const KEPT: [&str; 8] = [
    "hba_file",
    "ident_file",
    "hosts_file",
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_transactions",
    "max_locks_per_transaction",
];

const LAST_START: &str = "postmaster.opts";
/// The saved options of the last normal start. A start that admits only pgfo must not be the model for the next start.
const START_BEFORE: &str = "postmaster.opts.pgfo";
/// The `pg_hba.conf` of a start that admits only pgfo. Such a start is recognized by this name in its options.
pub const ALONE: &str = "pgfo.alone.hba";

/// Saves the options of the last start of the PostgreSQL instance in `data_dir`, before a start that admits only pgfo.
pub fn keep_last_start(data_dir: &Path) -> io::Result<()> {
    let (last, before) = (data_dir.join(LAST_START), data_dir.join(START_BEFORE));
    match if_there(pgfo_system::limited::read_to_string(&last))? {
        Some(text) if !text.contains(ALONE) => std::fs::rename(last, before),
        _ => Ok(()),
    }
}

/// Restores the options that [`keep_last_start`] saved.
pub fn restore_last_start(data_dir: &Path) -> io::Result<()> {
    match if_there(std::fs::rename(data_dir.join(START_BEFORE), data_dir.join(LAST_START)))? {
        Some(()) => Ok(()),
        None => if_there(std::fs::remove_file(data_dir.join(LAST_START))).map(drop),
    }
}

/// Returns whether the next start has no setting on its command line. The running postmaster may still have those of another
/// failover manager.
pub fn starts_without_settings(data_dir: &Path) -> bool {
    has_no_settings(&last_command_line(data_dir))
}

/// Like [`starts_without_settings`], for the text of `postmaster.opts`.
pub fn has_no_settings(options: &str) -> bool {
    matches!(words(options).collect::<Vec<_>>()[..], ["-D", _, "-c", file] if file.starts_with("config_file="))
}

/// Returns a row if the server has settings from its command line, and [`READ_OPTIONS`] is permitted.
pub(crate) const MAY_READ_OPTIONS: &str = "SELECT 1 FROM pg_catalog.pg_settings WHERE source = 'command line' \
 AND pg_catalog.has_function_privilege('pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)', 'EXECUTE') LIMIT 1";
pub(crate) const READ_OPTIONS: &str = "SELECT coalesce(pg_catalog.encode(pg_catalog.pg_read_binary_file('postmaster.opts', 0, 65536, true), 'escape'), '')";

/// Returns the command line of the last normal start, or an empty string if there is none.
fn last_command_line(data_dir: &Path) -> String {
    let read = |name| pgfo_system::limited::read_to_string(data_dir.join(name)).ok();
    let last = read(LAST_START).filter(|text| !text.contains(ALONE));
    last.or_else(|| read(START_BEFORE)).unwrap_or_default()
}

/// The options that PostgreSQL needs in addition to its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartOptions {
    /// The configuration file, or `None` if it is in the data directory. `pg_rewind` takes it as `--config-file`.
    pub config_file: Option<PathBuf>,
    /// The settings from the command line of the last start.
    settings: Vec<(String, String)>,
}

/// Why the configuration file of the data directory is not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoConfigFile {
    #[error(
    "{}/postgresql.conf does not exist, and neither postmaster.opts nor {DEBIAN_CLUSTERS} names a configuration file for this \
     data directory: set start_command in [postgres], such as \"sudo systemctl start postgresql\"",
    data_dir.display()
)]
    Missing { data_dir: PathBuf },
    #[error("PostgreSQL did not read {} in time: check its disk, and try again", file.display())]
    TimedOut { file: PathBuf },
}

impl StartOptions {
    /// Finds out how the PostgreSQL instance in `data_dir` was last started. If that is unknown, searches for its configuration
    /// file.
    pub async fn find(bin_dir: &Path, data_dir: &Path, deadline: Instant) -> Result<Self, NoConfigFile> {
        let last = last_command_line(data_dir);
        let (named, settings) = last_start(&last);
        let deadline = deadline.min(Instant::now() + ASK_MAX);
        let mut invalid = None;
        if let Some(file) = named.filter(|file| file.is_absolute() && !same(file.parent(), data_dir)) {
            match belongs(bin_dir, &file, data_dir, data_dir, deadline).await? {
                Some(true) => return Ok(Self { config_file: Some(file), settings }),
                Some(false) => {}
                None => invalid = Some(file).filter(|file| file.exists()),
            }
        }
        if data_dir.join("postgresql.conf").exists() {
            return Ok(Self { config_file: None, settings });
        }
        // While the data is being copied or rewound, it is in another directory, and so is its version file.
        let versions = match pgfo_system::limited::read_to_string(data_dir.join("PG_VERSION")) {
            Ok(version) => vec![Path::new(DEBIAN_CLUSTERS).join(version.trim())],
            Err(_) => entries(Path::new(DEBIAN_CLUSTERS)),
        };
        let instances = versions.iter().flat_map(|version| entries(version));
        let mut files: Vec<_> = instances.map(|instance| instance.join("postgresql.conf")).collect();
        files.sort();
        for file in files {
            // If the file sets no data directory, the file's own directory counts as the data directory.
            let beside = file.parent().unwrap_or(data_dir).to_path_buf();
            if belongs(bin_dir, &file, &beside, data_dir, deadline).await? == Some(true) {
                return Ok(Self { config_file: Some(file), settings });
            }
        }
        // PostgreSQL rejects that file, and reports the reason itself when it is started.
        let invalid = invalid.map(|file| Self { config_file: Some(file), settings });
        invalid.ok_or_else(|| NoConfigFile::Missing { data_dir: data_dir.to_path_buf() })
    }

    /// Returns the arguments of `postgres` for the next start, based only on the last start, because the configuration may be
    /// invalid by now. With `all`, every option is repeated; otherwise only those that pgfo's own start keeps.
    pub(crate) fn arguments_of_last_start(data_dir: &Path, all: bool) -> Vec<OsString> {
        let last = last_command_line(data_dir);
        let (named, settings) = last_start(&last);
        let file = named.filter(|file| file.is_absolute() && file.exists());
        let file = file.unwrap_or_else(|| data_dir.join("postgresql.conf"));
        let mut arguments: Vec<OsString> = match all {
            true if last.contains('"') => words(&last).map(OsString::from).collect(),
            true => Vec::new(),
            false => settings.iter().flat_map(|(n, v)| ["-c".into(), format!("{n}={v}").into()]).collect(),
        };
        // With `-D` naming a directory of configuration files, `hba_file` and `ident_file` default to that directory.
        let by_directory = all && !last.contains("config_file") && !last.contains("config-file");
        arguments.extend([
            "-D".into(),
            file.parent().filter(|_| by_directory).unwrap_or(data_dir).into(),
            "-c".into(),
            format!("config_file={}", file.display()).into(),
        ]);
        arguments
    }

    /// Returns a setting that the command line of the last start had, if it is one of those that are kept.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Returns the options as one shell string for `pg_ctl -o`, or an empty string if there are none.
    pub fn for_pg_ctl(&self) -> String {
        let file = self.config_file.iter().map(|f| ("config_file", f.display().to_string()));
        let others = self.settings.iter().map(|(name, value)| (name.as_str(), value.clone()));
        let options: Vec<_> =
            file.chain(others).map(|(n, v)| format!("-c {}", shell_quote(&format!("{n}={v}")))).collect();
        options.join(" ")
    }

    /// Returns the name of Debian's unit for this instance, if its configuration is in Debian's location.
    pub fn debian_unit(&self) -> Option<String> {
        let directory = self.config_file.as_ref()?.parent()?.strip_prefix(DEBIAN_CLUSTERS).ok()?;
        let mut parts = directory.iter().filter_map(|part| part.to_str());
        let (version, cluster) = (parts.next()?, parts.next()?);
        Some(format!("postgresql@{version}-{cluster}"))
    }
}

/// Returns whether a configuration file belongs to `data_dir`, or `None` if PostgreSQL rejects the file. PostgreSQL itself is
/// asked, because the file may include other files.
async fn belongs(
    bin_dir: &Path,
    file: &Path,
    start_dir: &Path,
    data_dir: &Path,
    deadline: Instant,
) -> Result<Option<bool>, NoConfigFile> {
    let quoted = |path: &Path| shell_quote(&path.display().to_string());
    let line = format!(
        "{} -C data_directory -D {} -c config_file={} 2>/dev/null",
        quoted(&bin_dir.join("postgres")),
        quoted(start_dir),
        quoted(file)
    );
    let report = run_command(&line, &[], deadline).await;
    let reported = report.output_tail.trim_end_matches('\n');
    Ok(match report.end {
        CommandEnd::Exited(0) => Some(same(Some(Path::new(reported)), data_dir)),
        CommandEnd::Exited(_) => None,
        CommandEnd::Signalled(_) | CommandEnd::NotStarted(_) => Some(false),
        CommandEnd::TimedOut => return Err(NoConfigFile::TimedOut { file: file.to_owned() }),
    })
}

/// Returns the entries of a directory, or an empty list if it does not exist.
fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Returns whether both paths refer to the same directory.
fn same(one: Option<&Path>, other: &Path) -> bool {
    let identity = |path: &Path| std::fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    one.and_then(identity).is_some_and(|one| identity(other) == Some(one))
}

/// Returns the options in `postmaster.opts`: `PROGRAM "OPTION" "OPTION"…`, where nothing is escaped.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let line = text.lines().next().unwrap_or_default();
    let options = line.split_once(" \"").map_or("", |(_, options)| options.trim_end().trim_end_matches('"'));
    options.split("\" \"")
}

/// Returns the configuration file and the settings that `postmaster.opts` names.
fn last_start(text: &str) -> (Option<PathBuf>, Vec<(String, String)>) {
    let mut words = words(text);
    let (mut file, mut settings) = (None, Vec::new());
    while let Some(word) = words.next() {
        let setting = match (word, word.strip_prefix("--").or_else(|| word.strip_prefix("-c"))) {
            ("-D", _) => {
                file = file.or_else(|| words.next().map(|dir| Path::new(dir).join("postgresql.conf")));
                continue;
            }
            ("-c", _) => words.next().unwrap_or_default(),
            (_, Some(setting)) => setting,
            _ => continue,
        };
        let Some((name, value)) = setting.split_once('=') else { continue };
        let name = name.replace('-', "_").to_ascii_lowercase();
        if name == "config_file" {
            file = Some(PathBuf::from(value));
        } else if KEPT.contains(&name.as_str()) {
            settings.push((name, value.to_owned()));
        }
    }
    (file, settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_check_does_not_select_another_configuration() {
        let (bin, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        pgfo_system::os::write_whole(&bin.path().join("postgres"), b"#!/bin/sh\nsleep 60\n", 0o700).unwrap();
        let file = bin.path().join("postgresql.conf");
        let last_start = format!("postgres \"-c\" \"config_file={}\"\n", file.display());
        std::fs::write(data.path().join("postmaster.opts"), last_start).unwrap();
        std::fs::write(data.path().join("postgresql.conf"), "").unwrap();
        let found =
            StartOptions::find(bin.path(), data.path(), Instant::now() + Duration::from_millis(100)).await;
        assert_eq!(found.err(), Some(NoConfigFile::TimedOut { file }));
    }

    #[test]
    fn the_last_start_reports_files_and_sizes_alone() {
        let debian = "/usr/lib/postgresql/15/bin/postgres \"-D\" \"/var/lib/postgresql/15/main\" \"-c\" \"config_file=/etc/postgresql/15/main/postgresql.conf\"\n";
        assert_eq!(
            last_start(debian),
            (Some(PathBuf::from("/etc/postgresql/15/main/postgresql.conf")), vec![])
        );
        let upgrade = "/b/postgres \"-D\" \"/d d\" \"-p\" \"50432\" \"-b\" \"-c\" \"fsync=off\" \"-c\" \"max-connections=500\" \"--Hba-File=/e/h b\"\n";
        let kept = [("max_connections", "500"), ("hba_file", "/e/h b")].map(|(n, v)| (n.into(), v.into()));
        assert_eq!(last_start(upgrade), (Some(PathBuf::from("/d d/postgresql.conf")), kept.to_vec()));
        assert_eq!(last_start(""), (None, vec![]));
        let options = StartOptions { config_file: Some("/e e/p.conf".into()), settings: kept.to_vec() };
        assert_eq!(
            options.for_pg_ctl(),
            "-c 'config_file=/e e/p.conf' -c max_connections=500 -c 'hba_file=/e/h b'"
        );
    }

    #[test]
    fn a_start_for_pgfo_alone_is_no_example() {
        let dir = tempfile::tempdir().unwrap();
        let (data, last) = (dir.path(), dir.path().join(LAST_START));
        std::fs::write(&last, "postgres \"-c\" \"config_file=/e\"").unwrap();
        for _ in 0..2 {
            keep_last_start(data).unwrap();
            assert!(last_command_line(data).contains("/e"));
            std::fs::write(&last, format!("postgres \"-c\" \"hba_file=/x/{ALONE}\"")).unwrap();
            assert!(last_command_line(data).contains("/e"), "the options survive a start that was killed");
        }
        restore_last_start(data).unwrap();
        assert!(std::fs::read_to_string(&last).unwrap().contains("/e") && !data.join(START_BEFORE).exists());
    }

    #[test]
    fn debian_names_its_units_after_the_configuration() {
        let of = |file: &str| StartOptions { config_file: Some(file.into()), settings: vec![] }.debian_unit();
        assert_eq!(of("/etc/postgresql/15/main/postgresql.conf").as_deref(), Some("postgresql@15-main"));
        assert_eq!(of("/srv/postgresql.conf"), None);
    }
}
