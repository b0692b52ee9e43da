//! Each row of the table of versions describes a real server, and a version without a row is refused.

use crate::support::{self, within};
use pgfo_events::{Lsn, Timeline};
use pgfo_lab::testbed::{Cluster, Node, SandboxOptions, StopMode};
use pgfo_postgres::commit_guard::CommitGuard;
use pgfo_postgres::format::control_data::field;
use pgfo_postgres::{Feature, LocalWal, MAJOR_MAX, VERSIONS, Version, end_of_wal, segment_name};
use pgfo_system::control_file::ControlFile;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

const PAGE_BYTES: u64 = 8192;
/// The checkpoint after a promotion takes 100 ms for each of these pages.
const DIRTY: &str = "CREATE TABLE dirty WITH (fillfactor = 10) AS SELECT generate_series(1, 20000) n";

/// Runs one of PostgreSQL's programs, and returns all that it has printed.
fn run(cluster: &Cluster, program: &str, arguments: &str) -> String {
    let mut command = std::process::Command::new(cluster.sandbox().postgres().program(program));
    cluster.sandbox().user().apply(&mut command);
    let output = command.args(arguments.split(' ')).current_dir("/").env("LC_ALL", "C").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments}: {text}");
    text.into_owned()
}

fn data(node: &Node) -> PathBuf {
    node.data_directory().unwrap().to_owned()
}

fn lsn(node: &Node, sql: &str) -> Lsn {
    node.query_one(sql).unwrap().parse().unwrap()
}

fn wal(node: &Node) -> LocalWal {
    LocalWal::open(&data(node), ControlFile::read(&data(node)).unwrap().system_id(), Timeline(1)).unwrap()
}

/// Returns whether the server shows a feature. The primary is stopped for the only one that needs that.
fn has(cluster: &Cluster, feature: Feature) -> bool {
    let [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    let sql = match feature {
        Feature::ParameterGrants => "GRANT ALTER SYSTEM ON PARAMETER work_mem TO pgfo",
        Feature::ArchiveLibrary => "SHOW archive_library",
        Feature::CheckpointRole => "SELECT 'pg_checkpoint'::regrole",
        Feature::DatabaseCollationVersion => "SELECT datcollversion FROM pg_database",
        Feature::InheritGrants => "GRANT pg_monitor TO pgfo WITH INHERIT TRUE",
        Feature::FailoverSlots => "SELECT failover FROM pg_replication_slots",
        Feature::TransactionTimeout => "SHOW transaction_timeout",
        Feature::LoginTriggers => "SHOW event_triggers",
        Feature::UpgradeKeepsReplication => "SELECT 'binary_upgrade_add_sub_rel_state'::regproc",
        Feature::UpgradeKeepsStatistics => "SELECT 'pg_restore_relation_stats'::regproc",
        Feature::FlushUnlogged => "CHECKPOINT (FLUSH_UNLOGGED)",
        Feature::DecodingOnDemand => {
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_create_logical_replication_slot('probe', 'pgoutput')"
        }
        Feature::HostsFile => "SHOW hosts_file",
        Feature::LogLevelPerProcess => "SET log_min_messages = 'warning, backend:error'",
        Feature::DefaultChecksums => return run(cluster, "initdb", "--help").contains("--no-data-checksums"),
        Feature::RewindBeforeCheckpoint => {
            primary.query(DIRTY).unwrap();
            support::wait_received(cluster, primary, standby);
            standby.query("SELECT pg_promote()").unwrap();
            primary.stop_postgres(StopMode::Fast).unwrap();
            let (target, port) = (data(primary), standby.postgres_port().unwrap());
            let source = format!("postgresql://pgfo@127.0.0.1:{port}/postgres");
            let said =
                run(cluster, "pg_rewind", &format!("-n -D {} --source-server {source}", target.display()));
            assert_eq!(standby.query_one("SELECT timeline_id FROM pg_control_checkpoint()").unwrap(), "1");
            return said.contains("servers diverged");
        }
    };
    primary.query(sql).is_ok()
}

fn check_control_file(cluster: &Cluster, stopped: &Node, row: &Version) {
    let shown = run(cluster, "pg_controldata", data(stopped).to_str().unwrap());
    let point: Lsn = field(&shown, "Minimum recovery ending location").unwrap();
    let bytes = fs::read(data(stopped).join("global/pg_control")).unwrap();
    let expected = [&point.0.to_ne_bytes()[..], &1_u32.to_ne_bytes()].concat();
    assert!(point > Lsn(0) && bytes[row.min_recovery_point_at..].starts_with(&expected), "{shown}");
    let control = ControlFile::read(&data(stopped)).unwrap();
    assert_eq!(field(&shown, "Database system identifier"), Some(control.system_id().0));
    assert_eq!(field(&shown, "Latest checkpoint location"), Some(control.checkpoint()));
    assert_eq!(field(&shown, "Latest checkpoint's REDO location"), Some(control.redo()));
    assert!(control.timeline() == Timeline(1) && control.was_stopped_cleanly() && !control.is_shut_down());
    let options = format!("{} -c config_file=/dev/null -D {}", row.check_mode, data(stopped).display());
    run(cluster, "postgres", &options);
}

/// Compares pgfo's reading of a checkpoint and of compressed images with that of `pg_waldump`.
fn check_records(cluster: &Cluster, primary: &Node, row: &Version) {
    primary.query("CREATE TABLE images AS SELECT generate_series(1, 999) n").unwrap();
    let from = lsn(primary, "SELECT pg_current_wal_insert_lsn()");
    primary.query("CHECKPOINT").unwrap();
    primary.query("SET wal_compression = on; UPDATE images SET n = 0 WHERE n % 100 = 0").unwrap();
    let until = lsn(primary, "SELECT pg_current_wal_flush_lsn()");
    let dump =
        run(cluster, "pg_waldump", &format!("-b -p {}/pg_wal -s {from} -e {until}", data(primary).display()));
    assert!(dump.contains("compression saved"), "{dump}");
    let checkpoint = dump.lines().find(|line| line.contains("CHECKPOINT_ONLINE")).unwrap();
    let length: u64 = checkpoint.split(['/', ',']).nth(2).unwrap().trim().parse().unwrap();
    assert_eq!(length.next_multiple_of(8), row.checkpoint_bytes);

    let mut read = Vec::new();
    let visit = |end: Lsn, it: pgfo_postgres::ChangedBlock| {
        let ([space, database, file], fork) =
            (it.relation, ["main", "fsm", "vm", "init"][usize::from(it.fork)]);
        read.extend(
            (from < end && end <= until)
                .then(|| format!("{space}/{database}/{file} fork {fork} blk {}", it.block)),
        );
    };
    wal(primary).changed_blocks(from, until, visit).unwrap();
    let block = |line: &str| Some(line.split_once(": rel ")?.1.split(" (").next()?.to_owned());
    assert_eq!(
        read,
        dump.lines().filter(|line| line.starts_with("\tblkref")).filter_map(block).collect::<Vec<_>>()
    );
}

/// Lets a crash cut a record short, so that the primary marks the page on which it continues.
fn check_page_flags(primary: &Node, row: &Version) {
    let from = lsn(primary, "SELECT pg_switch_wal() + 0 * txid_current()");
    let end = lsn(primary, "SELECT pg_logical_emit_message(true, 'long', repeat('x', 50000))");
    primary.stop_postgres(StopMode::Immediate).unwrap();
    let segment_bytes = wal(primary).layout().segment_bytes;
    let (from, page) = (Lsn(from.0.next_multiple_of(segment_bytes)), (end.0 / PAGE_BYTES - 2) * PAGE_BYTES);
    let segment = data(primary).join("pg_wal").join(segment_name(Timeline(1), end, segment_bytes));
    let erased = [0; 8 * PAGE_BYTES as usize];
    File::options().write(true).open(segment).unwrap().write_all_at(&erased, page % segment_bytes).unwrap();
    primary.start_postgres().unwrap();

    let header = wal(primary).read(Lsn(page), 4).unwrap();
    let [magic, flags] = [0, 2].map(|at| u16::from_ne_bytes([header[at], header[at + 1]]));
    // Earlier versions set a further flag on every page outside a backup.
    assert_eq!((magic, flags | 0x03), (row.wal_magic, row.page_flags));
    assert_eq!(1 << flags.ilog2(), row.overwrite_flag);
    let until = lsn(primary, "SELECT pg_current_wal_flush_lsn()");
    assert_eq!(wal(primary).intact_until(from, until).unwrap(), until);
    assert!(end_of_wal(&data(primary), from).unwrap() >= Some(until));
}

fn check_row(row: &Version) {
    let postgres_bin = Some(support::postgres(row.major).dir().into());
    let builder = support::cluster().sandbox(SandboxOptions { postgres_bin, ..SandboxOptions::default() });
    let settings = "autovacuum = off\nbgwriter_lru_maxpages = 0\ncheckpoint_timeout = 1d";
    let cluster = builder.data(2).setting(settings).build().unwrap();
    let [primary, standby] = ["node1", "node2"].map(|name| cluster.node(name));
    assert_eq!(Version::of_data(&data(primary)).unwrap(), row);

    let names = fs::read_dir(data(primary)).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    let files: BTreeSet<String> =
        names.filter(|name| name.ends_with(".conf") && !name.contains("auto")).collect();
    assert_eq!(files, row.configuration_files.iter().map(|name| (*name).to_owned()).collect());
    let locks =
        primary.query_one("SELECT boot_val FROM pg_settings WHERE name = 'max_locks_per_transaction'");
    assert_eq!(locks.unwrap(), row.default_locks.to_string());
    // PostgreSQL compares the length of the magic block.
    let [guard, _] = CommitGuard::places(&data(primary), primary.dir());
    guard.write_library().unwrap();
    [guard.directory(), &guard.library()].iter().for_each(|it| cluster.sandbox().user().own(it).unwrap());
    primary.query(&format!("LOAD '{}'", guard.library().display())).unwrap();

    check_records(&cluster, primary, row);
    support::wait_received(&cluster, primary, standby);
    standby.stop_postgres(StopMode::Fast).unwrap();
    check_control_file(&cluster, standby, row);
    check_page_flags(primary, row);
    standby.start_postgres().unwrap();
    cluster.wait_streaming(primary, 1, within(20)).unwrap();

    let mut features: Vec<Feature> = VERSIONS.iter().flat_map(|it| it.adds).copied().collect();
    features.sort_by_key(|it| *it == Feature::RewindBeforeCheckpoint);
    for feature in features {
        assert_eq!(has(&cluster, feature), feature.is_in(row.major), "{feature:?}");
    }

    fs::write(data(primary).join("PG_VERSION"), format!("{}\n", MAJOR_MAX + 1)).unwrap();
    let refusal = end_of_wal(&data(primary), Lsn(0)).unwrap_err().to_string();
    assert!(refusal.contains("install a later release of pgfo"), "{refusal}");
}

macro_rules! rows {
    ($($name:ident = $major:literal),*) => {
        $(#[test] fn $name() { check_row(Version::of($major).unwrap()); })*
        const _: () = assert!([$($major),*].len() == VERSIONS.len(), "each row needs its test");
    };
}
rows!(row_14 = 14, row_15 = 15, row_16 = 16, row_17 = 17, row_18 = 18, row_19 = 19);
