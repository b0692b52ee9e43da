//! The comparison of contents accepts a true copy of the mixed workload, and detects each kind of wrong data.

use crate::support::{self, within};
use pgfo_lab::testbed::{DemoError, Node, Result, StopMode, mixed};
use pgfo_replay::simulation::Draws;
use std::fs;

const QUERY_WITHIN: std::time::Duration = std::time::Duration::from_secs(60);

/// Changes the file of a relation on a standby, expects a check to report these words, and undoes the change.
fn assert_detected(
    [primary, standby]: [&Node; 2],
    file: &str,
    change: impl Fn(&mut Vec<u8>),
    check: impl Fn() -> Result<()>,
    words: &str,
) {
    let path = standby.data_directory().unwrap().join(file);
    // The standby must not repair the file by replaying its WAL again.
    support::checkpoint(primary, standby);
    standby.stop_postgres(StopMode::Fast).unwrap();
    let original = fs::read(&path).unwrap();
    let mut changed = original.clone();
    change(&mut changed);
    fs::write(&path, changed).unwrap();
    standby.start_postgres().unwrap();
    let found = check();
    assert!(
        matches!(&found, Err(DemoError::Contents(all)) if all.len() == 1 && all[0].contains(words)),
        "{found:?}"
    );
    standby.stop_postgres(StopMode::Fast).unwrap();
    fs::write(&path, original).unwrap();
    standby.start_postgres().unwrap();
}

#[test]
fn wrong_rows_wrong_indexes_and_pages_beyond_the_wal_are_detected() {
    let builder = support::cluster().data(2).setting(mixed::SETTINGS);
    let cluster = builder.setting("autovacuum = off\nignore_checksum_failure = on").build().unwrap();
    let pair @ [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    primary.query(&format!("CREATE EXTENSION amcheck; {}; CHECKPOINT", mixed::CREATE)).unwrap();
    let index = primary.query_one("SELECT pg_relation_filepath('item_span_idx')").unwrap();
    let empty_index = fs::read(primary.data_directory().unwrap().join(&index)).unwrap();
    let mut session = primary.session().unwrap();
    for (number, script) in (0_u64..).zip([mixed::ROWS, mixed::ROWS, mixed::TABLES, mixed::LONG].concat()) {
        mixed::run(&mut session, script, Draws::new(1).draw(number, &[])).unwrap();
    }
    let compare = || cluster.compare_contents(within(20));
    let client = support::writing(&cluster);
    compare().unwrap();
    drop(client);
    cluster.data_nodes().try_for_each(mixed::verify).unwrap();

    // The first read of this table on the primary repairs the standby's page.
    primary.query("CREATE DATABASE \"an other's\"").unwrap();
    let create = "CREATE TABLE note AS SELECT 'right' AS word; SELECT pg_relation_filepath('note')";
    let table =
        primary.session_in("an other's").unwrap().query(create, QUERY_WITHIN).unwrap()[0][0].clone().unwrap();
    let misspell = |page: &mut Vec<u8>| {
        let at = page.windows(5).position(|it| it == b"right").unwrap();
        page[at] = b'n';
    };
    assert_detected(pair, &table, misspell, compare, "public.note in an other's: node2 has 1 rows");
    assert_detected(pair, &table, Vec::clear, compare, "node2 has 0 rows");
    assert_detected(
        pair,
        &index,
        |page| page[0] = 7,
        compare,
        &format!("node2: block 0 of {index} has the LSN 7/"),
    );
    assert_detected(
        pair,
        &index,
        |file| file.clone_from(&empty_index),
        || mixed::verify(standby),
        "the indexes of item",
    );
}
