//! Finds the unlogged tables and sequences of the local primary, which are empty on any other member, and whether they hold data.
//! This module changes nothing.

use crate::connection::link::{Connector, LinkError};
use pgfo_system::os::entries;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use tokio::time::{Instant, timeout_at};

/// Returns each name with a query for whether the relation holds data. If the role cannot see all rows, or another session is
/// writing, any page counts as data. The sequences of a table's columns are not listed separately.
const RELATIONS: &str = "\
SELECT format('%I.%I', n.nspname, c.relname), CASE WHEN c.relkind = 'r' AND pg_relation_size(c.oid) = 0 THEN NULL \
 WHEN NOT has_schema_privilege(n.oid, 'USAGE') OR NOT has_table_privilege(c.oid, 'SELECT') OR row_security_active(c.oid) \
  OR c.oid IN (SELECT relation FROM pg_locks WHERE mode = 'RowExclusiveLock') THEN 'SELECT' \
 ELSE format('SELECT FROM ONLY %I.%I %s LIMIT 1', n.nspname, c.relname, CASE c.relkind WHEN 'S' THEN 'WHERE is_called' END) END \
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relpersistence = 'u' AND (c.relkind = 'r' \
 OR c.relkind = 'S' AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_class t ON t.oid = d.refobjid \
  WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype IN ('a', 'i') AND t.relpersistence = 'u')) \
ORDER BY c.relpages DESC, 1";
/// The number of relations that are named for each database.
const NAMES_MAX: usize = 5;

/// The unlogged relations of one database that hold data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unlogged {
    pub database: String,
    /// The names of the largest relations. The list is empty if pgfo could not examine the database.
    pub names: Vec<String>,
    /// How many other relations may hold data.
    pub more: usize,
}

/// Returns the databases that have data in unlogged relations. The files show where to look, so that the result also covers
/// databases to which pgfo may not connect.
pub async fn unlogged(
    local: &Connector,
    data_dir: &Path,
    deadline: Instant,
) -> Result<Vec<Unlogged>, String> {
    let dir = data_dir.to_path_buf();
    let scan =
        timeout_at(deadline, tokio::task::spawn_blocking(move || databases_with_init_forks(&dir))).await;
    let oids = scan.map_err(|_| "the data directory was not read in time")?.map_err(|why| why.to_string())?;
    let oids = oids.map_err(|why| format!("could not read the data directory: {why}"))?;
    if oids.is_empty() {
        return Ok(Vec::new());
    }
    let oids = oids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
    let query = format!("SELECT datname FROM pg_database WHERE oid IN ({oids}) ORDER BY 1");
    let listed = async { local.open_needed(None, deadline).await?.rows(&query, deadline).await };
    let databases = listed.await.map_err(|why| why.to_string())?;
    let mut found = Vec::new();
    for database in databases.into_iter().flatten().flatten() {
        let listed = match Connector::new(local.conninfo().in_database(&database)) {
            Ok(there) => with_data(&there, deadline).await.ok(),
            Err(_) => None,
        };
        if listed.as_ref().is_none_or(|(names, _)| !names.is_empty()) {
            let (names, more) = listed.unwrap_or_default();
            found.push(Unlogged { database, names, more });
        }
    }
    Ok(found)
}

/// Returns the names of the largest relations that hold data, and the number of those that were not examined.
async fn with_data(database: &Connector, deadline: Instant) -> Result<(Vec<String>, usize), LinkError> {
    let link =
        database.open_needed(Some(deadline.saturating_duration_since(Instant::now())), deadline).await?;
    let rows = link.rows(RELATIONS, deadline).await?;
    let mut candidates = rows.iter().filter_map(|row| row.first()?.as_ref().zip(row.get(1)?.as_ref()));
    let mut names = Vec::new();
    while names.len() < NAMES_MAX
        && let Some((name, query)) = candidates.next()
    {
        if !link.rows(query, deadline).await?.is_empty() {
            names.push(name.clone());
        }
    }
    Ok((names, candidates.count()))
}

/// Returns the OIDs of the databases that have an initialization fork in any tablespace. Only unlogged relations have one.
fn databases_with_init_forks(data_dir: &Path) -> io::Result<BTreeSet<u32>> {
    let mut parents = vec![data_dir.join("base")];
    for tablespace in entries(&data_dir.join("pg_tblspc"))? {
        let versions = entries(&tablespace)?.into_iter();
        parents.extend(versions.filter(|dir| name_of(dir).starts_with("PG_")));
    }
    let mut oids = BTreeSet::new();
    for parent in parents {
        for database in entries(&parent)? {
            if let Ok(oid) = name_of(&database).parse()
                && entries(&database)?.iter().any(|file| name_of(file).ends_with("_init"))
            {
                oids.insert(oid);
            }
        }
    }
    Ok(oids)
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initialization_forks_are_found_in_every_tablespace() {
        let data = tempfile::tempdir().unwrap();
        for file in ["base/5/10", "base/6/11_init", "base/pgsql_tmp/x_init", "pg_tblspc/9/PG_15_1/7/12_init"]
        {
            let path = data.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(databases_with_init_forks(data.path()).unwrap(), [6, 7].into());
    }
}
