//! `pgfo verify` and the daemons' own comparison find wrong data, accuse no sound member, and keep a wrong one from being promoted.

use crate::histories::eventually;
use crate::rewind_proof::{disconnect, lose, with_accounts};
use crate::support::rejoin::{assert_rewound, assign};
use crate::support::{self, expect, finish, healthy, wait_member, within};
use pgfo_lab::testbed::{Builder, Cluster, Node, StopMode, mixed};
use pgfo_replay::simulation::{Draw, Draws};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PAGE: usize = 8192;
const QUERY_WITHIN: Duration = Duration::from_secs(60);

fn builder() -> Builder {
    support::quick_cluster().setting("autovacuum = off")
}

fn verify(node: &Node, exit: i32) -> Value {
    serde_json::from_str(&expect(node, "verify --json", exit)).unwrap()
}

fn differences(result: &Value) -> Vec<&Value> {
    result["members"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|it| it["differences"].as_array().unwrap())
        .collect()
}

fn file_of(primary: &Node, relation: &str) -> String {
    primary.query_one(&format!("SELECT pg_relation_filepath('{relation}')")).unwrap()
}

fn path(node: &Node, file: &str) -> PathBuf {
    node.data_directory().unwrap().join(file)
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Changes the files of a stopped standby, after a restartpoint that keeps replay from repairing them.
fn while_stopped(primary: &Node, standby: &Node, change: impl FnOnce()) {
    support::checkpoint(primary, standby);
    standby.stop_postgres(StopMode::Fast).unwrap();
    change();
    standby.start_postgres().unwrap();
}

fn await_fault(cluster: &Cluster, node: &Node, words: &str) {
    let found = cluster.wait_until(words, within(30), || {
        let complaints = node.status().map_err(|why| why.to_string())?.raw["complaints"].to_string();
        if complaints.contains(words) { Ok(()) } else { Err(complaints) }
    });
    found.unwrap();
}

/// Returns the position of a row in a page of a table.
fn row_at(page: &[u8], index: usize) -> usize {
    (u32::from_le_bytes(page[24 + 4 * index..][..4].try_into().unwrap()) & 0x7FFF) as usize
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    OldPage,
    OldIndex(&'static str),
    OldVisibilityMap,
    OldSequence,
    MissingFile,
    Truncated,
    ExtraPage,
    ZeroedPage,
    /// Every bit of a page is set, so its LSN is the highest possible one.
    FilledPage,
    /// A committed `DELETE` appears to be a lock.
    RevivedRow,
    FlippedValue,
    /// An aborted `DELETE` appears committed.
    LostRow,
    /// An aborted `INSERT` appears committed.
    ExtraRow,
    /// A committed `INSERT` appears aborted.
    HiddenRow,
}

const CHANGES: [Change; 19] = [
    Change::OldPage,
    Change::OldIndex("btree (n)"),
    Change::OldIndex("hash (n)"),
    Change::OldIndex("gin ((ARRAY[n]))"),
    Change::OldIndex("gist (point(n, n))"),
    Change::OldIndex("spgist (point(n, n))"),
    Change::OldIndex("brin (n)"),
    Change::OldVisibilityMap,
    Change::OldSequence,
    Change::MissingFile,
    Change::Truncated,
    Change::ExtraPage,
    Change::ZeroedPage,
    Change::FilledPage,
    Change::RevivedRow,
    Change::FlippedValue,
    Change::LostRow,
    Change::ExtraRow,
    Change::HiddenRow,
];
/// Each table has three full pages.
const ROWS: u64 = 3 * 226;

/// One change to a relation of its own.
struct Seeded {
    table: String,
    change: Change,
    draw: Draw,
    old: Vec<u8>,
}

impl Seeded {
    fn relation(&self) -> String {
        let suffix = match self.change {
            Change::OldIndex(_) => "_index",
            Change::OldSequence => "_sequence",
            _ => "",
        };
        format!("{}{suffix}", self.table)
    }

    fn file(&self, primary: &Node) -> String {
        file_of(primary, &self.relation()) + if self.change == Change::OldVisibilityMap { "_vm" } else { "" }
    }

    fn create(&self, primary: &Node) {
        let Self { table, .. } = self;
        let more = match self.change {
            Change::OldIndex(method) => format!("CREATE INDEX {table}_index ON {table} USING {method}"),
            Change::OldSequence => format!("CREATE SEQUENCE {table}_sequence"),
            _ => String::new(),
        };
        primary
            .query(&format!("CREATE TABLE {table} AS SELECT generate_series(1, {ROWS}) n; {more}"))
            .unwrap();
        if self.change == Change::OldVisibilityMap {
            primary.query(&format!("VACUUM {table}")).unwrap();
        }
    }

    fn write(&self, primary: &Node) {
        let Self { table, .. } = self;
        let sql = match self.change {
            Change::LostRow => format!("BEGIN; DELETE FROM {table}; ROLLBACK"),
            Change::ExtraRow => format!(
                "TRUNCATE {table}; COMMIT; BEGIN; INSERT INTO {table} SELECT generate_series(1, {ROWS}); ROLLBACK"
            ),
            Change::RevivedRow => format!("DELETE FROM {table}"),
            Change::OldSequence => format!("SELECT setval('{table}_sequence', 1000)"),
            Change::OldIndex(_) => format!("INSERT INTO {table} VALUES (-{})", self.draw.below(1000)),
            _ => format!("DELETE FROM {table} WHERE n % 100 = 0"),
        };
        primary.query(&sql).unwrap();
    }

    /// Returns the block that has to be reported, if the change concerns only one.
    fn apply(&self, path: &Path) -> Option<u64> {
        let (block, row) = (self.draw.below(3) as usize, self.draw.again().below(40) as usize);
        if self.change == Change::MissingFile {
            fs::remove_file(path).unwrap();
            return None;
        }
        let mut bytes = fs::read(path).unwrap();
        let page = block * PAGE..(block + 1) * PAGE;
        let mut set_hints = |cleared: u8, set: u8| {
            let high_bits = page.start + row_at(&bytes[page.clone()], row) + 21;
            bytes[high_bits] = bytes[high_bits] & !cleared | set;
        };
        let mut reported = Some(block as u64);
        match self.change {
            Change::LostRow => set_hints(0x8, 0x4),
            Change::ExtraRow => set_hints(0x2, 0x1),
            Change::HiddenRow => set_hints(0x1, 0x2),
            Change::OldPage => bytes[page.clone()].copy_from_slice(&self.old[page]),
            Change::ZeroedPage => bytes[page].fill(0),
            Change::FilledPage => bytes[page].fill(0xFF),
            Change::RevivedRow => {
                let low_bits = page.start + row_at(&bytes[page.clone()], row) + 20;
                bytes[low_bits] |= 0x40;
            }
            Change::Truncated => bytes.truncate(page.start),
            Change::FlippedValue => {
                let value = page.start + row_at(&bytes[page.clone()], row) + 24;
                bytes[value] ^= 1;
            }
            Change::ExtraPage => {
                reported = Some((bytes.len() / PAGE) as u64);
                bytes.extend_from_within(page);
            }
            _ => (bytes, reported) = (self.old.clone(), None),
        }
        fs::write(path, bytes).unwrap();
        reported
    }
}

/// Makes 57 changes to relations, and three to other files. All of them, and nothing else, have to be reported.
fn finds_seeded_changes(builder: Builder, seed: u64) {
    let cluster = healthy(builder.data(2).witness(1));
    let [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    let seeded = (0_u64..).zip(CHANGES.repeat(3)).map(|(number, change)| Seeded {
        table: format!("t{number}"),
        change,
        draw: Draws::new(seed).draw(number, &[]),
        old: Vec::new(),
    });
    let mut seeded: Vec<Seeded> = seeded.collect();
    seeded.iter().for_each(|it| it.create(primary));
    primary.query("CREATE DATABASE shop").unwrap();
    primary.query("CREATE TABLE large (n int)").unwrap();
    support::checkpoint(primary, standby);
    let large = file_of(primary, "large");
    // Unused pages fill the first segment, without taking any space.
    for node in [primary, standby] {
        fs::File::options().write(true).open(path(node, &large)).unwrap().set_len(1 << 30).unwrap();
    }
    primary.query("INSERT INTO large SELECT generate_series(1, 500)").unwrap();
    for it in &mut seeded {
        it.old = fs::read(path(standby, &it.file(primary))).unwrap();
        it.write(primary);
    }
    let xid: u64 = primary.query_one("SELECT pg_current_xact_id()").unwrap().parse().unwrap();
    let shop = primary.query_one("SELECT 'base/' || oid FROM pg_database WHERE datname = 'shop'").unwrap();
    let files: Vec<String> = seeded.iter().map(|it| it.file(primary)).collect();
    assert_eq!(verify(primary, 0)["result"], "equal");

    let mut blocks = Vec::new();
    while_stopped(primary, standby, || {
        blocks.extend(seeded.iter().zip(&files).map(|(it, file)| it.apply(&path(standby, file))));
        fs::remove_file(path(standby, &format!("{large}.1"))).unwrap();
        fs::remove_dir_all(path(standby, &shop)).unwrap();
        edit(&path(standby, "pg_xact/0000"), |bytes| bytes[xid as usize / 4] &= !(3 << (xid % 4 * 2)));
    });
    let result = verify(primary, 1);
    let found = differences(&result);
    for (it, block) in seeded.iter().zip(blocks) {
        let covers = |one: &Value| {
            block.is_none_or(|at| {
                (one["first_block"].as_u64()..=one["last_block"].as_u64()).contains(&Some(at))
            })
        };
        let is_named = |one: &&Value| {
            one["database"] == "postgres"
                && one["relation"] == format!("public.{}", it.relation())
                && covers(one)
        };
        assert!(
            found.iter().any(is_named),
            "{:?} in block {block:?} of {} was not found: {result:#}",
            it.change,
            it.table
        );
    }
    let others = [format!("{large}.1"), format!("{shop}/PG_VERSION"), "pg_xact/0000".to_owned()];
    let changed: BTreeSet<&str> =
        files.iter().chain(&others).map(|file| file.trim_end_matches("_vm")).collect();
    assert_eq!(found.iter().map(|it| it["path"].as_str().unwrap()).collect::<BTreeSet<_>>(), changed);
    assert!(found.iter().all(|it| it["wrong"] != "node1"), "{result:#}");
    let text = expect(standby, "verify node2", 1);
    assert!(
        text.contains("relation public.large, file")
            && text.contains("blocks 131072 to 131073: missing on node2"),
        "{text}"
    );
    assert!(
        text.contains("the database is missing on node2")
            && text.contains("node2 started from a base backup"),
        "{text}"
    );
    finish(&cluster);
}

#[test]
fn seeded_changes_are_found_without_checksums() {
    finds_seeded_changes(builder(), 1);
}

#[test]
fn seeded_changes_are_found_with_checksums_on_postgresql_19() {
    let postgres_bin = Some(support::postgres(19).dir().into());
    finds_seeded_changes(
        builder().sandbox(pgfo_lab::testbed::SandboxOptions { postgres_bin, ..Default::default() }),
        2,
    );
}

/// The primary's pages reach its disk late, and the standby's at once, so nearly every page of the workload differs.
#[test]
fn a_busy_standby_with_leftover_and_unlogged_files_is_not_accused() {
    let settings = format!("{}\nwal_compression = on\nbgwriter_lru_maxpages = 0", mixed::SETTINGS);
    let cluster =
        healthy(builder().data(2).witness(1).checksums().setting(settings).toml("[verify]\nperiod = \"2s\""));
    let [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    standby.query("ALTER SYSTEM SET shared_buffers = '1MB'").unwrap();
    standby.restart_postgres().unwrap();
    primary
        .query(&format!("{}; CREATE UNLOGGED TABLE scratch AS SELECT generate_series(1, 999)", mixed::CREATE))
        .unwrap();
    support::checkpoint(primary, standby);
    let unlogged = "CREATE UNLOGGED TABLE spots (at point); CREATE INDEX ON spots USING spgist (at); \
        CREATE EXTENSION bloom; CREATE INDEX ON scratch USING bloom (generate_series)";
    primary.query(unlogged).unwrap();
    let summarized =
        "CREATE TABLE log AS SELECT generate_series(1, 999) n; CREATE INDEX ON log USING brin (n)";
    primary.session_in("template1").unwrap().query(summarized, QUERY_WITHIN).unwrap();
    primary.query("CREATE DATABASE copied").unwrap();
    // A crash leaves such files behind.
    let account = file_of(primary, "account");
    for (node, filenode) in [(primary, "900001"), (standby, "900002")] {
        fs::copy(path(primary, &account), path(node, &account).with_file_name(filenode)).unwrap();
    }
    let mut open = primary.session().unwrap();
    open.query(
        "BEGIN; CREATE TABLE unfinished AS SELECT generate_series(1, 9999) n; CREATE INDEX ON unfinished (n)",
        QUERY_WITHIN,
    )
    .unwrap();

    let (is_done, mut changing_pages) = (AtomicBool::new(false), 0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut session = primary.session().unwrap();
            for (number, script) in
                (0_u64..).zip([mixed::ROWS, mixed::ROWS, mixed::TABLES].concat().repeat(8))
            {
                mixed::run(&mut session, script, Draws::new(3).draw(number, &[])).unwrap();
                if number % 70 == 69 {
                    support::checkpoint(primary, standby);
                }
            }
        });
        while !is_done.swap(writer.is_finished(), Ordering::Relaxed) {
            changing_pages += verify(standby, 0)["members"][0]["changing_pages"].as_u64().unwrap();
        }
    });
    assert!(changing_pages > 0);
    // After a checkpoint, the comparison judges the pages that the workload has changed.
    support::checkpoint(primary, standby);
    verify(primary, 0);
    assert!(!fs::read_to_string(standby.daemon_log()).unwrap().contains("the data differs"));
    finish(&cluster);
}

/// No command is needed: the daemon compares the files after the start.
#[test]
fn a_standby_that_lost_a_table_is_passed_over_until_it_is_rebuilt() {
    let cluster = healthy(builder().data(3).node_toml("node2", "[failover]\npriority = 200"));
    let [primary, damaged, sound] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    primary.query("CREATE TABLE orders AS SELECT generate_series(1, 1000)").unwrap();
    let file = file_of(primary, "orders");
    while_stopped(primary, damaged, || fs::remove_file(path(damaged, &file)).unwrap());
    await_fault(
        &cluster,
        sound,
        &format!("relation public.orders, file {file}: the file is missing on node2"),
    );
    expect(primary, "switchover --to node2", 5);

    // The difference outlasts the daemon.
    damaged.kill_daemon().unwrap();
    damaged.start_daemon().unwrap();
    wait_member(&cluster, (damaged, "node2"), "able to vote", within(30), |it| {
        it["able"] == true && it["state"] == "streaming"
    });
    await_fault(&cluster, damaged, "run `pgfo rejoin node2 --rebuild`");
    primary.kill_node().unwrap();
    assert_eq!(cluster.wait_primary(Some("node1"), within(30)).unwrap().name(), "node3");

    expect(damaged, "rejoin --rebuild", 0);
    let is_sound = |it: &Value| {
        it["data"]["compared_at"].is_i64() && it["data"]["differences"] == Value::Array(Vec::new())
    };
    wait_member(&cluster, (sound, "node2"), "compared completely", within(60), is_sound);
    let text = expect(sound, "verify", 6);
    assert!(
        text.contains("node1 could not be compared completely")
            && text.contains("node2 has the same data as node3"),
        "{text}"
    );
    finish(&cluster);
}

#[test]
fn a_damaged_primary_is_named_and_its_standby_may_take_over() {
    let cluster = healthy(builder().data(2).witness(1).checksums().toml("[verify]\nperiod = \"2s\""));
    let [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    primary.query("CREATE TABLE orders AS SELECT generate_series(1, 1000)").unwrap();
    let file = path(primary, &file_of(primary, "orders"));
    support::checkpoint(primary, standby);
    fs::File::options().write(true).open(file).unwrap().write_all_at(b"damage", 2 * PAGE as u64 - 8).unwrap();
    await_fault(&cluster, primary, "block 1: the checksum fails on node1");
    await_fault(
        &cluster,
        primary,
        "run `pgfo switchover --to node2`; then run `pgfo rejoin node1 --rebuild`",
    );
    for command in ["rejoin node2 --rebuild", "rejoin node2 --rebuild --dry-run"] {
        assert!(expect(primary, command, 5).contains("with damaged data of the primary"));
    }

    expect(primary, "switchover --to node2", 0);
    await_fault(&cluster, standby, "; run `pgfo rejoin node1 --rebuild`");
    expect(primary, "rejoin --rebuild", 0);
    cluster.wait_healthy(within(60)).unwrap();
    verify(standby, 0);
    finish(&cluster);
}

/// Without a proof against either copy, the operator needs to know how each came about.
#[test]
fn a_difference_names_the_member_that_was_rewound() {
    let cluster = with_accounts(builder().data(2).witness(1));
    let [former, primary] = ["node1", "node2"].map(|name| cluster.node(name));
    disconnect(&cluster, former, primary);
    former.query(&assign(1, "lost")).unwrap();
    lose(&cluster, former, || {});
    assert_rewound(&cluster, primary, former);
    primary.query("CREATE TABLE orders AS SELECT 1").unwrap();
    let file = path(former, &file_of(primary, "orders"));
    while_stopped(primary, former, || edit(&file, |bytes| bytes[PAGE - 8] ^= 1));
    let text = expect(primary, "verify", 1);
    assert!(text.contains("node1 was rewound at") && text.contains("node2 started from a base"), "{text}");
}

#[test]
fn a_delayed_standby_is_unknown_and_a_pass_continues_after_a_restart_and_a_switchover() {
    let cluster = healthy(builder().data(3).toml("[verify]\nrate_max = \"32kB\""));
    let [delayed, primary, slow] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let progress_beyond = |least: u64| {
        let is_beyond = |it: &Value| it["data"]["percent"].as_u64() > Some(least);
        wait_member(&cluster, (slow, "node3"), "compared further", within(30), is_beyond)["data"]["percent"]
            .as_u64()
            .unwrap()
    };
    // At this rate, each step is followed by a pause of a minute, which a new daemon or a new primary ends.
    let first = progress_beyond(0);
    slow.kill_daemon().unwrap();
    slow.start_daemon().unwrap();
    let second = progress_beyond(first);
    cluster.wait_healthy(within(30)).unwrap();
    expect(delayed, "switchover --to node2", 0);
    progress_beyond(second);
    cluster.wait_healthy(within(30)).unwrap();

    delayed.query("ALTER SYSTEM SET recovery_min_apply_delay = '1h'").unwrap();
    delayed.restart_postgres().unwrap();
    wait_member(&cluster, (primary, "node1"), "unknown", within(30), |it| {
        it["data"]["unknown_because"].is_string()
    });
    assert!(expect(primary, "verify node1", 6).contains("recovery_min_apply_delay"));
    assert!(expect(primary, "verify node9", 2).contains("the standbys are node1, node3"));
    expect(primary, "verify node3 --max-rate 50MB", 0);
    wait_member(&cluster, (primary, "node3"), "compared", within(30), |it| {
        it["data"]["compared_at"].is_i64()
    });
    finish(&cluster);
}

/// The former primary has the only copy of a table, which a rewind would delete.
#[test]
fn differing_data_is_promoted_as_a_last_resort_and_the_other_copy_is_kept() {
    let cluster = healthy(builder().data(2).witness(1).toml("[rejoin]\nmode = \"rewind\""));
    let [former, damaged] = ["node1", "node2"].map(|name| cluster.node(name));
    former
        .query("CREATE TABLE orders AS SELECT generate_series(1, 1000); CREATE TABLE notes (n int)")
        .unwrap();
    let file = file_of(former, "orders");
    while_stopped(former, damaged, || fs::remove_file(path(damaged, &file)).unwrap());
    await_fault(&cluster, former, "the file is missing on node2");
    let warns = || expect(former, "status", 1).contains("that member's data");
    eventually(&cluster, "the forecast to name the difference", warns);
    assert!(expect(former, "switchover --dry-run", 5).contains("--accept-data-difference"));
    expect(former, "switchover --to node2 --accept-data-difference", 0);
    await_fault(&cluster, former, "run `pgfo switchover --to node1`");
    wait_member(&cluster, (damaged, "node1"), "streaming", within(30), |it| it["state"] == "streaming");
    expect(damaged, "switchover --to node1", 0);
    wait_member(&cluster, (former, "node2"), "streaming", within(30), |it| it["state"] == "streaming");

    assert!(former.signal_titled(&["walsender"], rustix::process::Signal::STOP).unwrap());
    former.query("INSERT INTO notes VALUES (1)").unwrap();
    former.kill_node().unwrap();
    assert_eq!(cluster.wait_primary(Some("node1"), within(40)).unwrap().name(), "node2");
    support::boot(former);
    await_fault(&cluster, damaged, "could destroy the only good copy");
    assert!(expect(former, "rejoin", 5).contains("--rebuild"));
    assert_eq!(former.query_one("SELECT count(*) FROM orders").unwrap(), "1000");
    finish(&cluster);
}

#[test]
fn a_difference_outlasts_a_long_list_a_refused_login_and_a_change_without_a_page_image() {
    let cluster = healthy(builder().data(2).witness(1).setting("full_page_writes = off"));
    let [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    let tables = "CREATE TABLE many AS SELECT generate_series(1, 226 * 420); CREATE TABLE few AS SELECT generate_series(1, 9) n";
    primary.query(tables).unwrap();
    primary.query("CREATE DATABASE closed").unwrap();
    let mut session = primary.session_in("closed").unwrap();
    let create = "CREATE TABLE hidden AS SELECT 1; SELECT pg_relation_filepath('hidden')";
    let hidden = session.query(create, QUERY_WITHIN).unwrap()[0][0].clone().unwrap();
    primary.query("ALTER DATABASE closed SET session_preload_libraries = 'missing'").unwrap();
    let [many, few] = ["many", "few"].map(|table| path(standby, &file_of(primary, table)));
    let flip_last_value = |page: &mut [u8]| page[PAGE - 8] ^= 1;
    while_stopped(primary, standby, || {
        edit(&many, |bytes| bytes.chunks_mut(2 * PAGE).for_each(flip_last_value));
        edit(&few, |bytes| flip_last_value(bytes));
    });
    assert_eq!(differences(&verify(primary, 1)).len(), 200);
    primary.query("DROP TABLE many").unwrap();
    support::checkpoint(primary, standby);
    standby.restart_postgres().unwrap();
    await_fault(&cluster, primary, "relation public.few");

    primary.query("UPDATE few SET n = 10 WHERE n = 9").unwrap();
    assert_eq!(differences(&verify(primary, 1))[0]["relation"], "public.few");
    assert!(expect(standby, "rejoin --rebuild --dry-run", 0).contains("node1 may have the wrong copy"));
    primary.query("DROP TABLE few").unwrap();
    verify(primary, 0);
    while_stopped(primary, standby, || edit(&path(standby, &hidden), |bytes| bytes[10] = 0xFF));
    assert!(
        expect(primary, "verify", 1)
            .contains(&format!("database closed, file {hidden}, block 0: the page header is invalid"))
    );
    finish(&cluster);
}
