//! What the configuration names in the file system: looked at when the daemon starts, not on loading.
//!
//! It must never change a file. A look is a moment's truth only; who uses a file checks again.

use super::data_directory;
use super::finding::{ConfigError, ConfigErrors, Finding, LineColumn, Warning, locate};
use super::schema::Config;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use toml::de::DeTable;

/// The programs of PostgreSQL that the daemon runs.
const PROGRAMS: [&str; 4] = ["pg_ctl", "pg_controldata", "pg_rewind", "pg_basebackup"];

impl Config {
    /// Checks the files and directories that the configuration of `file` names.
    pub fn check_files(&self, file: &Path) -> Result<Vec<Warning>, ConfigErrors> {
        let mut look = Look::new(file);
        look.tls(self);
        look.postgres(self);
        look.finish()
    }
}

/// What is found on this host about the keys of one file.
pub struct Look {
    file: PathBuf,
    errors: Vec<ConfigError>,
    warnings: Vec<Warning>,
}

impl Look {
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

    /// Reports what keeps the daemon from working until somebody changes it.
    pub fn error(&mut self, key: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        let finding = self.finding(key, problem, remedy);
        self.errors.push(ConfigError(finding));
    }

    /// Reports what may pass by itself, or does harm later.
    pub fn warn(&mut self, key: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        let finding = self.finding(key, problem, remedy);
        self.warnings.push(Warning(finding));
    }

    /// Returns the warnings when nothing is wrong, else the errors.
    pub fn finish(self) -> Result<Vec<Warning>, ConfigErrors> {
        if self.errors.is_empty() { Ok(self.warnings) } else { Err(ConfigErrors(self.errors)) }
    }

    fn tls(&mut self, config: &Config) {
        let Some(tls) = &config.tls else { return };
        for (key, path) in [("tls.ca", &tls.ca), ("tls.certificate", &tls.certificate), ("tls.key", &tls.key)]
        {
            if let Err(error) = std::fs::File::open(path) {
                let remedy = "make it with `pgfo cert`, readable by the daemon's user";
                self.error(key, format!("{path:?} cannot be read: {error}"), remedy);
            }
        }
        if let Ok(metadata) = std::fs::metadata(&tls.key) {
            let mode = metadata.permissions().mode() & 0o777;
            if mode & 0o077 != 0 {
                let problem = format!("{:?} is open to others (mode {mode:04o})", tls.key);
                self.error(
                    "tls.key",
                    problem,
                    "chmod 0600 it, and make a new key if strangers could read it",
                );
            }
        }
    }

    fn postgres(&mut self, config: &Config) {
        let Some(postgres) = &config.postgres else { return };
        for program in PROGRAMS {
            let path = postgres.bin_directory.join(program);
            if !path.is_file() {
                let remedy =
                    "name the directory of PostgreSQL's programs, such as /usr/lib/postgresql/15/bin";
                self.error("postgres.bin_directory", format!("{path:?} is not there"), remedy);
            }
        }
        let data = match postgres.data_directory.canonicalize() {
            Ok(data) => data,
            Err(error) => {
                let problem = format!("{:?} cannot be opened: {error}", postgres.data_directory);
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
                let problem = format!("{directory:?} leads into the data directory {data:?}");
                self.error(key, problem, "choose a directory outside, such as one below /var/lib/pgfo");
            }
        }
    }
}

/// Returns where `key` is written, such as `postgres.conninfo`, `member.node1.conninfo` or `pooler.10.0.0.5:6432.conninfo`, if it is.
fn place_of(file: &Path, key: &str) -> Option<LineColumn> {
    let text = crate::text::decode(&std::fs::read(file).ok()?).ok()?;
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
