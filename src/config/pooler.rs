//! `[[pooler]]`: the connection poolers that pgfo points at the primary. This module reads and validates their keys. It does
//! not control the poolers.

use super::conninfo::Conninfo;
use super::finding::{ConfigFault, Findings};
use super::membership::PeerAddress;
use super::reader::Section;
use super::values;
use crate::postgres::{ConnInfo, ConnInfoError, expand};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::de::DeValue;

/// Default path of the per-member files on a pooler's host.
const CONFIG_FILE: &str = "/etc/pgbouncer/pgfo/%a.ini";
/// Default connection string for the admin console.
const CONNINFO: &str = "user=pgfo";
/// PgBouncer truncates longer names.
const DATABASE_BYTES_MAX: usize = 63;
/// PgBouncer's console accepts values of up to 255 bytes, and a member name has at most 63.
const CONFIG_FILE_BYTES_MAX: usize = 180;

/// One PgBouncer instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pooler {
    /// `address` (required): the address of the admin console.
    pub address: PeerAddress,
    /// `conninfo`: the login for the admin console. It must not specify a server. Default: `user=pgfo`.
    pub conninfo: Conninfo,
    /// `config_file`: the file on the pooler's host that points the pooler at a member. `%a` is replaced with the member's
    /// name.
    pub config_file: PathBuf,
    /// `databases`: the pooler's databases that belong to this cluster. Default: all.
    pub databases: Vec<String>,
}

impl Pooler {
    /// Returns the connection string for the admin console, including secrets.
    pub fn console(&self, database: &str) -> Result<String, ConnInfoError> {
        ConnInfo::at(self.conninfo.expose(), self.address.host(), self.address.port(), database)
    }

    /// Returns the path of the file that points the pooler at `member`.
    pub fn file_of(&self, member: &str) -> String {
        // The expansion was tested when the configuration was read, and member names never need quoting.
        expand(&self.config_file.to_string_lossy(), &[('a', member)]).unwrap_or_default()
    }
}

pub(super) fn read(mut section: Section<'_, '_>) -> Pooler {
    Pooler {
        address: section.required("address", values::address),
        conninfo: section.or("conninfo", conninfo, Conninfo::new(CONNINFO).unwrap_or_default()),
        config_file: section.or("config_file", config_file, PathBuf::from(CONFIG_FILE)),
        databases: section.or("databases", databases, Vec::new()),
    }
}

/// Runs the checks across poolers, for values that are individually valid.
pub(super) fn validate(poolers: &[Pooler], findings: &mut Findings<'_>) {
    let mut first_places = BTreeMap::new();
    for (index, pooler) in poolers.iter().enumerate() {
        let key = |index: usize, key: &str| format!("pooler[{}].{key}", index + 1);
        if !findings.are_sound(&[key(index, "address")]) {
            continue;
        }
        let address = pooler.address.to_string();
        match first_places.get(&address) {
            Some(first) => {
                let line = findings.line_of(&key(*first, "address"));
                let problem = format!("{address:?} is already used by the pooler at line {line}");
                let remedy = "list each pooler once, with all of its databases";
                findings.error(&key(index, "address"), ConfigFault::new(problem, remedy));
            }
            None => {
                first_places.insert(address, index);
            }
        }
    }
}

fn conninfo(value: &DeValue<'_>) -> Result<Conninfo, ConfigFault> {
    let conninfo = values::conninfo(value)?;
    // The server is arbitrary: this only checks that the string does not specify a server itself.
    match ConnInfo::at(conninfo.expose(), "localhost", 1, "x") {
        Ok(_) => Ok(conninfo),
        Err(ConnInfoError::Unsupported { key, .. }) => Err(ConfigFault::new(
            format!("connection parameter \"{key}\" is not allowed here"),
            "remove it: the address key specifies the console's host and port",
        )),
        Err(error) => Err(ConfigFault::new(error.to_string(), error.remedy())),
    }
}

fn config_file(value: &DeValue<'_>) -> Result<PathBuf, ConfigFault> {
    let remedy =
        format!("use a path such as {CONFIG_FILE:?}, where %a is replaced with the name of the primary");
    let path = values::path(value)?;
    let text = path.to_string_lossy();
    let of = |member: &str| expand(&text, &[('a', member)]).map_err(|error| error.to_string());
    let problem = match (of("a"), of("b")) {
        (Err(error), _) | (_, Err(error)) => error,
        (Ok(one), Ok(other)) if one == other => "the path is the same for every member".to_owned(),
        _ if text.len() > CONFIG_FILE_BYTES_MAX => format!("a path of {} bytes is too long", text.len()),
        _ if text.contains(char::is_control) => "the path contains a control character".to_owned(),
        _ if Path::new(&*text).file_name().is_none() => "the path has no file name".to_owned(),
        _ => return Ok(path),
    };
    Err(ConfigFault::new(problem, remedy))
}

fn databases(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "use a list of names, such as [\"app\"], or omit the key to select all databases";
    let refused = |name: &str| {
        let is_name =
            !name.is_empty() && name.len() <= DATABASE_BYTES_MAX && !name.contains(char::is_control);
        (!is_name || name == crate::pooler::CONSOLE).then_some("is not a valid pooler database")
    };
    let names = values::list(value, "names", remedy, refused)?;
    if names.is_empty() {
        return Err(ConfigFault::new("the list is empty", remedy));
    }
    Ok(names)
}
