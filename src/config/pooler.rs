//! `[[pooler]]`: the connection poolers that pgfo points at the primary. This module validates their keys. It does
//! not control the poolers.

use super::finding::{ConfigFault, Findings};
use super::keys::Pooler;
use pgfo_postgres::{ConnInfo, ConnInfoError, expand};
use std::collections::BTreeMap;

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
