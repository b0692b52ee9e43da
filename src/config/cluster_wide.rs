//! The keys of pgfo's configuration that should have the same value on all members.

use super::effective::{Entry, entries};
use super::schema::Config;
use crate::postgres::inventory::{Kind, Property, Value};

/// The sections that determine when the members vote and fence. They concern a witness too.
const OF_ALL_MEMBERS: [&str; 4] = ["heartbeat.", "escalation.", "election.", "lease."];
/// The sections and keys that determine what a member with PostgreSQL does in a failover.
const OF_DATA_MEMBERS: [&str; 6] =
    ["fencing.", "replication.", "rejoin.", "pooler.", "failover.lag_max", "failover.locations"];

impl Config {
    /// Returns the cluster-wide keys that concern this member.
    pub fn cluster_wide(&self) -> Vec<Property> {
        let is_in = |starts: &[&str], entry: &Entry| starts.iter().any(|start| entry.path.starts_with(start));
        // Each host may log in to a pooler in its own way, and keeps as much old data as its disk allows.
        let is_shared = |entry: &Entry| {
            is_in(&OF_ALL_MEMBERS, entry)
                || self.postgres.is_some()
                    && is_in(&OF_DATA_MEMBERS, entry)
                    && !entry.path.ends_with(".conninfo")
                    && entry.path != "rejoin.keep"
        };
        let property =
            |entry: Entry| Property::new(Kind::Pgfo, entry.path, Value::plain(entry.shown.trim_matches('"')));
        entries(self).into_iter().filter(is_shared).map(property).collect()
    }
}
