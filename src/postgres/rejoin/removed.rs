//! Finds the tables and databases that lost transactions truncated or dropped. Their WAL lists only the deleted files. The new
//! primary still has those files and knows their tables, and the old data shows whether a table still exists.

use super::loss::{Node, Reading};
use super::tools::Tools;
use crate::Connector;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A table whose entire contents a lost transaction removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Relation {
    database: String,
    name: String,
    #[serde(skip)]
    oid: String,
}

/// The keys of `lost.json` other than the row counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Removed {
    /// A table rewrite, for example by `VACUUM FULL`, looks the same as a truncation in the WAL.
    truncated_tables: Vec<Relation>,
    dropped_tables: Vec<Relation>,
    dropped_databases: Vec<String>,
    /// The deleted files that no server could resolve to a name, as `tablespace/database/file`.
    unnamed_files: Vec<String>,
}

impl Removed {
    /// Asks the primary for the names. Each table counts as truncated until [`Self::mark_dropped`] has run.
    pub(super) fn named(tools: &Tools, primary: &Connector, reading: &Reading) -> Self {
        let mut removed = Self::default();
        let mut by_database: BTreeMap<u32, Vec<Node>> = BTreeMap::new();
        reading.deleted_files().for_each(|node| by_database.entry(node.1).or_default().push(*node));
        if by_database.is_empty() && reading.dropped_databases.is_empty() {
            return removed;
        }
        let databases =
            rows(tools, primary, None, "SELECT oid, datname FROM pg_database").unwrap_or_default();
        let name_of =
            |oid: u32| databases.iter().find(|row| row[0] == oid.to_string()).map(|row| row[1].clone());
        let dropped = reading.dropped_databases.iter();
        removed.dropped_databases =
            dropped.map(|oid| name_of(*oid).unwrap_or_else(|| format!("database {oid}"))).collect();
        for (oid, nodes) in by_database {
            let list: Vec<_> =
                nodes.iter().map(|(space, _, file)| format!("({space}::oid, {file}::oid)")).collect();
            let sql = format!(
                "SELECT t || '/{oid}/' || n, coalesce(c.oid::text, ''), coalesce(c.oid::regclass::text, ''), coalesce(c.relkind::text, '') \
                 FROM (VALUES {}) AS v (t, n) LEFT JOIN pg_class c ON c.oid = pg_filenode_relation(t, n) ORDER BY 3",
                list.join(", ")
            );
            let found = name_of(oid)
                .and_then(|database| Some((rows(tools, primary, Some(&database), &sql)?, database)));
            let Some((found, database)) = found else {
                removed
                    .unnamed_files
                    .extend(nodes.iter().map(|(space, _, file)| format!("{space}/{oid}/{file}")));
                continue;
            };
            for row in found {
                let Ok([file, oid, name, kind]) = <[String; 4]>::try_from(row) else { continue };
                match kind.as_str() {
                    "r" | "m" => {
                        removed.truncated_tables.push(Relation { database: database.clone(), name, oid })
                    }
                    "" => removed.unnamed_files.push(file),
                    // Indexes, sequences and TOAST tables are covered by their table.
                    _ => {}
                }
            }
        }
        removed
    }

    pub(super) fn has_tables(&self) -> bool {
        !self.truncated_tables.is_empty()
    }

    /// Marks the tables that no longer exist in the old data as dropped.
    pub(super) fn mark_dropped(&mut self, tools: &Tools, old: &Connector) {
        let mut existing: BTreeMap<String, Option<BTreeSet<String>>> = BTreeMap::new();
        for table in std::mem::take(&mut self.truncated_tables) {
            let sql = "SELECT oid FROM pg_class WHERE relkind IN ('r', 'm')";
            let oids = existing.entry(table.database.clone());
            let oids = oids.or_insert_with(|| {
                Some(rows(tools, old, Some(&table.database), sql)?.into_iter().flatten().collect())
            });
            match oids.as_ref().is_some_and(|oids| !oids.contains(&table.oid)) {
                true => self.dropped_tables.push(table),
                false => self.truncated_tables.push(table),
            }
        }
    }

    /// Returns one sentence for each kind of removal that occurred.
    pub(super) fn sentences(&self) -> Vec<String> {
        let tables = |tables: &[Relation]| -> Vec<String> {
            tables.iter().map(|table| format!("{} in {}", table.name, table.database)).collect()
        };
        let kinds = [
            ("truncated or rewrote", tables(&self.truncated_tables)),
            ("dropped", tables(&self.dropped_tables)),
            ("dropped the database", self.dropped_databases.clone()),
        ];
        let occurred = kinds.into_iter().filter(|(_, names)| !names.is_empty());
        occurred.map(|(what, names)| format!("lost transactions {what} {}", names.join(", "))).collect()
    }
}

/// Runs a query, or returns `None` if the server cannot be queried. The report then shows numbers instead of names.
fn rows(tools: &Tools, server: &Connector, database: Option<&str>, sql: &str) -> Option<Vec<Vec<String>>> {
    let connector = match database {
        Some(database) => Connector::new(server.conninfo().in_database(database)).ok()?,
        None => server.clone(),
    };
    let rows = tools.rows(&tools.open(&connector).ok()?, sql).ok()?;
    Some(rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
}
