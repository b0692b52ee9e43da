//! The members whose PostgreSQL has proven its identity through TLS and channel binding. Every later login of this host demands that
//! proof, so an unrelated server at a member's address gets neither a password nor trust.

use super::near_log::{read_near_log, store_near_log};
use pgfo_postgres::Protection;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "protected.json";

/// The names of those members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protected {
    pub bound: BTreeSet<String>,
    /// The other members whose daemons have confirmed that their PostgreSQL does not even offer SCRAM.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub without_scram: BTreeSet<String>,
}

impl Protected {
    pub(super) const NONE: Self = Self { bound: BTreeSet::new(), without_scram: BTreeSet::new() };

    /// Reads the names that the member with this event log knows.
    pub fn read(directory: &Path) -> io::Result<Self> {
        read_near_log(directory, FILE).map(Option::unwrap_or_default).map_err(|why| {
            let file = format!("{}.{FILE}", directory.display());
            io::Error::new(why.kind(), format!("could not read {file}: {why}; delete it if it is damaged"))
        })
    }

    /// Stores the names and returns their path. Without names, the file is removed.
    pub fn store(&self, directory: &Path) -> io::Result<Option<PathBuf>> {
        store_near_log(directory, FILE, Some(self).filter(|it| !it.is_empty()))
    }

    pub fn is_empty(&self) -> bool {
        self.bound.is_empty()
    }

    /// Returns the connection string for a login to `member`, unless `conninfo` stays as it is. The members share their roles and
    /// rules, so one that has not been reached yet uses SCRAM like the others.
    pub fn login(&self, member: &str, conninfo: &str) -> Option<String> {
        let protection = if self.bound.contains(member) { Protection::Binding } else { Protection::Scram };
        if self.is_empty() || self.without_scram.contains(member) { None } else { protection.of(conninfo) }
    }
}
