//! Asks the primary's catalogs whether a file is in use. The members legitimately differ in the files of open transactions, of dropped
//! relations, of unfinished indexes, and of transactions that a crash has ended.

use crate::files::{FileId, Kind};
use crate::server::{QUERY_TIMEOUT, Row, array, query};
use pgfo_postgres::{Connector, Link};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// `FirstNormalObjectId`.
const FIRST_USER_OID: u32 = 16_384;
/// A standby can replay the removal or truncation of a file before the primary has performed it. The primary holds an exclusive
/// lock meanwhile. A login would wait for the lock on a database, including that of a template.
const LOCKS: &str = "SELECT database, relation, CASE WHEN classid = 'pg_database'::regclass THEN objid END AS whole_database \
 FROM pg_locks WHERE granted AND (mode = 'AccessExclusiveLock' OR mode = 'ShareLock' AND locktype = 'object')";
/// A connection limit of -2 marks a half-dropped database.
const DATABASES: &str =
    "SELECT oid, datname, dattablespace, datallowconn FROM pg_database WHERE datconnlimit <> -2";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Usage {
    Unused,
    Used(Owner),
    /// The catalog of this database could not be asked, for this reason.
    Unknown(Option<String>, String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) database: Option<String>,
    /// `None` for a file of no relation, and in a database that allows no connections.
    pub(crate) relation: Option<String>,
    /// Whether an extension provides the access method, whose hints are unknown.
    pub(crate) is_of_extension: bool,
    /// Whether the file may be about to be removed, truncated or replaced.
    pub(crate) is_locked: bool,
}

/// Returns the usage of each file. The files are in ascending order.
pub(crate) async fn usage(server: &Connector, link: &Link, files: &[FileId]) -> anyhow::Result<Vec<Usage>> {
    // A transaction that ends between these queries has become visible in the catalogs.
    let locks = query(link, LOCKS).await?;
    let databases = query(link, DATABASES).await?;
    let mut found = Vec::new();
    for files in files.chunk_by(|a, b| a.database == b.database) {
        let oid = files[0].database;
        let database = databases.iter().find(|row| row.optional("oid") == Some(oid));
        let name: Option<String> = database.and_then(|row| row.optional("datname"));
        if oid != 0 && database.is_none() {
            found.extend(files.iter().map(|_| Usage::Unused));
            continue;
        }
        let is_closed = database.is_some_and(|row| !row.is("datallowconn"));
        let relations = match &name {
            _ if locks.iter().any(|row| row.optional("whole_database") == Some(oid)) => {
                Err(anyhow::anyhow!("it is being copied, moved or dropped"))
            }
            _ if is_closed || !files.iter().any(|file| file.is_relation()) => Ok(Vec::new()),
            Some(name) => async { relations(&connect(server, name).await?, files).await }.await,
            None => relations(link, files).await,
        };
        let locked: Vec<u32> = locks
            .iter()
            .filter(|row| row.optional("database") == Some(oid))
            .filter_map(|row| row.optional("relation"))
            .collect();
        let owner = Owner { database: name.clone(), ..Owner::default() };
        found.extend(files.iter().map(|file| match &relations {
            Err(why) => Usage::Unknown(
                name.clone(),
                format!("the database {} cannot be examined: {why:#}", name.as_deref().unwrap_or("of pgfo")),
            ),
            Ok(relations) if file.is_relation() && !is_closed => {
                relations.iter().find(|row| describes(row, *file)).map_or(Usage::Unused, |row| {
                    Usage::Used(Owner {
                        relation: row.optional("name"),
                        is_of_extension: row.is("is_of_extension"),
                        is_locked: row.optional("oid").is_some_and(|oid| locked.contains(&oid)),
                        ..owner.clone()
                    })
                })
            }
            // A database that was moved may have left its former directory behind.
            Ok(_)
                if !file.is_relation()
                    && database.is_some_and(|row| row.optional("dattablespace") != Some(file.tablespace)) =>
            {
                Usage::Unused
            }
            Ok(_) => {
                let is_locked = file.kind == Kind::Map && locked.iter().any(|oid| *oid < FIRST_USER_OID);
                Usage::Used(Owner { is_locked, ..owner.clone() })
            }
        }));
    }
    Ok(found)
}

async fn connect(server: &Connector, database: &str) -> anyhow::Result<Link> {
    let there = Connector::new(server.conninfo().in_database(database))?;
    open(&there).await
}

/// Opens a session in which no user's function can stand in for a built-in one, and whose commits wait for no standby.
pub(crate) async fn open(server: &Connector) -> anyhow::Result<Link> {
    let link = server.open(Some(QUERY_TIMEOUT), Instant::now() + QUERY_TIMEOUT).await?;
    query(&link, "SET search_path = pg_catalog, pg_temp; SET synchronous_commit = local; SET jit = off")
        .await?;
    Ok(link)
}

async fn relations(link: &Link, files: &[FileId]) -> anyhow::Result<Vec<Row>> {
    let sql = format!(
        "SELECT space, filenode, c.oid, c.oid::regclass AS name, relpersistence, relam::int8 >= {FIRST_USER_OID} AS is_of_extension \
         FROM unnest({}, {}) AS file (space, filenode) JOIN pg_class c ON c.oid = pg_filenode_relation(space::oid, filenode::oid) \
         WHERE NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = c.oid AND NOT (indisvalid AND indislive))",
        array(files.iter().map(|file| file.tablespace)),
        array(files.iter().map(|file| file.filenode)),
    );
    query(link, &sql).await
}

fn describes(row: &Row, file: FileId) -> bool {
    let persistence = if file.kind == Kind::Init { 'u' } else { 'p' };
    row.optional("filenode") == Some(file.filenode)
        && row.optional("space") == Some(file.tablespace)
        && row.optional("relpersistence") == Some(persistence)
}

/// Flushes all WAL up to the end of a record. That includes the asynchronous commits that the catalogs have shown.
pub(crate) async fn flush_wal(link: &Link) -> anyhow::Result<()> {
    query(link, "BEGIN READ WRITE; SELECT pg_logical_emit_message(true, 'pgfo', ''); COMMIT").await.map(drop)
}
