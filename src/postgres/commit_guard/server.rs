//! Asks PostgreSQL what decides whether its sessions load the commit guard.

use super::{PRELOAD, is_listed};
use crate::connection::link::{Link, LinkError};
use crate::connection::sql::cell;
use crate::format::values::literal;
use crate::format::version::{MAJOR_MAX, MAJOR_MIN};
use crate::included::is_included;
use pgfo_system::raw_text;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// The catalog is small, so this query is cheap enough to repeat.
const STATE: &str = "SELECT extract(epoch FROM pg_conf_load_time()) AS loaded, \
 (SELECT string_agg(format('ALTER ROLE %s%s RESET session_preload_libraries;', coalesce(quote_ident(rolname), 'ALL'), \
   ' IN DATABASE ' || quote_ident(datname)), ' ' ORDER BY rolname, datname) \
  FROM (SELECT * FROM pg_db_role_setting WHERE EXISTS (SELECT FROM unnest(setconfig) c \
   WHERE split_part(c, '=', 1) = 'session_preload_libraries') LIMIT 10) s \
  LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase) AS resets";
const SERVER: &str = "SELECT current_setting('config_file') AS config_file, current_setting('is_superuser') AS superuser, \
 current_setting('server_version_num')::int / 10000 AS major, current_setting('debug_assertions') AS assertions, setting, source, \
 (SELECT backend_start > pg_conf_load_time() FROM pg_stat_get_activity(pg_backend_pid())) AS unchanged \
 FROM pg_settings WHERE name = 'session_preload_libraries'";
const IN_FILES: &str =
    "SELECT lower(name) AS name, setting, sourcefile, applied FROM pg_file_settings ORDER BY seqno";

/// What can change without a change of any file.
#[derive(Debug)]
pub struct State {
    /// Identifies the last reload.
    pub loaded: String,
    /// The statements that remove the lists of roles and databases, which replace the server's list.
    pub resets: Option<String>,
}

/// The server and its configuration files.
#[derive(Debug)]
pub struct Server {
    pub config_file: PathBuf,
    pub is_superuser: bool,
    /// Why the library would be inactive.
    pub unsupported: Option<String>,
    /// Whether the command line has the list of libraries.
    pub is_fixed: bool,
    /// Whether the list in effect has the library, as far as this session can see.
    pub preloads: bool,
    /// The operator's list in `postgresql.conf` and its includes.
    pub in_files: String,
    /// Whether `postgresql.auto.conf` has a list.
    pub is_altered: bool,
    /// That list, if this session has logged in with it. Any other list may block logins, so `ALTER SYSTEM RESET` must still undo it.
    pub movable: Option<String>,
    /// Whether a later line overrides a setting of pgfo's included files.
    pub is_overridden: bool,
}

impl State {
    pub async fn read(link: &Link, deadline: Instant) -> Result<Self, LinkError> {
        let mut row = link.table(STATE, deadline).await?.pop().unwrap_or_default();
        Ok(Self { loaded: cell(&row, "loaded").to_owned(), resets: row.remove("resets") })
    }
}

impl Server {
    pub async fn read(link: &Link, deadline: Instant) -> Result<Self, LinkError> {
        let row = link.table(SERVER, deadline).await?.pop();
        let row = row.ok_or_else(|| LinkError::unusable("pgfo's role lacks pg_monitor"))?;
        let lines = link.table(IN_FILES, deadline).await?;
        if !lines.iter().any(|line| cell(line, "applied") == "t") {
            return Err(LinkError::unusable("PostgreSQL rejects a line of its configuration"));
        }
        let (altered, lines): (Vec<_>, Vec<_>) =
            lines.iter().partition(|line| cell(line, "sourcefile").ends_with("/postgresql.auto.conf"));
        let is_pgfos = |line: &BTreeMap<_, _>| is_included(cell(line, "sourcefile"));
        let operators = |lines: &[&BTreeMap<_, _>]| {
            let last = lines.iter().rfind(|line| cell(line, "name") == PRELOAD && !is_pgfos(line));
            last.map(|line| cell(line, "setting").to_owned())
        };
        let is_overridden = lines.iter().filter(|line| is_pgfos(line)).any(|own| {
            lines.iter().rfind(|line| line.get("name") == own.get("name")).is_some_and(|last| !is_pgfos(last))
        });
        let (major, source) = (cell(&row, "major"), cell(&row, "source"));
        let unsupported = match major.parse() {
            Ok(MAJOR_MIN..=MAJOR_MAX) if cell(&row, "assertions") == "off" => None,
            Ok(MAJOR_MIN..=MAJOR_MAX) => Some("a build of PostgreSQL with assertions".to_owned()),
            _ => Some(format!("PostgreSQL {major}")),
        };
        let altered = operators(&altered);
        Ok(Self {
            config_file: raw_text::os_string(cell(&row, "config_file")).into(),
            is_superuser: cell(&row, "superuser") == "on",
            unsupported,
            is_fixed: source == "command line",
            preloads: is_listed(cell(&row, "setting"))
                || !["default", "configuration file", "command line"].contains(&source),
            in_files: operators(&lines).unwrap_or_default(),
            is_altered: altered.is_some(),
            movable: altered.filter(|list| list == cell(&row, "setting") && cell(&row, "unchanged") == "t"),
            is_overridden,
        })
    }
}

/// Returns the number of clients' sessions that began before `since`.
pub async fn sessions_before(link: &Link, since: SystemTime, deadline: Instant) -> Result<usize, LinkError> {
    let seconds = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    let query = format!(
        "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND backend_start < to_timestamp({seconds}) \
         AND application_name !~ '^pgfo( |$)' AND pid <> pg_backend_pid()"
    );
    Ok(link.rows(&query, deadline).await?.len())
}

/// Loads a library into this session, which shows whether a login could. That needs a superuser.
pub async fn load(link: &Link, library: &std::path::Path, deadline: Instant) -> Result<(), LinkError> {
    let name = literal(&raw_text::decode(library.as_os_str().as_encoded_bytes()));
    link.rows(&format!("LOAD {name}"), deadline).await.map(drop)
}
