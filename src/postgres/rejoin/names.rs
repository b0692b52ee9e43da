//! Resolves the file numbers in the WAL to table names. The old PostgreSQL instance knows all of the tables, and the new
//! primary knows the tables that existed before the fork point.

use super::loss::Node;
use super::tools::Tools;
use crate::Connector;
use std::collections::BTreeMap;

/// Maps a table's file to its database and name.
pub(super) type Names = BTreeMap<Node, (String, String)>;

/// Adds the names that a server knows. If the server cannot be queried, no names are added, and the tables are reported by file
/// number.
pub(super) fn learn<'n>(
    tools: &Tools,
    server: &Connector,
    nodes: impl Iterator<Item = &'n Node>,
    names: &mut Names,
) {
    let mut by_database: BTreeMap<u32, Vec<Node>> = BTreeMap::new();
    for node in nodes.filter(|node| !names.contains_key(node)) {
        by_database.entry(node.1).or_default().push(*node);
    }
    if by_database.is_empty() {
        return;
    }
    let Ok(link) = tools.open(server) else { return };
    let databases = tools.rows(&link, "SELECT oid, datname FROM pg_database").unwrap_or_default();
    for row in databases {
        let [Some(oid), Some(database)] = row.as_slice() else { continue };
        let Some(nodes) = oid.parse().ok().and_then(|oid: u32| by_database.get(&oid)) else { continue };
        let Ok(within) = Connector::new(server.conninfo().in_database(database)) else { continue };
        let Ok(link) = tools.open(&within) else { continue };
        let list: Vec<_> = nodes.iter().map(|(t, _, n)| format!("({t}::oid, {n}::oid)")).collect();
        let sql = format!(
            "SELECT t, n, pg_filenode_relation(t, n)::regclass::text FROM (VALUES {}) AS v (t, n)",
            list.join(", ")
        );
        for row in tools.rows(&link, &sql).unwrap_or_default() {
            let [Some(tablespace), Some(number), Some(name)] = row.as_slice() else { continue };
            if let (Ok(tablespace), Ok(number), Ok(oid)) = (tablespace.parse(), number.parse(), oid.parse()) {
                names.insert((tablespace, oid, number), (database.clone(), name.clone()));
            }
        }
    }
}
