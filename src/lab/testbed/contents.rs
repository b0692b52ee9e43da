//! Compares the contents of standbys with their primary's. It uses only SQL, so it works wherever a superuser can log in.
//!
//! A standby is a physical copy. Every row of every logged table and catalog must therefore have the same place, transaction IDs
//! and values. Clients may insert rows during a comparison, but must not change any.
//!
//! The standbys are read first. A read on the primary sets hint bits and logs page images, which would repair a standby's pages.

use super::cluster::Cluster;
use super::error::{DemoError, Result};
use super::node::{Node, QUERY_WITHIN};
use super::wait::{Deadline, poll};
use std::collections::{BTreeMap, BTreeSet};

/// Makes the text of a row independent of the member's settings.
const SETTINGS: &str = "SET search_path = pg_catalog; SET timezone = UTC; SET datestyle = ISO; SET intervalstyle = postgres; \
    SET extra_float_digits = 1; SET bytea_output = hex; SET lc_monetary = 'C'; SET jit = off; SET statement_timeout = 0";
/// An interrupted `DROP DATABASE` leaves the limit -2.
const DATABASES: &str = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
/// Returns a digest and the name of each table. Rows that are newer than the snapshot do not count. The part after the slash
/// covers `xmax`, which autovacuum may clear.
const DIGESTS: &str = r#"SELECT substring(query_to_xml(format($$
        SELECT count(*) || ' rows with the digest ' || coalesce(bit_xor(hashtextextended(ROW(ctid, xmin, t.*)::text COLLATE "C", 0)), 0)
            || '/' || coalesce(sum(xmax::text::bigint), 0) AS d
        FROM ONLY %s t WHERE pg_visible_in_snapshot(xmin::text::xid8, '{snapshot}')$$, oid::regclass), false, true, '')::text, '<d>(.*)</d>')
        || ':' || oid::regclass
    FROM pg_class WHERE relkind IN ('r', 'm') AND relpersistence = 'p' AND relispopulated"#;
/// Flushes all WAL, including that of open transactions, and returns its end.
const FLUSH: &str = "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; \
    SELECT pg_logical_emit_message(true, 'pgfo_harness', ''); COMMIT";
/// Describes the page with the highest LSN, if that is beyond the WAL. A page begins with its LSN, as two little-endian halves.
const PAGE_BEYOND_WAL: &str = r"WITH RECURSIVE entry(path, isdir, size) AS (
        SELECT unnest('{base,global,pg_tblspc}'::text[]), true, 0::bigint
        UNION ALL SELECT path || '/' || name, file.isdir, file.size
        FROM entry, pg_ls_dir(CASE WHEN isdir THEN path END, true, false) name, pg_stat_file(path || '/' || name, true) file
        WHERE name ~ '^\d+(_vm|_fsm)?(\.\d+)?$' OR starts_with(name, 'PG_' || current_setting('server_version_num')::int / 10000)
    ), newest AS MATERIALIZED (
        SELECT path, block, (SELECT '0/0'::pg_lsn + sum(get_byte(head, n)::bigint << (n + 4) % 8 * 8) FROM generate_series(0, 7) n) AS lsn
        FROM entry, generate_series(0, size / 8192 - 1) block, pg_read_binary_file(CASE WHEN NOT isdir THEN path END, block * 8192, 8, true) head
        WHERE length(head) = 8 ORDER BY lsn DESC LIMIT 1
    ), ended AS MATERIALIZED (
        SELECT *, CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
            ELSE pg_current_wal_insert_lsn() END AS wal FROM newest
    ) SELECT format('block %s of %s has the LSN %s, but the WAL ends at %s', block, path, lsn, wal) FROM ended WHERE lsn > wal";

/// A running PostgreSQL instance.
pub trait Instance {
    fn name(&self) -> &str;
    /// Runs statements in a database as a superuser, and returns their only column.
    fn column(&self, database: &str, sql: &str) -> Result<Vec<String>, String>;
}

impl Instance for Node {
    fn name(&self) -> &str {
        self.name()
    }

    fn column(&self, database: &str, sql: &str) -> Result<Vec<String>, String> {
        let rows = self.session_in(database).and_then(|mut session| session.query(sql, QUERY_WITHIN));
        Ok(rows.map_err(|error| error.to_string())?.into_iter().flatten().flatten().collect())
    }
}

impl Cluster {
    /// Runs [`compare_contents`] on all data members whose PostgreSQL runs. Exactly one of them must be a primary.
    pub fn compare_contents(&self, deadline: Deadline) -> Result<()> {
        let [primary] = self.wait_until("a single primary", deadline, || {
            <[&Node; 1]>::try_from(self.writable_nodes()).map_err(|all| format!("{} are writable", all.len()))
        })?;
        // An upgrade moves the data directory, in which the harness looks for the postmaster.
        let runs = |node: &&Node| node.is_postgres_running() || node.session().is_ok();
        let standbys = self.wait_until("a standby to run", deadline, || {
            let all: Vec<&Node> =
                self.data_nodes().filter(|it| it.name() != primary.name()).filter(runs).collect();
            if all.is_empty() { Err("none runs".to_owned()) } else { Ok(all) }
        })?;
        compare_contents(primary, &standbys, deadline)
    }
}

/// Checks that the standbys have the primary's contents in all databases, and that no instance has a page from beyond its WAL.
///
/// # Errors
/// Returns [`DemoError::Contents`] with the differences, or another error if no comparison was possible before the deadline.
pub fn compare_contents<I: Instance>(primary: &I, standbys: &[&I], deadline: Deadline) -> Result<()> {
    if standbys.is_empty() {
        return Err(DemoError::State(format!(
            "no standby runs that could be compared with {}",
            primary.name()
        )));
    }
    let found = poll(deadline, || differences(primary, standbys, deadline));
    let found = found.map_err(|seen| {
        DemoError::timed_out("a comparison of the contents", deadline, seen, String::new())
    })?;
    if found.is_empty() { Ok(()) } else { Err(DemoError::Contents(found)) }
}

/// Compares once. An error means that this attempt has no verdict.
fn differences<I: Instance>(primary: &I, standbys: &[&I], deadline: Deadline) -> Result<Vec<String>, String> {
    let snapshot = primary.column("postgres", "SELECT pg_current_snapshot()")?.concat();
    let caught_up = |standby: &&I| {
        await_replay(*standby, &primary.column("postgres", FLUSH)?.concat(), deadline)?;
        digests(*standby, &snapshot)
    };
    let first: Vec<_> = standbys.iter().map(caught_up).collect::<Result<_, _>>()?;
    let (mut found, mut changing) = (Vec::new(), None);
    for instance in standbys.iter().chain([&primary]) {
        let pages = instance.column("postgres", &format!("{SETTINGS}; {PAGE_BEYOND_WAL}"))?;
        found.extend(pages.iter().map(|page| format!("{}: {page}", instance.name())));
    }
    let expected = digests(primary, &snapshot)?;
    for (standby, first) in standbys.iter().zip(first).filter(|(_, first)| *first != expected) {
        // Autovacuum may have changed a catalog or an `xmax` in between, so such a difference has to persist.
        let (second, later) = (caught_up(standby)?, digests(primary, &snapshot)?);
        for table in expected.keys().chain(first.keys()).collect::<BTreeSet<_>>() {
            let [first, expected, second, later] = [&first, &expected, &second, &later]
                .map(|it| it.get(table).map_or("nothing", String::as_str));
            let has_other_rows =
                !table.starts_with("pg_") && first.split('/').next() != expected.split('/').next();
            if has_other_rows || second != expected && later == expected {
                found.push(format!(
                    "{table}: {} has {first}, but {} has {expected}",
                    standby.name(),
                    primary.name()
                ));
            } else if second != expected {
                changing = Some(format!("{table} keeps changing"));
            }
        }
    }
    changing.filter(|_| found.is_empty()).map_or(Ok(found), Err)
}

/// Waits until a standby has replayed the WAL up to `end`.
pub fn await_replay(standby: &impl Instance, end: &str, deadline: Deadline) -> Result<(), String> {
    let behind = format!("SELECT lsn FROM coalesce(pg_last_wal_replay_lsn(), '0/0') lsn WHERE lsn < '{end}'");
    poll(deadline, || match standby.column("postgres", &behind)?.first() {
        Some(at) => Err(format!("{} has replayed up to {at} instead of {end}", standby.name())),
        None => Ok(()),
    })
}

/// Returns the digest of each table, by its database and name.
fn digests(instance: &impl Instance, snapshot: &str) -> Result<BTreeMap<String, String>, String> {
    let sql = format!("{SETTINGS}; {}", DIGESTS.replace("{snapshot}", snapshot));
    let mut all = BTreeMap::new();
    for database in instance.column("postgres", DATABASES)? {
        for line in instance.column(&database, &sql)? {
            let (digest, table) =
                line.split_once(':').ok_or_else(|| format!("unexpected digest {line:?}"))?;
            all.insert(format!("{table} in {database}"), digest.to_owned());
        }
    }
    if all.is_empty() { Err(format!("{} has returned no digest", instance.name())) } else { Ok(all) }
}
