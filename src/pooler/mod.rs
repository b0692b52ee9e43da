//! Controls PgBouncer through its admin console: queries which server it points at, pauses it, points it at another member and
//! resumes it. This module makes no decisions, and no decision waits for it.
//!
//! The console cannot change a database's host, but it can load any configuration file. The pooler's host therefore has one
//! file for each member. The spelling of the file's path records, for the next primary, which action pgfo has not finished.

mod actions;
mod console;
mod error;
mod state;

pub use actions::{Paused, left_behind, pause, point_here, settle};
pub use console::{Console, Mandate};
pub use error::Trouble;
pub use state::{Database, Mark, Sight};

use crate::postgres::{ConnInfo, Connector};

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
}

impl Pooler {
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
