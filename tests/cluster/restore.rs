//! `pgfo restore` and `pgfo release`: a restore in place, and a copy under another name (B1 to B4).

use crate::histories::{archive, archiving, eventually, on, shell, status_has, switch_wal};
use crate::support::{self, expect, finish, healthy, within};
use pgfo_lab::testbed::{Builder, Cluster, Node};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) const NOTES: &str = "SELECT string_agg(note, ' ' ORDER BY note) FROM notes";

/// A WAL archive, and a base backup.
pub(crate) struct Backups {
    archive: tempfile::TempDir,
    place: tempfile::TempDir,
}

impl Backups {
    pub(crate) fn new() -> Self {
        Self { archive: archive(), place: archive() }
    }

    pub(crate) fn restore_command(&self) -> String {
        format!("cp {}/%f %p", self.archive.path().display())
    }

    pub(crate) fn archiving(&self, builder: Builder) -> Builder {
        archiving(builder, self.archive.path())
            .setting(format!("restore_command = '{}'", self.restore_command()))
    }

    /// Takes the backup of a primary, which has the note `a` in it.
    pub(crate) fn take(&self, cluster: &Cluster, primary: &Node, options: &str) {
        primary.query("CREATE TABLE notes AS SELECT 'a' AS note").unwrap();
        let (bin, to) = (cluster.sandbox().postgres().dir().display(), self.place.path().display());
        let from = primary.conninfo().unwrap();
        shell(
            cluster,
            &format!("{bin}/pg_basebackup -d \"{from}\" -D {to}/base -c fast -X none --no-sync {options}"),
        );
    }

    pub(crate) fn command(&self) -> String {
        format!("cp -a {}/base/. %d", self.place.path().display())
    }

    pub(crate) fn await_archived(&self, cluster: &Cluster, primary: &Node) {
        let file = self.archive.path().join(switch_wal(primary));
        let last = "SELECT last_archived_wal FROM pg_stat_archiver";
        eventually(cluster, "the WAL to be archived", || {
            file.ends_with(primary.query_one(last).unwrap_or_default()) && file.exists()
        });
    }

    fn archived(&self) -> BTreeSet<PathBuf> {
        fs::read_dir(self.archive.path()).unwrap().map(|entry| entry.unwrap().path()).collect()
    }
}

/// Commits a note, and returns a time after it.
pub(crate) fn note(primary: &Node, text: &str) -> String {
    primary.query(&format!("INSERT INTO notes VALUES ('{text}')")).unwrap();
    primary.query_one("SELECT clock_timestamp()::text").unwrap()
}

pub(crate) fn run(node: &Node, arguments: &[&str], exit: i32) -> String {
    let (code, text) = on(node, arguments);
    assert_eq!(code, exit, "{arguments:?}: {text}\n{}\n{}", on(node, &["status"]).1, node.daemon_log_tail());
    text
}

pub(crate) fn await_notes(cluster: &Cluster, expected: &str) {
    for node in cluster.data_nodes() {
        let has = || {
            node.query_one(NOTES)
                .map_err(|why| why.to_string())
                .and_then(|it| if it == expected { Ok(()) } else { Err(it) })
        };
        cluster.wait_until(&format!("{} to have {expected}", node.name()), within(30), has).unwrap();
    }
}

/// Runs the command that `pgfo restore` has printed for checking the data.
fn check(cluster: &Cluster, printed: &str, sql: &str) -> String {
    let psql = printed.lines().map(str::trim).find(|line| line.starts_with("psql ")).unwrap();
    let line =
        format!("{}/{psql} -U postgres -XAt -c \"{sql}\" 2>&1", cluster.sandbox().postgres().dir().display());
    let mut command = std::process::Command::new("sh");
    let output =
        cluster.sandbox().user().apply(command.args(["-c", &line]).current_dir("/")).output().unwrap();
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub(crate) fn pair() -> Builder {
    support::quick_cluster().data(2).witness(1).as_installed().small_wal_segments()
}

pub(crate) fn fail_over<'a>(cluster: &'a Cluster, primary: &Node) -> &'a Node {
    cluster.wait_healthy(within(40)).unwrap();
    primary.kill_node().unwrap();
    cluster.wait_primary(Some(primary.name()), within(30)).unwrap()
}

#[test]
fn a_restore_is_checked_repeated_given_up_and_released() {
    let backups = Backups::new();
    let cluster = healthy(backups.archiving(pair()).wal_store("").toml("[replication]\nmode = 'quorum'"));
    let (one, two) = (cluster.node("node1"), cluster.node("node2"));
    backups.take(&cluster, one, "");
    let [first, second, _] = ["b", "c", "d"].map(|text| note(one, text));
    let restore = |to: &str, consent, exit| {
        run(one, &["restore", "--command", &backups.command(), "--to", to, consent], exit)
    };

    assert!(restore(&first, "--dry-run", 0).contains("stop PostgreSQL on node1 and node2"));
    assert!(restore("soon", "--yes", 2).contains("is not a time"));
    assert!(one.is_postgres_running() && two.is_postgres_running());

    let printed = restore(&first, "--yes", 0);
    let archived = backups.archived();
    assert_eq!(check(&cluster, &printed, NOTES), "a b");
    assert!(check(&cluster, &printed, "DELETE FROM notes").contains("read-only transaction"));
    assert!(!one.is_postgres_running() && !two.is_postgres_running());
    for command in ["resume", "adopt node2 --accept-data-loss", "pause --for 1m"] {
        assert!(expect(two, command, 5).contains("holds the cluster"));
    }
    assert!(expect(one, "postgres start", 2).contains("holds this member"));
    assert!(expect(two, "release --yes", 5).contains("run this command on node1"));
    assert!(expect(two, "status", 2).contains("`pgfo restore` holds the cluster"));

    assert!(restore("2100-01-01", "--yes", 6).contains("ended before"));
    assert_eq!(check(&cluster, &restore(&second, "--yes", 0), NOTES), "a b c");
    assert_eq!(backups.archived(), archived);
    expect(two, "restore --abort --yes", 0);
    await_notes(&cluster, "a b c d");
    cluster.wait_healthy(within(40)).unwrap();

    // The target may be a position, and the member a standby.
    let position = one.query_one("SELECT pg_current_wal_insert_lsn()::text").unwrap();
    one.query("SELECT pg_logical_emit_message(false, 'test', '')").unwrap();
    note(one, "e");
    run(two, &["restore", "--command", &backups.command(), "--to", &position, "--yes"], 0);
    let output = two.pgfo(
        &["release", "--yes", "--json", "-c", two.config_file().to_str().unwrap()],
        std::time::Duration::from_secs(180),
    );
    let released: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    assert!(released["error"].is_null() && released["primary"] == "node2", "{released}");
    assert!(released["given_up"]["transactions"].as_u64() >= Some(1), "{released}");
    await_notes(&cluster, "a b c d");
    cluster.wait_healthy(within(40)).unwrap();
    let explained = expect(two, "explain", 0);
    assert!(
        explained.contains("the operator replaced the cluster's data") && !explained.contains("Loss: None"),
        "{explained}"
    );

    // The archive leads from the old backup to the commits after the release.
    let after = note(two, "f");
    note(two, "g");
    assert_eq!(check(&cluster, &restore(&after, "--yes", 0), NOTES), "a b c d f");
    // A member that misses the return keeps its order, which is neither a release nor consent to another restore.
    one.kill_daemon().unwrap();
    expect(two, "restore --abort --yes", 0);
    one.start_daemon().unwrap();
    eventually(&cluster, "the advice", || status_has(one, "run `pgfo restore --abort` again"));
    expect(one, "release --yes", 5);
    assert!(
        run(one, &["restore", "--command", &backups.command(), "--to", &after], 2)
            .contains("stop PostgreSQL on")
    );
    expect(one, "restore --abort --yes", 0);
    assert_eq!(fail_over(&cluster, two).query_one(NOTES).unwrap(), "a b c d f g");
    finish(&cluster);
}

#[test]
fn a_cluster_without_data_is_restored_and_an_absent_member_follows_later() {
    let backups = Backups::new();
    let cluster = healthy(backups.archiving(pair()));
    let (one, two) = (cluster.node("node1"), cluster.node("node2"));
    backups.take(&cluster, one, "");
    note(one, "b");
    backups.await_archived(&cluster, one);
    two.kill_node().unwrap();
    let data = one.data_directory().unwrap();
    fs::remove_file(data.join("global/pg_control")).unwrap();
    one.kill_node().unwrap();
    one.start_daemon().unwrap();
    eventually(&cluster, "the daemon to hear the witness", || status_has(one, "\"running\""));

    assert!(
        run(one, &["restore", "--command", &backups.command(), "--yes"], 0).contains("node2 is unreachable")
    );
    expect(one, "release --yes", 0);
    assert_eq!(one.query_one(NOTES).unwrap(), "a b");
    support::boot(two);
    eventually(&cluster, "the advice", || status_has(one, "--rebuild"));
    crate::rejoin::await_notified_of(&cluster, two, one);
    expect(two, "rejoin --rebuild", 0);
    await_notes(&cluster, "a b");
    finish(&cluster);
}

fn files_in(dir: &Path) -> String {
    let listed =
        std::process::Command::new("find").arg(dir).args(["-type", "f", "-printf", "%p %s %T@\n"]).output();
    String::from_utf8(listed.unwrap().stdout).unwrap()
}

#[test]
fn a_copy_reaches_nothing_of_its_original() {
    let backups = Backups::new();
    let production = backups.archiving(support::cluster().data(1).small_wal_segments()).build().unwrap();
    let original = production.node("node1");
    let subscribe =
        "CREATE SUBSCRIPTION feed CONNECTION 'host=/nonexistent' PUBLICATION feed WITH (connect = false)";
    original.query(subscribe).unwrap();
    original.query("ALTER SUBSCRIPTION feed ENABLE").unwrap();
    backups.take(&production, original, "");
    note(original, "b");
    backups.await_archived(&production, original);

    // The copy's configuration has been taken from production, whose archive refuses its files only for now.
    let outage = backups.archive.path().join("outage");
    fs::write(&outage, "").unwrap();
    let staging = healthy(backups.archiving(pair()).own_system_id().slots(u16::MAX));
    let (one, two) = (staging.node("node1"), staging.node("node2"));
    let (command, archive) = (backups.command(), backups.restore_command());
    let copy = ["restore", "--command", &command, "--restore-command", &archive, "--yes", "--copy"];
    assert!(run(one, &copy[..6], 6).contains("add --copy"));
    fs::remove_file(outage).unwrap();
    let archived = backups.archived();
    run(one, &copy, 0);
    expect(one, "release --yes", 0);
    await_notes(&staging, "a b");
    let system = "SELECT system_identifier::text FROM pg_control_system()";
    assert_ne!(one.query_one(system).unwrap(), original.query_one(system).unwrap());
    let feed = "SELECT (subenabled, subslotname)::text FROM pg_subscription";
    assert_eq!(one.query_one(feed).unwrap(), "(f,)");
    switch_wal(one);
    staging.wait_healthy(within(40)).unwrap();
    expect(one, "switchover", 0);
    switch_wal(two);
    for node in [one, two] {
        let settings =
            "SELECT current_setting('archive_mode') || (current_setting('restore_command') ~ 'cp ')";
        eventually(&staging, "the archive to be out of reach", || {
            node.query_one(settings).is_ok_and(|it| it == "offfalse")
        });
    }
    assert_eq!(backups.archived(), archived);

    note(original, "c");
    backups.await_archived(&production, original);
    run(two, &copy, 0);
    expect(two, "release --yes", 0);
    await_notes(&staging, "a b c");

    // The WAL names a directory of production.
    let space = backups.place.path().join("space");
    shell(&production, &format!("mkdir {}", space.display()));
    original.query(&format!("CREATE TABLESPACE space LOCATION '{}'", space.display())).unwrap();
    original
        .query("CREATE TABLE spaced TABLESPACE space AS SELECT generate_series(1, 1000); CHECKPOINT")
        .unwrap();
    backups.await_archived(&production, original);
    original.stop_postgres(pgfo_lab::testbed::StopMode::Fast).unwrap();
    let before = files_in(&space);
    assert!(run(two, &copy, 6).contains("symbolic link"));
    let linking = format!("{command} && ln -s {} %d/pg_tblspc/1", space.display());
    assert!(
        run(two, &["restore", "--copy", "--command", &linking, "--yes"], 6)
            .contains("may belong to another instance")
    );
    expect(two, "restore --abort --yes", 0);
    assert_eq!(files_in(&space), before);
    await_notes(&staging, "a b c");
    finish(&staging);
}
