//! libpq connection strings: pgfo parses them, completes them from the environment, checks them and displays them without
//! secrets. This module opens no connection and must never print a password.

mod environment;
mod keyword;
mod passfile;
pub(crate) mod protection;
mod service;
mod syntax;

pub use environment::Environment;
pub use keyword::VERIFYING;
pub use passfile::with_password;

use pgfo_system::text::Confusable;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The directories that are searched for PostgreSQL's socket when no host is given, in this order.
const SOCKET_DIRS: [&str; 2] = ["/var/run/postgresql", "/tmp"];
/// PostgreSQL's default port.
const DEFAULT_PORT: u16 = 5432;
/// More hosts than any cluster has members. The limit bounds the duration of a connection attempt.
const HOSTS_MAX: usize = 32;

/// Why a connection string was rejected. No variant carries a value that could be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnInfoError {
    /// The text is not a connection string.
    #[error("invalid connection string: {what} at byte {at}")]
    Syntax {
        what: &'static str,
        /// The byte offset of the error.
        at: usize,
    },
    /// libpq does not know this parameter either.
    #[error("connection parameter \"{key}\" is unknown")]
    UnknownKey {
        key: String,
        /// The parameter that was probably meant.
        meant: Option<&'static str>,
    },
    /// The text contains a character that only looks like the intended one.
    #[error("connection parameter \"{}\" contains {found}: {}", key.escape_debug(), found.remedy)]
    Confusable {
        key: String,
        /// The character.
        found: Confusable,
    },
    /// libpq knows this parameter, but pgfo does not support it.
    #[error("connection parameter \"{key}\" is not supported: {remedy}")]
    Unsupported { key: String, remedy: &'static str },
    /// The value is not valid for this parameter.
    #[error("connection parameter \"{key}\": expected {expected}")]
    Value { key: String, expected: String },
    /// A file that the connection needs cannot be used.
    #[error("connection parameter \"{key}\": file {path}: {what}")]
    File {
        /// The parameter that names the file.
        key: &'static str,
        path: String,
        /// What is wrong, and the remedy.
        what: String,
    },
}

impl ConnInfoError {
    /// Returns the remedy, worded so that it can be shown without the error.
    pub fn remedy(&self) -> String {
        match self {
            Self::Syntax { .. } => {
                "use libpq's syntax, such as \"host=10.0.0.1 port=5432 user=pgfo\"".to_owned()
            }
            Self::UnknownKey { meant: Some(meant), .. } => format!("write {meant}"),
            Self::UnknownKey { key, meant: None } => format!("remove {key}; libpq does not know it either"),
            Self::Confusable { .. } | Self::Unsupported { .. } | Self::Value { .. } | Self::File { .. } => {
                "correct the connection string; \"Connection strings\" in /usr/share/doc/pgfo/configuration.md lists what is supported".to_owned()
            }
        }
    }
}

/// `sslmode` with libpq's meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SslMode {
    Disable,
    /// Tries without TLS first, then with TLS if the server requires it.
    Allow,
    /// Uses TLS if the server supports it.
    Prefer,
    /// Requires TLS. The server is verified only if a root certificate exists.
    Require,
    /// Requires TLS and a certificate from a trusted CA.
    VerifyCa,
    /// Requires TLS, a certificate from a trusted CA, and a matching host name.
    VerifyFull,
}

/// One server to try: a socket directory or a host name, and an address if it is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// A host name or address, or a socket directory (starts with `/`, or `@` for the abstract namespace).
    pub name: String,
    /// The address, if the name does not need to be resolved.
    pub address: Option<std::net::IpAddr>,
    pub port: u16,
}

impl Host {
    /// Returns whether this is a Unix socket.
    pub fn is_socket(&self) -> bool {
        self.address.is_none() && (self.name.starts_with('/') || self.name.starts_with('@'))
    }
}

/// A complete connection string. `Debug` and `Display` hide the password.
#[derive(Clone, PartialEq, Eq, derive_more::Debug, derive_more::Display)]
#[debug("ConnInfo({})", self.redacted())]
#[display("{}", self.redacted())]
pub struct ConnInfo {
    /// Every parameter except the password. `dbname`, `user` and `sslmode` are always present.
    parameters: BTreeMap<String, String>,
    password: Option<String>,
    /// Whether the password came from the connection string itself rather than from the environment.
    password_inline: bool,
    hosts: Vec<Host>,
    sslmode: SslMode,
    home: Option<PathBuf>,
    /// Present if the connection string names a service, whose entry can change.
    source: Option<Arc<Source>>,
    /// Whether the database was chosen for its contents, so that no other may stand in for it.
    needs_its_database: bool,
}

/// The arguments and the result of parsing a connection string.
#[derive(PartialEq, Eq)]
struct Source {
    text: String,
    environment: Environment,
    parsed: ConnInfo,
}

impl ConnInfo {
    /// Parses `text` (`key=value …` or `postgresql://…`), and completes it from `environment` and libpq's defaults. The default
    /// database is `postgres`.
    ///
    /// # Errors
    /// Returns an error if the syntax is wrong, or if a parameter is unknown, is not supported or has an invalid value.
    pub fn parse(text: &str, environment: &Environment) -> Result<Self, ConnInfoError> {
        let given = syntax::parse(text)?;
        for (key, value) in &given {
            keyword::check(key, value)?;
        }
        let password_inline = given.get("password").is_some_and(|p| !p.is_empty());
        // libpq treats an empty value as unset.
        let mut parameters: BTreeMap<_, _> = given.into_iter().filter(|(_, v)| !v.is_empty()).collect();
        let from_environment = environment.parameters().collect::<BTreeMap<_, _>>();
        let (service, file) = (parameters.remove("service"), parameters.remove("servicefile"));
        let service = service.or_else(|| from_environment.get("service").cloned());
        if let Some(service) = &service {
            for (key, value) in service::lookup(service, file.as_deref(), environment)? {
                // Keep the service name, so that a WAL receiver finds the password where this process found it.
                if key == "password" && !parameters.contains_key("password") {
                    parameters.insert("service".to_owned(), service.clone());
                }
                parameters.entry(key).or_insert(value);
            }
        }
        for (key, value) in from_environment.into_iter().filter(|(key, _)| *key != "service") {
            keyword::check(key, &value)?;
            parameters.entry(key.to_owned()).or_insert(value);
        }
        parameters.entry("user".to_owned()).or_insert_with(|| environment.os_user().to_owned());
        parameters.entry("dbname".to_owned()).or_insert_with(|| "postgres".to_owned());
        let sslmode = sslmode(&parameters)?;
        let hosts = hosts(&parameters)?;
        let password = parameters.remove("password");
        let home = environment.home().map(Path::to_path_buf);
        let parsed = Self {
            parameters,
            password,
            password_inline,
            hosts,
            sslmode,
            home,
            source: None,
            needs_its_database: false,
        };
        let source = service.map(|_| {
            Arc::new(Source {
                text: text.to_owned(),
                environment: environment.clone(),
                parsed: parsed.clone(),
            })
        });
        Ok(Self { source, ..parsed })
    }

    /// Returns the connection string with the current entry of its service. The result does not follow later changes.
    ///
    /// # Errors
    /// Returns an error if the entry cannot be used, or if it names other servers. An entry that is only half written must not lead
    /// a probe to another instance (D2).
    pub(super) fn renewed(&self) -> Result<Self, ConnInfoError> {
        let Some(Source { text, environment, parsed }) = self.source.as_deref() else {
            return Ok(self.clone());
        };
        let mut now = Self { source: None, ..Self::parse(text, environment)? };
        if now.hosts != self.hosts {
            let expected = "the same host and port as before, or a restart of the daemon".to_owned();
            return Err(ConnInfoError::Value { key: "service".to_owned(), expected });
        }
        // The changes that were made after parsing stay.
        let changed =
            self.parameters.iter().filter(|(key, value)| parsed.parameters.get(*key) != Some(*value));
        now.parameters.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
        if self.password != parsed.password {
            now.password.clone_from(&self.password);
        }
        Ok(now)
    }

    /// Like [`Self::renewed`], but keeps the previous entry instead of one that cannot be used. The daemon reports such an entry.
    pub(super) fn latest(&self) -> Self {
        self.renewed().unwrap_or_else(|_| Self { source: None, ..self.clone() })
    }

    /// Checks the parts of a connection string that do not depend on this host: the syntax, the parameters and the host list.
    pub fn check(text: &str) -> Result<(), ConnInfoError> {
        let given = syntax::parse(text)?;
        for (key, value) in &given {
            keyword::check(key, value)?;
        }
        let given: BTreeMap<_, _> = given.into_iter().filter(|(_, v)| !v.is_empty()).collect();
        sslmode(&given)?;
        hosts(&given).map(drop)
    }

    /// Returns a connection string for `dbname` at this host and port, with the other parameters from `text`, which must not
    /// name a server.
    ///
    /// # Errors
    /// Returns an error if `text` is not a connection string, or if it names a server or a database.
    pub fn at(text: &str, host: &str, port: u16, dbname: &str) -> Result<String, ConnInfoError> {
        let mut given = syntax::parse(text)?;
        if let Some(key) =
            ["host", "hostaddr", "port", "dbname", "service"].iter().find(|k| given.contains_key(**k))
        {
            let remedy = "remove it; the address already identifies the server";
            return Err(ConnInfoError::Unsupported { key: (*key).to_owned(), remedy });
        }
        let port = port.to_string();
        given.extend(
            [("host", host), ("port", &port), ("dbname", dbname)].map(|(k, v)| (k.to_owned(), v.to_owned())),
        );
        Ok(Self::of_parameters(&given))
    }

    /// Returns the parameters that the WAL receiver of PostgreSQL `major` does not know, each with the first version that knows
    /// it.
    pub fn newer_than(&self, major: u32) -> Vec<(&str, u32)> {
        let versions = self.parameters.iter().map(|(k, v)| (k.as_str(), keyword::known_since(k, v)));
        versions.filter(|(_, since)| *since > major).collect()
    }

    /// Returns a parameter other than the password.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.parameters.get(key).map(String::as_str)
    }

    /// Returns the servers to try, in this order.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Returns whether one of the servers has this name or address and this port, in the form in which PostgreSQL shows a WAL
    /// receiver's sender.
    pub fn has_server(&self, host: &str, port: u16) -> bool {
        let address: Option<std::net::IpAddr> = host.parse().ok();
        let named = |h: &Host| h.name == host || address.is_some() && h.address == address;
        self.hosts.iter().any(|h| h.port == port && named(h))
    }

    /// Returns the role to log in as.
    pub fn user(&self) -> &str {
        self.get("user").unwrap_or_default()
    }

    pub fn dbname(&self) -> &str {
        self.get("dbname").unwrap_or_default()
    }

    pub const fn sslmode(&self) -> SslMode {
        self.sslmode
    }

    /// Returns the timeout for one connection attempt. `None` means that only the caller's deadline applies.
    pub fn connect_timeout(&self) -> Option<Duration> {
        let secs = self.get("connect_timeout")?.parse::<u64>().ok()?;
        // As in libpq, zero means no timeout, and one second is rounded up to two.
        (secs > 0).then(|| Duration::from_secs(secs.max(2)))
    }

    /// Returns the password for `host`: the explicit password, or else the first matching line of the password file.
    pub fn password_for(&self, host: &Host) -> Result<Option<String>, ConnInfoError> {
        if self.source.is_some() {
            return self.latest().password_for(host);
        }
        if self.password.is_some() {
            return Ok(self.password.clone());
        }
        let Some(path) = self.passfile() else { return Ok(None) };
        passfile::lookup(&path, host, self.dbname(), self.user())
    }

    /// Returns the path of a file in libpq's directory `~/.postgresql`, if the file exists.
    pub(super) fn default_file(&self, name: &str) -> Option<PathBuf> {
        let path = self.home.as_ref()?.join(".postgresql").join(name);
        path.is_file().then_some(path)
    }

    /// Returns whether the password comes from the connection string, a service or the environment, and not from a password file.
    pub const fn has_own_password(&self) -> bool {
        self.password.is_some()
    }

    /// Returns the same connection string with this password.
    #[must_use]
    pub fn using_password(&self, password: &str) -> Self {
        Self { password: Some(password.to_owned()), ..self.clone() }
    }

    /// Returns the path of the password file, which need not exist.
    pub fn passfile(&self) -> Option<PathBuf> {
        match self.get("passfile") {
            Some(path) => Some(PathBuf::from(path)),
            None => Some(self.home.as_ref()?.join(".pgpass")),
        }
    }

    /// Returns the connection string for display, with the password replaced by `********`.
    pub fn redacted(&self) -> String {
        let mut out = self.render(|_| true, None);
        if self.password.is_some() {
            out.push_str(" password=********");
        }
        out
    }

    /// Returns the value for `primary_conninfo`, with `application_name`. A password from the connection string itself is
    /// included. A password from the environment or a password file is never included, but an explicit `passfile` is.
    pub fn to_libpq_string(&self, application_name: &str) -> String {
        self.to_primary_conninfo("", application_name)
    }

    /// Like [`ConnInfo::to_libpq_string`], for a program that must fail once the server's host has been silent for `silence_max`. By
    /// default, libpq waits for two hours. The operator's own parameters come later, and so take precedence.
    pub fn for_program(&self, application_name: &str, silence_max: std::time::Duration) -> String {
        let seconds = silence_max.as_secs();
        format!(
            "connect_timeout={seconds} keepalives_idle=2 keepalives_interval=2 keepalives_count={} tcp_user_timeout={} {}",
            seconds / 2,
            silence_max.as_millis(),
            self.to_libpq_string(application_name)
        )
    }

    /// Like [`ConnInfo::to_libpq_string`], for a standby whose previous `primary_conninfo` was `former`. Parameters that only
    /// `former` has, such as keepalives, are kept. Credentials are kept only if the role is the same. `dbname` is kept although
    /// a WAL receiver does not need it, because PostgreSQL 17 and later use it to synchronize failover slots.
    pub fn to_primary_conninfo(&self, former: &str, application_name: &str) -> String {
        if self.source.is_some() {
            return self.latest().to_primary_conninfo(former, application_name);
        }
        let mut former = syntax::parse(former).unwrap_or_default();
        former.retain(|_, value| !value.is_empty());
        // pgfo's demands depend on the upstream.
        protection::remove(&mut former);
        let same_role = former.get("user").is_some_and(|user| user == self.user());
        // A standby's WAL receiver sets some of these parameters itself. `options` is meant for pgfo's own sessions.
        let skip = ["application_name", "fallback_application_name", "options"];
        let mut out = self.clone();
        out.parameters.retain(|key, _| !skip.contains(&key.as_str()));
        let binds = protection::remove(&mut out.parameters);
        let password = self.password.as_ref().filter(|_| self.password_inline).cloned();
        let former_password = former.remove("password").filter(|_| same_role && self.password.is_none());
        if let Some(dbname) = former.remove("dbname") {
            out.parameters.insert("dbname".to_owned(), dbname);
        }
        for (key, value) in former {
            let stays = match keyword::of_standby(&key) {
                keyword::OfStandby::Stays => true,
                keyword::OfStandby::Credential => same_role,
                keyword::OfStandby::Goes => false,
            };
            if stays {
                out.parameters.entry(key).or_insert(value);
            }
        }
        if binds {
            protection::bind(&mut out.parameters);
        }
        let mut text = out.render(|_| true, Some(application_name));
        if let Some(password) = password.or(former_password) {
            text.push_str(" password=");
            text.push_str(&syntax::quote(&password));
        }
        text
    }

    /// Returns the same connection string with the password file of `other`, if it names no password file and finds no password.
    pub fn or_passfile_of(mut self, other: &Self) -> Self {
        let has_none = |host| matches!(self.password_for(host), Ok(None));
        if let Some(file) = other.get("passfile")
            && self.get("passfile").is_none()
            && self.hosts.iter().all(has_none)
        {
            self.parameters.insert("passfile".to_owned(), file.to_owned());
        }
        self
    }

    /// Returns the same connection string for another database on that server.
    pub fn in_database(&self, dbname: &str) -> Self {
        let mut other = self.clone();
        other.parameters.insert("dbname".to_owned(), dbname.to_owned());
        Self { needs_its_database: true, ..other }
    }

    pub(crate) const fn needs_its_database(&self) -> bool {
        self.needs_its_database
    }

    /// Returns the application name under which a standby with this `primary_conninfo` streams, if the string sets one.
    pub fn application_name_of(primary_conninfo: &str) -> Option<String> {
        let mut given = syntax::parse(primary_conninfo).ok()?;
        let name = given.remove("application_name").filter(|name| !name.is_empty());
        name.or_else(|| given.remove("fallback_application_name").filter(|name| !name.is_empty()))
    }

    /// Returns the parameters of a connection string without checking them, including the password.
    pub fn parameters_of(text: &str) -> Result<BTreeMap<String, String>, ConnInfoError> {
        syntax::parse(text)
    }

    /// Returns the connection string that has these parameters.
    pub fn of_parameters<K: fmt::Display, V: AsRef<str>>(
        parameters: impl IntoIterator<Item = (K, V)>,
    ) -> String {
        let pairs = parameters.into_iter().map(|(k, v)| format!("{k}={}", syntax::quote(v.as_ref())));
        pairs.collect::<Vec<_>>().join(" ")
    }

    /// Returns a connection string without its password, and the password separately, because every user can read a command
    /// line.
    pub fn password_apart(text: &str) -> (String, Option<String>) {
        let mut given = syntax::parse(text).unwrap_or_default();
        let password = given.remove("password").filter(|password| !password.is_empty());
        (Self::of_parameters(&given), password)
    }

    fn render(&self, keep: impl Fn(&str) -> bool, application_name: Option<&str>) -> String {
        let kept = self.parameters.iter().filter(|(key, _)| keep(key));
        let mut pairs: Vec<_> = kept.map(|(k, v)| format!("{k}={}", syntax::quote(v))).collect();
        if !self.parameters.contains_key("host") && !self.parameters.contains_key("hostaddr") {
            pairs.extend(self.hosts.iter().map(|h| format!("host={}", syntax::quote(&h.name))));
        }
        pairs.extend(application_name.map(|name| format!("application_name={}", syntax::quote(name))));
        pairs.join(" ")
    }
}

fn sslmode(parameters: &BTreeMap<String, String>) -> Result<SslMode, ConnInfoError> {
    let system = parameters.get("sslrootcert").is_some_and(|file| file == "system");
    let default = if system { "verify-full" } else { "prefer" };
    let mode = keyword::sslmode(parameters.get("sslmode").map_or(default, String::as_str));
    if system && mode != SslMode::VerifyFull {
        // Anyone can get a certificate from a public CA, so only the host name identifies the server.
        let expected = "verify-full, which sslrootcert=system requires".to_owned();
        return Err(ConnInfoError::Value { key: "sslmode".to_owned(), expected });
    }
    Ok(mode)
}

fn hosts(parameters: &BTreeMap<String, String>) -> Result<Vec<Host>, ConnInfoError> {
    let list = |key: &str| parameters.get(key).map(|v| v.split(',').map(str::trim).collect::<Vec<_>>());
    let wrong = |key: &str, expected: &str| ConnInfoError::Value {
        key: key.to_owned(),
        expected: expected.to_owned(),
    };
    let (names, addresses, ports) = (list("host"), list("hostaddr"), list("port"));
    let count = addresses.as_ref().or(names.as_ref()).map_or(1, Vec::len);
    if count > HOSTS_MAX {
        return Err(wrong("host", "at most 32 hosts"));
    }
    if names.as_ref().is_some_and(|n| n.len() != count) {
        return Err(wrong("hostaddr", "as many addresses as hosts"));
    }
    if ports.as_ref().is_some_and(|p| p.len() != 1 && p.len() != count) {
        return Err(wrong("port", "one port, or as many as hosts"));
    }
    let mut hosts = Vec::with_capacity(count);
    for i in 0..count {
        let address = match addresses.as_ref().map(|a| a[i]).filter(|a| !a.is_empty()) {
            Some(text) => Some(text.parse().map_err(|_| wrong("hostaddr", "an IP address"))?),
            None => None,
        };
        let name = match names.as_ref().map(|n| n[i]).filter(|n| !n.is_empty()) {
            Some(name) => name.to_owned(),
            None => address.map_or_else(default_host, |a: std::net::IpAddr| a.to_string()),
        };
        // A stray semicolon or quote would produce a name that never resolves.
        let stray = |c: char| c.is_whitespace() || c.is_ascii_punctuation() && !".-_:%".contains(c);
        if !name.starts_with(['/', '@']) && name.contains(stray) {
            return Err(wrong("host", "a host name, an address, or a socket directory"));
        }
        let port = match ports.as_ref().map(|p| if p.len() == 1 { p[0] } else { p[i] }) {
            Some(text) if !text.is_empty() => {
                let port = text.parse::<u16>().ok().filter(|p| *p > 0);
                port.ok_or_else(|| wrong("port", "a number from 1 to 65535"))?
            }
            _ => DEFAULT_PORT,
        };
        hosts.push(Host { name, address, port });
    }
    Ok(hosts)
}

fn default_host() -> String {
    let found = SOCKET_DIRS.iter().find(|dir| Path::new(dir).is_dir());
    found.map_or_else(|| "localhost".to_owned(), |dir| (*dir).to_owned())
}

#[cfg(test)]
mod tests;
