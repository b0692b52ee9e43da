//! The mixed workload: what an ordinary application does to a database, in small portions. Its commits do not wait for a standby,
//! so a deposed primary diverges as far as it can. The caller decides when and where each script runs.

use super::contents::Instance as _;
use super::error::{DemoError, Result};
use super::node::{Node, QUERY_WITHIN};
use super::session::Session;
use pgfo_replay::simulation::Draw;

/// The settings that the workload needs on every member.
pub const SETTINGS: &str = "max_prepared_transactions = 10\nallow_in_place_tablespaces = on";
/// With so few buffers, the pages of open transactions reach the disk.
pub const FEW_BUFFERS: &str = "shared_buffers = 2MB";
/// Creates the tables. `batch` has more pages than [`FEW_BUFFERS`] holds.
pub const CREATE: &str = "
    CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL, name text UNIQUE);
    INSERT INTO account SELECT n, 0, md5(n::text) FROM generate_series(0, 999) n;
    CREATE TABLE item (id serial PRIMARY KEY, account int REFERENCES account, tags int[], span int4range, place point, body text);
    CREATE INDEX ON item USING hash (account); CREATE INDEX ON item USING gin (tags); CREATE INDEX ON item USING gist (span);
    CREATE INDEX ON item USING spgist (place); CREATE INDEX ON item USING brin ((id + 0)) WITH (pages_per_range = 1);
    CREATE TABLE queue (id serial PRIMARY KEY);
    CREATE TABLE journal (id serial PRIMARY KEY, note int);
    CREATE TABLE batch WITH (fillfactor = 10) AS SELECT generate_series(0, 399) AS id, 0 AS turn, repeat('x', 400) AS pad";

/// Statements that run in turn. `$a` and `$b` stand for numbers below 1,000. The rows of a result are run as statements too.
pub type Script = &'static [&'static str];

const INSERT: &str = "INSERT INTO item (account, tags, span, place, body) \
    SELECT ($a + n) % 1000, ARRAY[n, $b % 20], int4range($a, $a + n), point($a, $b), 'short' FROM generate_series(1, 4) n";

/// Short transactions that change rows.
pub const ROWS: &[Script] = &[
    &[INSERT],
    &[
        "UPDATE account SET balance = balance + 7 WHERE id = $a; UPDATE account SET balance = balance - 7 WHERE id = $b",
    ],
    &["UPDATE account SET name = md5(name) WHERE id BETWEEN $a AND $a + 2"],
    &["UPDATE item SET tags = ARRAY[$b % 20], place = point($b, $a) WHERE id % 200 = $a % 200"],
    &["UPDATE item SET body = (SELECT string_agg(md5((n * $a)::text), '') FROM generate_series(1, 200) n) \
       WHERE id = (SELECT max(id) FROM item)"],
    &["DELETE FROM item WHERE id % 100 = $a % 100"],
    &[
        "BEGIN; DELETE FROM item WHERE id % 100 = $a % 100; UPDATE account SET balance = balance + 1 WHERE id = $b; ROLLBACK",
    ],
    // The lock and the subtransaction's update form a multixact.
    &[
        "BEGIN; SELECT FROM account WHERE id = $a FOR SHARE; SAVEPOINT kept; UPDATE account SET balance = balance WHERE id = $a",
        INSERT,
        "SAVEPOINT undone; UPDATE account SET balance = balance + 1 WHERE id = $b; ROLLBACK TO undone; COMMIT",
    ],
    &["INSERT INTO queue SELECT FROM generate_series(1, 5)"],
    // One transaction is nearly always prepared, so that another primary has to end it.
    &[
        "SELECT format('%s PREPARED %L', CASE WHEN $a < 700 THEN 'COMMIT' ELSE 'ROLLBACK' END, gid) FROM pg_prepared_xacts",
        "BEGIN; INSERT INTO journal (note) VALUES ($a); PREPARE TRANSACTION 'mixed $a $b'",
    ],
];

/// Maintenance and DDL, which create, truncate and remove files.
pub const TABLES: &[Script] = &[
    &["VACUUM item"],
    &["VACUUM (FREEZE, ANALYZE) account"],
    &["DELETE FROM queue", "VACUUM queue"],
    &["TRUNCATE queue"],
    &["VACUUM FULL queue"],
    &["REINDEX TABLE queue"],
    &["BEGIN; TRUNCATE queue; CREATE TABLE undone AS SELECT $a; ROLLBACK"],
    &["DROP TABLE IF EXISTS passing"],
    &[
        "DROP TABLE IF EXISTS passing; CREATE TABLE passing AS SELECT generate_series(0, $a % 100) AS n; CREATE INDEX ON passing (n)",
    ],
    &["ALTER TABLE IF EXISTS passing ALTER n TYPE bigint USING n + 1"],
];

/// Begins a transaction with more subtransactions than a snapshot can list. A standby that starts from a checkpoint within
/// that transaction grants no session until the transaction has ended.
pub const OPEN_BATCH: &str = "BEGIN; DO 'BEGIN FOR n IN 1..100 LOOP \
    BEGIN INSERT INTO journal (note) VALUES (n); EXCEPTION WHEN unique_violation THEN NULL; END; END LOOP; END'";
const CREATE_DATABASE: &str = "SELECT 'CREATE DATABASE passing TEMPLATE template0' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = 'passing')";
const HOLD: &str = "SELECT FROM pg_sleep(2 + $a / 250.0)";
const END: &str = "SELECT CASE WHEN $b < 500 THEN 'COMMIT' ELSE 'ROLLBACK' END";

/// Transactions that stay open for seconds, and the statements that force a checkpoint.
pub const LONG: &[Script] = &[
    &[OPEN_BATCH, "CHECKPOINT", HOLD, END],
    &["BEGIN; UPDATE batch SET turn = turn + 1", HOLD, END],
    &["BEGIN; DELETE FROM batch", HOLD, "ROLLBACK"],
    &[
        CREATE_DATABASE,
        "DROP DATABASE IF EXISTS copied WITH (FORCE)",
        "SELECT 'CREATE DATABASE copied TEMPLATE passing' \
         || CASE WHEN current_setting('server_version_num')::int >= 150000 THEN ' STRATEGY file_copy' ELSE '' END",
        HOLD,
    ],
    // The members share one machine, so the tablespace lies in the data directory. `pg_rewind` supports that since version 17.
    &[
        CREATE_DATABASE,
        "SELECT format('CREATE TABLESPACE spare LOCATION %L', '') WHERE current_setting('server_version_num')::int >= 170000 \
         AND NOT EXISTS (SELECT FROM pg_tablespace WHERE spcname = 'spare')",
        "SELECT 'ALTER DATABASE passing SET TABLESPACE ' || spcname FROM pg_tablespace t, pg_database \
         WHERE datname = 'passing' AND spcname IN ('pg_default', 'spare') AND t.oid <> dattablespace",
        HOLD,
    ],
    &["DROP DATABASE IF EXISTS passing WITH (FORCE)"],
];

/// Runs a script with the numbers of this draw. After an error, the session must not be used again.
pub fn run(session: &mut Session, script: Script, draw: Draw) -> Result<()> {
    let [a, b] = [draw, draw.again()].map(|draw| draw.below(1_000).to_string());
    session.query("SET synchronous_commit = local; SET lock_timeout = '5s'", QUERY_WITHIN)?;
    for statement in script {
        let rows = session.query(&statement.replace("$a", &a).replace("$b", &b), QUERY_WITHIN)?;
        for generated in rows.into_iter().flatten().flatten() {
            session.query(&generated, QUERY_WITHIN)?;
        }
    }
    Ok(())
}

/// One condition for each index of `item` that `amcheck` cannot examine in all versions.
const INDEXED: [&str; 5] = [
    "account = ANY (ARRAY(SELECT generate_series(0, 999)))",
    "tags && ARRAY(SELECT generate_series(0, 9))",
    "span && int4range(0, 700)",
    "place <@ box '(0,0),(700,700)'",
    "id + 0 > 10",
];
const AMCHECK: &str = "SELECT FROM pg_class c, bt_index_check(c.oid, true) WHERE relkind = 'i' AND relpersistence = 'p' \
        AND relam = (SELECT oid FROM pg_am WHERE amname = 'btree'); \
    SELECT relname || ': ' || msg FROM pg_class c, verify_heapam(c.oid) WHERE relkind IN ('r', 't') AND relpersistence = 'p'";

/// Checks that each index agrees with its table, and that no transfer was applied in part. The B-trees are checked only if the
/// extension `amcheck` exists. The workload must not be running.
pub fn verify(node: &Node) -> Result<()> {
    let ask = |sql: &str| node.column("postgres", &format!("SET jit = off; {sql}")).map_err(DemoError::State);
    let mut found =
        ask("SELECT 'the balances add up to ' || sum(balance) FROM account HAVING sum(balance) <> 0")?;
    let scans = INDEXED
        .map(|it| format!("SELECT count(*) || ' ' || coalesce(sum(id + account), 0) FROM item WHERE {it}"))
        .join(";");
    let by_table = ask(&format!("SET enable_indexscan = off; SET enable_bitmapscan = off; {scans}"))?;
    let by_index = ask(&format!("SET enable_indexscan = off; SET enable_seqscan = off; {scans}"))?;
    if by_index != by_table {
        found.push(format!("the indexes of item return {by_index:?} instead of {by_table:?}"));
    }
    if !ask("SELECT extname FROM pg_extension WHERE extname = 'amcheck'")?.is_empty() {
        found.extend(ask(AMCHECK)?);
    }
    let found: Vec<String> = found.iter().map(|it| format!("{}: {it}", node.name())).collect();
    if found.is_empty() { Ok(()) } else { Err(DemoError::Contents(found)) }
}
