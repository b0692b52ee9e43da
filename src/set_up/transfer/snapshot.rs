//! The configuration of one member at one moment, as it travels to the other members. It contains secrets.

use super::sections;
use super::server::Server;
use super::values::Kind;
use crate::conf_file::{self, AUTO_CONF};
use crate::marked;
use crate::settings::ALIKE;
use anyhow::{Context as _, bail};
use pgfo_config::Placement;
use pgfo_config::{Overrides, Sharing};
use pgfo_postgres::commit_guard::without_library;
use pgfo_postgres::format::auth_file::AuthFile;
use pgfo_postgres::format::files::Files;
use pgfo_postgres::included::is_included;
use pgfo_postgres::{Connector, MANAGED_SETTINGS, SettingScope, SyncMarker, VERSIONS, Version};
use pgfo_system::restore_command::{is_of_other_file, is_pgfos, original};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// This query runs with the server's own `search_path`, so it uses only qualified names.
const RUNNING: &str = "SELECT pg_catalog.lower(name), source, vartype, unit, context, reset_val, \
 pg_catalog.current_setting(name) FROM pg_catalog.pg_settings";
const IN_FILES: &str =
    "SELECT lower(name), setting, sourcefile, sourceline, error FROM pg_file_settings ORDER BY seqno";
/// PostgreSQL reports this for a value that is invalid or needs a restart.
const NOT_APPLIED: &str = "setting could not be applied";
/// Every locale provider needs these two locales of the operating system.
const LOCALES: &str = "SELECT datname, unnest(ARRAY[datcollate::text, datctype::text]) FROM pg_database";

/// The values of one setting. The two layers are kept apart, so that `ALTER SYSTEM RESET` has the same result on every member.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    /// The value from `postgresql.conf`, an included file, the command line or the environment.
    pub file: Option<String>,
    /// The value from `ALTER SYSTEM`.
    pub altered: Option<String>,
    /// Whether `pgfo init` wrote `file`, so that `pgfo init --undo` removes it.
    pub is_pgfos: bool,
}

impl Value {
    /// Returns the value that wins, or `None` for the built-in default.
    pub fn effective(&self) -> Option<&str> {
        self.altered.as_deref().or(self.file.as_deref())
    }

    fn of(file: Option<String>) -> Self {
        Self { file, ..Self::default() }
    }

    /// Takes the next line in PostgreSQL's order. pgfo's temporary `restore_command` stands for the operator's.
    pub(super) fn assign(&mut self, value: String, is_altered: bool) {
        match is_altered {
            true if is_pgfos(&value) => self.altered = original(&value).filter(|_| !is_of_other_file(&value)),
            true => self.altered = Some(value),
            false => self.file = Some(value),
        }
    }
}

/// The configuration of one member. Settings have lower-case names. `Debug` omits the values, which can be secrets.
#[derive(Clone, Default, Serialize, Deserialize, derive_more::Debug)]
#[serde(default)]
#[debug("configuration of {member}")]
pub struct Snapshot {
    pub member: String,
    /// The settings that are copied, with the values that the next start would use. All others have their built-in defaults.
    pub settings: BTreeMap<String, Value>,
    /// The values in effect where they differ from `settings`, until a reload or a restart. `None` is the built-in default.
    pub unloaded: BTreeMap<String, Option<String>>,
    pub kinds: BTreeMap<String, Kind>,
    /// The settings that the command line fixes.
    pub command_line: BTreeSet<String>,
    /// The settings that belong to the member's host.
    pub of_host: BTreeMap<String, String>,
    /// Whether `port` comes from a file outside the directory of `postgresql.conf`, so that other hosts can use the same
    /// `postgresql.conf`.
    pub is_portable: bool,
    /// Whether pgfo has switched `ssl` on, which `settings` does not show.
    pub has_own_ssl: bool,
    /// Whether a file may have changed since the last reload.
    pub needs_reload: bool,
    /// `pg_hba.conf`, or `None` if it could not be read.
    pub hba: Option<AuthFile>,
    pub ident: Option<AuthFile>,
    /// `pg_hosts.conf` and its location, if the version has that file.
    pub hosts: Option<AuthFile>,
    pub hosts_file: Option<PathBuf>,
    /// Why `hba`, `ident` or `hosts` could not be read.
    pub unread: Option<String>,
    /// The locales of the databases, each with a database that uses it.
    pub locales: BTreeMap<String, String>,
    /// The extensions that the host has, each with whether the session's database uses it.
    pub extensions: BTreeMap<String, bool>,
    /// The cluster-wide sections of `pgfo.toml`, or `None` if the file could not be read.
    pub sections: Option<String>,
    /// The values that commands have set for the cluster. Only a daemon sends them.
    pub overrides: Overrides,
    /// The files that the hooks name and that this member has, each with the key of a hook.
    pub files_of_hooks: BTreeMap<PathBuf, String>,
    /// The locations of `postgresql.conf`, `pg_hba.conf` and `pg_ident.conf`.
    pub files: [PathBuf; 3],
    /// PostgreSQL's `server_version_num`, or 0 from a member that does not send it.
    pub version: u32,
}

impl Snapshot {
    /// Reads the configuration of a running server through a new session.
    pub fn read(member: &str, server: &Server, files: &dyn Files) -> anyhow::Result<Self> {
        let running = server.rows::<7>(RUNNING)?;
        server.value(&format!("SET search_path = pg_catalog; {}", pgfo_postgres::NO_TIMEOUTS))?;
        let place = |name: &str| {
            let row = running.iter().find(|row| row[0] == name).map(|row| PathBuf::from(&row[5]));
            row.with_context(|| format!("pgfo's role may not read {name}; grant it pg_monitor"))
        };
        let places = [place("config_file")?, place("hba_file")?, place("ident_file")?];
        let mut snapshot = Self { member: member.to_owned(), files: places, ..Self::default() };
        // A role that may not read files cannot tell pgfo's values from the operator's.
        let marker = files.read(&place("data_directory")?.join(SyncMarker::FILE)).ok().flatten();
        let options = place("data_directory")?.join("postmaster.opts");
        let is_migrated = running.iter().any(|row| row[1] == "command line")
            && matches!(files.read(&options), Ok(Some(text)) if pgfo_postgres::has_no_settings(&String::from_utf8_lossy(&text)));
        snapshot.hosts_file = place("hosts_file").ok();
        let [_, hba_file, ident_file] = &snapshot.files;
        let mut read =
            |file| AuthFile::read(files, file).map_err(|why| snapshot.unread = Some(why.to_string()));
        (snapshot.hba, snapshot.ident) = (read(hba_file).ok(), read(ident_file).ok());
        snapshot.hosts = snapshot.hosts_file.as_ref().and_then(|file| read(file).ok());
        let (not_applied, overlaid) = snapshot.read_files(server, files)?;
        for mut row in running {
            row[5] = without_library(&row[5]);
            if is_migrated && row[1] == "command line" {
                "configuration file".clone_into(&mut row[1]);
            }
            snapshot.add_running(row, &not_applied);
        }
        snapshot.has_own_ssl = overlaid.iter().any(|name| name == "ssl");
        snapshot.unloaded.retain(|name, _| !overlaid.contains(name));
        if let Some(marker) = marker {
            restore_originals(&mut snapshot.settings, &SyncMarker::parse(&marker));
            snapshot.unloaded.retain(|name, _| !MANAGED_SETTINGS.contains(&name.as_str()));
        }
        snapshot.settings.retain(|_, value| value.effective().is_some());
        snapshot
            .kinds
            .retain(|name, _| snapshot.settings.contains_key(name) || snapshot.unloaded.contains_key(name));
        snapshot.locales =
            server.rows(LOCALES)?.into_iter().map(|[database, locale]| (locale, database)).collect();
        let extensions = server.rows("SELECT name, installed_version FROM pg_available_extensions")?;
        snapshot.extensions = extensions.into_iter().map(|[name, used]| (name, !used.is_empty())).collect();
        Ok(snapshot)
    }

    /// Reads the configuration of a member on another host through its PostgreSQL alone.
    pub fn fetch(cluster: &str, member: &str, connector: &Connector) -> anyhow::Result<Self> {
        let server = Server::open(connector)?;
        let mut snapshot = Self::read(member, &server, &server)?;
        // The callers report that the sections are missing.
        let text = server.read(&Placement::First.config()).ok().flatten();
        snapshot.sections = text.and_then(|text| sections::extract(&text, cluster, member).ok());
        Ok(snapshot)
    }

    /// Returns the settings that this member's command line fixes at another value than the primary's.
    pub fn overridden(&self, primary: &Self, sharing: &Sharing) -> Vec<String> {
        let differs = |name: &&String| {
            let [own, theirs] = [self, primary].map(|of| of.settings.get(*name).and_then(Value::effective));
            let is_same =
                own.zip(theirs).is_some_and(|(own, theirs)| self.kind(name).of(name).same(own, theirs));
            !is_same && SettingScope::of(name) == SettingScope::Shared && !sharing.lets_differ(name)
        };
        self.command_line.iter().filter(differs).cloned().collect()
    }

    /// Reads the settings in the files, and returns the names of those that PostgreSQL could not apply now, and of those that pgfo's
    /// included files override.
    fn read_files(
        &mut self,
        server: &Server,
        files: &dyn Files,
    ) -> anyhow::Result<(BTreeSet<String>, Vec<String>)> {
        // If the role may not read the file, pgfo's lines are copied like the operator's.
        let main = files.read(&self.files[0]).ok().flatten().unwrap_or_default();
        let own: Vec<_> =
            marked::lines(&main).iter().filter_map(|l| conf_file::parse(l.as_bytes())).collect();
        let (mut not_applied, mut used) = (BTreeSet::new(), BTreeSet::from(self.files.clone()));
        let mut overlaid = Vec::new();
        for [name, value, file, line, error] in server.rows(IN_FILES)? {
            match error.as_str() {
                "" if is_included(&file) || file.ends_with(pgfo_postgres::SSL_FILE) => {
                    overlaid.push(name);
                    continue;
                }
                "" => {}
                NOT_APPLIED => _ = not_applied.insert(name.clone()),
                _ if error.contains("without restarting") => continue,
                _ => bail!("PostgreSQL rejects {file}, line {line}: {error} {name}; correct that line first"),
            }
            let file = PathBuf::from(file);
            let is_altered = file.ends_with(AUTO_CONF);
            if name == "port" && !is_altered {
                self.is_portable = !file.starts_with(self.files[0].with_file_name(""));
            }
            match SettingScope::of(&name) {
                SettingScope::Host(_) => _ = self.of_host.insert(name, value),
                SettingScope::Managed(_) => {}
                SettingScope::Shared | SettingScope::Adaptable(_) => {
                    let is_own = file == self.files[0] && own.contains(&(name.clone(), value.clone()));
                    let entry = self.settings.entry(name).or_default();
                    entry.is_pgfos = if is_altered { entry.is_pgfos } else { is_own };
                    entry.assign(value, is_altered);
                }
            }
            used.insert(file);
        }
        used.extend(self.hosts_file.clone());
        let hosts = self.hosts_file.as_ref().map(|main| (&self.hosts, main));
        for (file, main) in
            [(&self.hba, &self.files[1]), (&self.ident, &self.files[2])].into_iter().chain(hosts)
        {
            let parts = file.iter().flat_map(|file| file.parts.iter().flat_map(BTreeMap::keys));
            used.extend(parts.map(|name| main.with_file_name(name)));
        }
        let loaded: f64 = server.value("SELECT extract(epoch FROM pg_conf_load_time())")?.parse()?;
        // PostgreSQL runs without `pg_ident.conf` and `pg_hosts.conf`, and a reload does not change that.
        for optional in [&self.files[2]].into_iter().chain(&self.hosts_file) {
            if matches!(files.read(optional), Ok(None)) {
                used.remove(optional);
            }
        }
        self.needs_reload = used.iter().any(|file| files.changed_at(file).is_none_or(|at| at > loaded));
        Ok((not_applied, overlaid))
    }

    fn add_running(&mut self, row: [String; 7], not_applied: &BTreeSet<String>) {
        let [name, source, vartype, unit, context, reset_value, shown] = row;
        if name == "server_version_num" {
            self.version = shown.parse().unwrap_or_default();
        }
        if !SettingScope::of(&name).is_copied() {
            return;
        }
        // `archive_command` is shown as "(disabled)" while archiving is off.
        let running = if vartype == "string" { reset_value } else { shown };
        let kind = Kind { vartype, unit, restart: context == "postmaster" };
        let configured = self.settings.get(&name).and_then(Value::effective);
        let is_unloaded = match (source.as_str(), configured) {
            // PostgreSQL derives this value from the stack limit of its process.
            ("environment variable", None) if name == "max_stack_depth" => false,
            ("command line", _) | ("environment variable", None) => {
                self.command_line.extend((source == "command line").then(|| name.clone()));
                self.settings.insert(name.clone(), Value::of(Some(running.clone())));
                false
            }
            _ if is_pgfos(&running) => false,
            ("configuration file", None) => true,
            ("configuration file" | "default" | "environment variable", Some(configured)) => {
                let may_differ = self.needs_reload && !kind.restart;
                not_applied.contains(&name) || may_differ && !kind.of(&name).same(configured, &running)
            }
            // The session's role or database has its own value, or PostgreSQL computes the value.
            _ => false,
        };
        if is_unloaded {
            self.unloaded.insert(name.clone(), (source != "default").then_some(running));
        }
        self.kinds.insert(name, kind);
    }

    pub fn kind(&self, name: &str) -> Kind {
        self.kinds.get(name).cloned().unwrap_or_default()
    }

    /// Returns the settings that wait for a restart.
    pub fn restart_pending(&self) -> Vec<String> {
        self.unloaded.keys().filter(|name| self.kind(name).restart).cloned().collect()
    }

    /// Returns the settings with the values that are in effect.
    pub(super) fn in_effect(&self) -> BTreeMap<String, Value> {
        let mut settings = self.settings.clone();
        settings.extend(self.unloaded.iter().map(|(name, value)| (name.clone(), Value::of(value.clone()))));
        settings
    }

    /// Returns the limits whose values in effect are higher than those in the files. A standby cannot start with the lower value
    /// until the primary has restarted.
    pub fn lowered_limits(&self) -> Vec<&'static str> {
        let is_lowered = |name: &&str| {
            let Some(running) = self.unloaded.get(*name) else { return false };
            let number = |value: Option<&str>| {
                value.map_or(Some(default_limit(name, self.version)), |v| v.trim().parse().ok())
            };
            number(running.as_deref()) > number(self.settings.get(*name).and_then(Value::effective))
        };
        ALIKE.into_iter().filter(is_lowered).collect()
    }
}

/// Replaces the values that pgfo sets in quorum mode with the operator's.
pub(super) fn restore_originals(settings: &mut BTreeMap<String, Value>, marker: &SyncMarker) {
    for (name, original) in marker.originals() {
        settings.entry(name.to_owned()).or_default().altered = original.map(str::to_owned);
    }
}

/// Returns the built-in default of a setting in [`ALIKE`].
fn default_limit(name: &str, version: u32) -> u64 {
    match name {
        "max_connections" => 100,
        "max_worker_processes" => 8,
        "max_wal_senders" => 10,
        // A member that sends no version runs an early one.
        "max_locks_per_transaction" => Version::of(version / 10_000).unwrap_or(&VERSIONS[0]).default_locks,
        _ => 0,
    }
}
