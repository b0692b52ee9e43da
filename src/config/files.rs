//! Checks the files and directories that the configuration refers to. The checks run when the daemon starts, not when the
//! configuration is loaded.
//!
//! This module must never change a file. A result can become outdated at any time, so code that uses a file checks it again.

use super::data_directory;
use super::finding::{ConfigError, ConfigErrors, Finding, LineColumn, Warning, locate};
use super::schema::Config;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use toml::de::DeTable;

/// The PostgreSQL programs that the daemon runs.
const PROGRAMS: [&str; 4] = ["pg_ctl", "pg_controldata", "pg_rewind", "pg_basebackup"];

impl Config {
    /// Checks the files and directories that the configuration in `file` refers to.
    pub fn check_files(&self, file: &Path) -> Result<Vec<Warning>, ConfigErrors> {
        let mut check = HostCheck::new(file);
        check.tls(self);
        check.postgres(self);
        check.finish()
    }
}

/// Collects the problems found on this host with the keys of one configuration file.
pub struct HostCheck {
    file: PathBuf,
    errors: Vec<ConfigError>,
    warnings: Vec<Warning>,
}

impl HostCheck {
    pub fn new(file: &Path) -> Self {
        Self { file: file.to_path_buf(), errors: Vec::new(), warnings: Vec::new() }
    }

    fn finding(&self, key: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Finding {
        let at = place_of(&self.file, key);
        Finding {
            file: self.file.clone(),
            at,
            key: key.to_owned(),
            problem: problem.into(),
            remedy: remedy.into(),
        }
    }

    /// Reports a problem that prevents the daemon from working until the operator fixes it.
    pub fn error(&mut self, key: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        let finding = self.finding(key, problem, remedy);
        self.errors.push(ConfigError(finding));
    }

    /// Reports a problem that may be temporary, or that only causes harm later.
    pub fn warn(&mut self, key: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        let finding = self.finding(key, problem, remedy);
        self.warnings.push(Warning(finding));
    }

    /// Returns the errors if there are any, and the warnings otherwise.
    pub fn finish(self) -> Result<Vec<Warning>, ConfigErrors> {
        if self.errors.is_empty() { Ok(self.warnings) } else { Err(ConfigErrors(self.errors)) }
    }

    fn tls(&mut self, config: &Config) {
        let Some(tls) = &config.tls else { return };
        for (key, path) in [("tls.ca", &tls.ca), ("tls.certificate", &tls.certificate), ("tls.key", &tls.key)]
        {
            if let Err(error) = pgfo_system::limited::read(path) {
                let remedy = "create the file with `pgfo cert`, and make it readable by the daemon's user";
                self.error(key, format!("could not read {path:?}: {error}"), remedy);
            }
        }
        if let Ok(metadata) = std::fs::metadata(&tls.key) {
            let mode = metadata.permissions().mode() & 0o777;
            if mode & 0o077 != 0 {
                let problem = format!("{:?} has group or world access (mode {mode:04o})", tls.key);
                self.error(
                    "tls.key",
                    problem,
                    "run chmod 0600 on the file, and create a new key if other users may have read it",
                );
            }
        }
    }

    fn postgres(&mut self, config: &Config) {
        let Some(postgres) = &config.postgres else { return };
        for program in PROGRAMS {
            let path = postgres.bin_directory.join(program);
            if !path.is_file() {
                let remedy = "specify the directory that contains the PostgreSQL programs, such as /usr/lib/postgresql/15/bin";
                self.error("postgres.bin_directory", format!("could not find {path:?}"), remedy);
            }
        }
        let data = match postgres.data_directory.canonicalize() {
            Ok(data) => data,
            Err(error) => {
                let problem = format!("could not open {:?}: {error}", postgres.data_directory);
                let remedy = "clone this member, or correct the path";
                self.warn("postgres.data_directory", problem, remedy);
                return;
            }
        };
        for doubt in data_directory::doubts(postgres, &config.log.directory) {
            match doubt.for_good {
                true => self.error("postgres.data_directory", doubt.problem, doubt.remedy),
                false => self.warn("postgres.data_directory", doubt.problem, doubt.remedy),
            }
        }
        let directories =
            [("log.directory", &config.log.directory), ("node.run_directory", &config.node.run_directory)];
        for (key, directory) in directories {
            if resolved(directory).starts_with(&data) {
                let problem = format!("{directory:?} resolves to a path inside the data directory {data:?}");
                self.error(
                    key,
                    problem,
                    "choose a directory outside the data directory, for example under /var/lib/pgfo",
                );
            }
        }
    }
}

/// Returns the position of `key` in the file, if the key is set there. Example keys: `postgres.conninfo`,
/// `member.node1.conninfo`, `pooler.10.0.0.5:6432.conninfo`.
fn place_of(file: &Path, key: &str) -> Option<LineColumn> {
    let text = pgfo_system::text::decode(&pgfo_system::limited::read(file).ok()?).ok()?;
    let (table, _) = DeTable::parse_recoverable(&text);
    let (section, last) = key.rsplit_once('.')?;
    let named = [("member", "name"), ("pooler", "address")]
        .into_iter()
        .find_map(|(list, key)| Some((list, key, section.strip_prefix(list)?.strip_prefix('.')?)));
    let value = match named {
        Some((list, key, name)) => {
            let sections = table.get_ref().get(list)?.get_ref().as_array()?;
            let is_named = |m: &&DeTable<'_>| m.get(key).is_some_and(|n| n.get_ref().as_str() == Some(name));
            sections.iter().filter_map(|m| m.get_ref().as_table()).find(is_named)?.get(last)?
        }
        None => table.get_ref().get(section)?.get_ref().as_table()?.get(last)?,
    };
    Some(locate(&text, value.span().start))
}

/// Resolves the symbolic links of the part of `path` that exists.
fn resolved(path: &Path) -> PathBuf {
    path.ancestors()
        .find_map(|ancestor| {
            let real = ancestor.canonicalize().ok()?;
            let rest = path.strip_prefix(ancestor).ok()?;
            Some(real.join(rest))
        })
        .unwrap_or_else(|| path.to_path_buf())
}
