//! Controls PgBouncer through its admin console: queries which server it points at, pauses it, points it at another member and
//! resumes it. This module makes no decisions, and no decision waits for it.
//!
//! The console cannot change a database's host, but it can load any configuration file. The pooler's host therefore has one
//! file for each member. The spelling of the file's path records, for the next primary, which action pgfo has not finished.

mod actions;
mod console;
mod error;
mod proof;
mod state;

pub use actions::{Paused, abort_left_behind, left_behind, pause, point_here, release, settle};
pub use console::{Console, Mandate};
pub use error::Trouble;
pub use proof::{Activity, is_paused_as_a_whole, prove, try_file};
pub use state::{Database, Mark, Sight};

use crate::{ConnInfo, Connector};
use std::collections::BTreeMap;

/// The name of the database that provides the admin console.
pub const CONSOLE: &str = "pgbouncer";

/// One pooler, as this member controls it.
#[derive(Clone, Debug)]
pub struct Pooler {
    /// The configured `host:port`, which names the pooler in messages.
    pub address: String,
    pub connector: Connector,
    /// The pooler's databases that belong to the cluster. An empty list means all databases.
    pub databases: Vec<String>,
    /// The configuration file on the pooler's host that points at this member.
    pub file: String,
    /// The connection string of this member's PostgreSQL.
    pub here: ConnInfo,
    /// `file` and `here` of each other data member, by name.
    pub others: BTreeMap<String, (String, ConnInfo)>,
}

impl Pooler {
    /// Returns the pooler as another member would point it at itself.
    pub fn toward(&self, member: &str) -> Option<Self> {
        let (file, here) = self.others.get(member)?.clone();
        Some(Self { file, here, ..self.clone() })
    }

    /// Returns whether a database belongs to the cluster.
    fn has(&self, database: &str) -> bool {
        if self.databases.is_empty() {
            database != CONSOLE
        } else {
            self.databases.iter().any(|ours| ours == database)
        }
    }

    /// Returns the targets of a command: each database, or `None` for all databases at once.
    fn scopes(&self) -> Vec<Option<&str>> {
        if self.databases.is_empty() {
            return vec![None];
        }
        self.databases.iter().map(|name| Some(name.as_str())).collect()
    }
}
