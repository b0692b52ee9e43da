//! A failover leaves no gap in the WAL archive (A1), and an incomplete archive is a fault.

use crate::histories::{archive, archiving, eventually, on, shell, status_has, switch_wal};
use crate::support::{self, finish, healthy, within};
use pgfo_lab::testbed::{Cluster, Node};
use std::fs;

const GAP: &str = "the WAL archive may lack";
const ROWS: &str = "SELECT count(*) || ' ' || sum(id) FROM filler";

fn await_archived(cluster: &Cluster, primary: &Node, segment: &str) {
    let archived = cluster.wait_until("the segment to be archived", within(70), || {
        let last = primary.query_one("SELECT coalesce(last_archived_wal, '') FROM pg_stat_archiver").unwrap();
        (last == segment).then_some(()).ok_or(last)
    });
    archived.unwrap();
}

/// Lets the primary die with two segments that it has not archived, and returns their names.
fn fail_over_with_gap<'a>(
    cluster: &'a Cluster,
    old: &Node,
    outage: &std::path::Path,
) -> (&'a Node, [String; 2]) {
    let standbys = || cluster.data_nodes().filter(|node| node.name() != old.name());
    let has_noted = |node: &Node| node.data_directory().unwrap().join("pgfo.archive.json").exists();
    eventually(cluster, "the standbys to note the primary's progress", || standbys().all(has_noted));
    fs::write(outage, "").unwrap();
    let missing = [switch_wal(old), switch_wal(old)];
    // `pg_receivewal` cannot follow a timeline that begins exactly with a segment.
    old.query("INSERT INTO filler VALUES (2)").unwrap();
    standbys().for_each(|standby| support::wait_received(cluster, old, standby));
    old.kill_node().unwrap();
    (cluster.wait_primary(Some(old.name()), within(20)).unwrap(), missing)
}

#[test]
fn segments_that_the_old_primary_did_not_archive_are_reported_and_archived() {
    let archive = archive();
    let cluster = healthy(archiving(support::quick_cluster().data(2).witness(1), archive.path()));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    let is_archived = |name: &String| archive.path().join(name).exists();
    let archived = switch_wal(old);
    eventually(&cluster, "a segment to be archived", || is_archived(&archived));
    let (_, missing) = fail_over_with_gap(&cluster, old, &archive.path().join("outage"));
    eventually(&cluster, "the gap to be reported", || status_has(new, GAP));

    fs::remove_file(archive.path().join("outage")).unwrap();
    eventually(&cluster, "the gap to be closed", || missing.iter().all(is_archived));
    eventually(&cluster, "the report to end", || !status_has(new, GAP));
    let later = switch_wal(new);
    eventually(&cluster, "PostgreSQL to go on archiving", || is_archived(&later));

    // After another promotion, the former primary would archive these segments again, and the archive would reject them
    // permanently.
    let data = old.data_directory().unwrap();
    shell(&cluster, &format!("touch {}/standby.signal", data.display()));
    old.start_postgres().unwrap();
    old.start_daemon().unwrap();
    let waits = |name: &String| data.join(format!("pg_wal/archive_status/{name}.ready")).exists();
    eventually(&cluster, "the former primary to mark them as archived", || !missing.iter().any(waits));
    finish(&cluster);
}

/// Restores `backup` with the archive up to its end, and returns the rows of the table `filler`.
fn restored_rows(cluster: &Cluster, backup: &std::path::Path, restore_command: &str) -> String {
    let (bin, dir) = (cluster.sandbox().postgres().dir().display(), backup.display());
    shell(
        cluster,
        &format!(
            "cd {dir}; touch recovery.signal; : > postgresql.auto.conf; echo 'local all all trust' > pg_hba.conf
             printf '%s\\n' \"listen_addresses = ''\" \"unix_socket_directories = '{dir}'\" 'hot_standby = off' 'fsync = off' \
               \"restore_command = '{restore_command}'\" > postgresql.conf
             {bin}/pg_ctl start -s -D . -l restore.log
             trap '{bin}/pg_ctl stop -s -m immediate -D .' EXIT
             for try in $(seq 600); do {bin}/psql -XAt -h {dir} -p 5432 -U pgfo -d postgres -c \"{ROWS}\" > rows && break; sleep 0.1; done"
        ),
    );
    fs::read_to_string(backup.join("rows")).unwrap().trim().to_owned()
}

#[test]
fn a_restore_reaches_the_present_after_two_promotions_without_the_archive_and_after_damage() {
    let (archive, spare) = (archive(), archive());
    let (dir, outage) = (archive.path().display(), archive.path().join("outage"));
    let restore = format!("test ! -e {dir}/outage && gzip -dc {dir}/%f.gz > %p");
    // The command takes any file of that name for a complete one.
    let push = format!("test ! -e {dir}/outage && (test -e {dir}/%f.gz || gzip -1 < %p > {dir}/%f.gz)");
    let settings = format!(
        "archive_mode = on\nwal_keep_size = 64MB\narchive_command = '{push}'\nrestore_command = '{restore}'"
    );
    let cluster = healthy(support::quick_cluster().data(2).witness(1).small_wal_segments().setting(settings));
    let (first, second) = (cluster.node("node1"), cluster.node("node2"));
    let file = |name: &str| archive.path().join(format!("{name}.gz"));
    let await_that = |what: &str, holds: &dyn Fn() -> bool| {
        let seen = || holds().then_some(()).ok_or_else(|| on(first, &["status"]).1);
        cluster.wait_until(what, within(70), seen).unwrap();
    };
    let complete_archive = || {
        let last = switch_wal(first);
        await_archived(&cluster, first, &last);
        last
    };
    let back_up_to = |name: &str| {
        back_up(&cluster, first, &spare.path().join(name));
        spare.path().join(name)
    };
    first.query("CREATE TABLE filler (id int); GRANT SELECT ON filler TO pgfo").unwrap();
    let backup = back_up_to("first");
    complete_archive();
    await_that("the standby to note the primary's progress", &|| {
        second.data_directory().unwrap().join("pgfo.archive.json").exists()
    });

    fs::write(&outage, "").unwrap();
    let (code, text) = on(first, &["switchover", "--to", "node2"]);
    assert_eq!(code, 0, "{text}");
    second.query("INSERT INTO filler SELECT generate_series(1, 1000)").unwrap();
    let cut = switch_wal(second);
    second.query("INSERT INTO filler VALUES (2)").unwrap();
    await_that("the rows to be replayed", &|| first.query_one(ROWS).ok() == second.query_one(ROWS).ok());
    let wal = second.data_directory().unwrap().join("pg_wal");
    shell(&cluster, &format!("gzip < {}/{cut} | head -c 3000 > {dir}/{cut}.gz", wal.display()));
    await_that("the former primary to note its successor's progress", &|| {
        pgfo_postgres::ArchiveGap::load(first.data_directory().unwrap()).unwrap().archived_before.is_some()
    });
    second.kill_node().unwrap();
    cluster.wait_primary(Some("node2"), within(30)).unwrap();
    fs::remove_file(&outage).unwrap();
    await_that("the damage to be reported", &|| {
        status_has(first, &format!("{cut} is damaged in the archive"))
    });
    assert_eq!(fs::metadata(file(&cut)).unwrap().len(), 3000);
    fs::remove_file(file(&cut)).unwrap();
    await_that("the report to end", &|| !status_has(first, GAP));
    let last = complete_archive();
    assert_eq!(restored_rows(&cluster, &backup, &restore), first.query_one(ROWS).unwrap());

    // The primary also finds later damage. It archives a lost history file again, and a new backup makes a segment unnecessary.
    let history = fs::read(file("00000002.history")).unwrap();
    shell(
        &cluster,
        &format!("rm {dir}/00000002.history.gz; head -c 1048576 /dev/zero | gzip > {dir}/{last}.gz"),
    );
    first.query("SELECT pg_reload_conf()").unwrap();
    await_that("the later damage to be reported", &|| {
        status_has(first, &format!("{last} is damaged in the archive"))
    });
    assert_eq!(fs::read(file("00000002.history")).unwrap().len(), history.len());
    let backup = back_up_to("second");
    await_that("the backup to end the report", &|| !status_has(first, GAP));
    complete_archive();
    assert_eq!(restored_rows(&cluster, &backup, &restore), first.query_one(ROWS).unwrap());
    finish(&cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn segments_that_were_dropped_or_cut_before_a_failover_are_found_by_the_next_primary() {
    let (archive, spare) = (archive(), archive());
    let dir = archive.path().display();
    // The command reports a success for the files that it drops, as pgBackRest does with a full queue.
    let push = format!("test -e {dir}/drop || cat %p > {dir}/%f");
    let settings = format!("archive_mode = on\nwal_keep_size = 64MB\narchive_command = '{push}'");
    let cluster = healthy(support::quick_cluster().data(2).witness(1).small_wal_segments().setting(settings));
    let (old, new, restore) = (cluster.node("node1"), cluster.node("node2"), format!("cp {dir}/%f %p"));
    let await_that = |what: &str, holds: &dyn Fn() -> bool| {
        let seen = || holds().then_some(()).ok_or_else(|| on(new, &["status"]).1);
        cluster.wait_until(what, within(200), seen).unwrap();
    };
    let archive_one = |primary: &Node| {
        let name = switch_wal(primary);
        await_archived(&cluster, primary, &name);
        name
    };
    await_that("the hint", &|| status_has(new, "pgfo cannot read the WAL archive"));
    for node in cluster.data_nodes() {
        node.query(&format!("ALTER SYSTEM SET restore_command = '{restore}'")).unwrap();
        node.query("SELECT pg_reload_conf()").unwrap();
    }
    await_that("the hint to end", &|| !status_has(new, "pgfo cannot read the WAL archive"));
    old.query("CREATE TABLE filler (id int); GRANT SELECT ON filler TO pgfo").unwrap();
    let backup = spare.path().join("backup");
    back_up(&cluster, old, &backup);
    fs::write(archive.path().join("drop"), "").unwrap();
    archive_one(old);
    fs::remove_file(archive.path().join("drop")).unwrap();
    let cut = archive_one(old);
    let last = archive_one(old);
    shell(&cluster, &format!("truncate -s 8192 {dir}/{cut}"));
    let end = format!(
        "SELECT pg_walfile_name('0/0'::pg_lsn + (pg_read_file('{}')::json ->> 'archived_before')::numeric)",
        new.data_directory().unwrap().join("pgfo.archive.json").display()
    );
    await_that("the standby to note the primary's progress", &|| {
        old.query_one(&end).is_ok_and(|it| it >= last)
    });
    old.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();

    await_that("the damage to be reported", &|| status_has(new, &format!("{cut} is damaged in the archive")));
    fs::remove_file(archive.path().join(cut)).unwrap();
    await_that("the report to end", &|| !status_has(new, GAP));
    archive_one(new);
    assert_eq!(restored_rows(&cluster, &backup, &restore), new.query_one(ROWS).unwrap());
    finish(&cluster);
}

#[test]
fn pgbackrest_fills_the_gap_with_asynchronous_archiving() {
    let archive = archive();
    let dir = archive.path().display();
    let pgbackrest = format!(
        "pgbackrest --stanza=main --repo1-path={dir}/repo --pg1-path=$PWD --lock-path=$PWD.lock \
         --log-level-file=off --log-level-console=error"
    );
    let push =
        format!("test -e {dir}/open && {pgbackrest} --archive-async --spool-path=$PWD.spool archive-push %p");
    let settings = format!("archive_mode = on\nwal_keep_size = 256MB\narchive_command = '{push}'");
    let cluster = healthy(support::quick_cluster().data(2).witness(1).setting(settings));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    let data = old.data_directory().unwrap().display();
    shell(&cluster, &format!("cd {data}; {pgbackrest} --no-online stanza-create"));
    let noted = new.data_directory().unwrap().join("pgfo.archive.json");
    eventually(&cluster, "the standby to note the primary's progress", || noted.exists());
    let missing = [switch_wal(old), switch_wal(old)];
    support::wait_received(&cluster, old, new);
    old.kill_node().unwrap();
    fs::write(archive.path().join("open"), "").unwrap();
    cluster.wait_primary(Some("node1"), within(20)).unwrap();

    let filled = cluster.wait_until("the gap to be closed", within(120), || {
        let found = std::process::Command::new("find").arg(archive.path()).output().unwrap().stdout;
        let found = String::from_utf8(found).unwrap();
        if missing.iter().all(|name| found.contains(&format!("{name}-"))) { Ok(()) } else { Err(found) }
    });
    filled.unwrap();
    finish(&cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn an_archive_that_a_standby_cannot_read_is_a_fault_until_it_can() {
    let (archive, elsewhere) = (archive(), archive());
    let cluster = healthy(archiving(support::quick_cluster().data(2).witness(1), archive.path()));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let await_fault = |is_expected: bool| {
        let seen = cluster.wait_until("the archive to be verified", within(150), || {
            (status_has(primary, "archive-incomplete") == is_expected)
                .then_some(())
                .ok_or_else(|| "not yet".to_owned())
        });
        seen.unwrap();
    };
    let set = |name: &str, command: String| {
        standby.query(&format!("ALTER SYSTEM SET {name} = '{command}'")).unwrap();
        standby.query("SELECT pg_reload_conf()").unwrap();
    };
    set("archive_command", format!("cp %p {}/%f", elsewhere.path().display()));
    switch_wal(primary);
    await_fault(true);
    set("restore_command", format!("cp {}/%f %p", archive.path().display()));
    await_fault(false);

    // A repair does not bring back the segments from before it.
    set("restore_command", format!("cp {}/%f %p", elsewhere.path().display()));
    await_fault(true);
    shell(&cluster, &format!("rm {}/0*", archive.path().display()));
    set("restore_command", format!("cp {}/%f %p", archive.path().display()));
    switch_wal(primary);
    standby.stop_daemon().unwrap();
    standby.start_daemon().unwrap();
    eventually(&cluster, "the fault to outlast the daemon", || status_has(standby, "archive-incomplete"));
    back_up(&cluster, primary, &elsewhere.path().join("backup"));
    await_fault(false);
    finish(&cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn an_archive_command_that_is_not_found_is_a_fault() {
    let settings = "archive_mode = on\narchive_command = '/no/such/program %p'";
    let cluster = healthy(support::quick_cluster().data(2).witness(1).setting(settings));
    let primary = cluster.node("node1");
    switch_wal(primary);
    let reported = cluster.wait_until("the stalled archiver to be reported", within(240), || {
        status_has(primary, "has archived nothing").then_some(()).ok_or_else(|| "not yet".to_owned())
    });
    reported.unwrap();
    finish(&cluster);
}

fn back_up(cluster: &Cluster, primary: &Node, to: &std::path::Path) {
    let program = cluster.sandbox().postgres().program("pg_basebackup");
    let from = primary.conninfo().unwrap();
    shell(cluster, &format!("{} -N -c fast -d '{from}' -D {}", program.display(), to.display()));
}

#[test]
fn a_gap_outlasts_the_next_failover_and_ends_with_a_backup_or_an_acknowledgement() {
    let (archive, spare) = (archive(), archive());
    // From the outage on, the archive refuses the segments of the first timeline.
    let dir = archive.path().display();
    let command =
        format!("case %f in 00000001????????????????) test ! -e {dir}/outage;; esac && cp %p {dir}/%f");
    let settings = format!("archive_mode = on\nwal_keep_size = 256MB\narchive_command = '{command}'");
    let cluster = healthy(support::quick_cluster().data(3).witness(2).setting(settings));
    let (second, missing) =
        fail_over_with_gap(&cluster, cluster.node("node1"), &archive.path().join("outage"));
    eventually(&cluster, "the gap to be reported", || status_has(second, GAP));
    let third = cluster.data_nodes().find(|node| ![second.name(), "node1"].contains(&node.name())).unwrap();
    let noted = third.data_directory().unwrap().join("pgfo.archive.json");
    // A kill in the middle of `cp` would add a damaged segment to the gap.
    await_archived(&cluster, second, &switch_wal(second));
    let has_inherited = || fs::read_to_string(&noted).unwrap().contains(&missing[1]);
    cluster
        .wait_until("the standby to know the gap", within(40), || {
            has_inherited().then_some(()).ok_or_else(String::new)
        })
        .unwrap();

    second.kill_node().unwrap();
    cluster.wait_primary(Some(second.name()), within(30)).unwrap();
    let reported = format!("{}: {GAP}", third.name());
    eventually(&cluster, "the next primary to report the gap", || status_has(third, &reported));
    let saved = fs::read(&noted).unwrap();
    let (code, text) = on(third, &["acknowledge", "--archive", "--dry-run"]);
    assert!(code == 7 && text.contains(&missing[1]) && text.contains("node1 may still report"), "{text}");
    assert!(status_has(third, &reported));
    let (_, text) = on(third, &["acknowledge", "--archive"]);
    assert!(text.contains("acknowledged: the WAL archive may lack"), "{text}");
    eventually(&cluster, "the acknowledgement to end the report", || !status_has(third, &reported));

    // The same gap again.
    on(third, &["pause"]);
    third.stop_daemon().unwrap();
    fs::write(&noted, saved).unwrap();
    third.start_daemon().unwrap();
    eventually(&cluster, "the gap to be reported again", || status_has(third, &reported));
    let mark = third.log_mark();
    back_up(&cluster, third, &spare.path().join("backup"));
    support::await_said(&cluster, third, mark, "because a newer base backup exists");
    eventually(&cluster, "the backup to end the report", || !status_has(third, &reported));
    finish(&cluster);
}

/// Barman gets the WAL of the server `main` from `archive_command`, and streams that of the server `streamed`.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn barman_gets_all_wal_in_both_of_its_modes_and_rebuilds_a_member() {
    let home = archive();
    let dir = home.path().display();
    let barman = format!("barman -q -c {dir}/barman.conf");
    let client =
        |program| format!("PATH={dir}:$PATH barman-wal-{program} -c {dir}/barman.conf localhost main");
    let settings = format!(
        "archive_mode = on\nwal_keep_size = 256MB\narchive_command = 'test -e {dir}/barman.conf -a ! -e {dir}/outage && {} %p'\n\
         restore_command = '{} -p 4 --spool-dir {dir}/spool %f %p'",
        client("archive"),
        client("restore")
    );
    let cluster = healthy(support::quick_cluster().data(2).witness(1).small_wal_segments().setting(settings));
    let old = cluster.node("node1");
    let ports =
        ["node1", "node2"].map(|name| cluster.node(name).postgres_port().unwrap().to_string()).join(",");
    let conninfo = format!(
        "host=127.0.0.1,127.0.0.1 port={ports} user=pgfo dbname=postgres target_session_attrs=primary"
    );
    let server = format!(
        "description = test\nconninfo = {conninfo}\nstreaming_conninfo = {conninfo}\nbackup_method = postgres"
    );
    let bin = cluster.sandbox().postgres().dir().display();
    // The clients reach Barman through `ssh`, which here runs the command on the same host.
    shell(
        &cluster,
        &format!(
            "cd {dir}; printf '#!/bin/sh\\nwhile [ \"$1\" != barman ]; do shift; done\\nexec sh -c \"$*\"\\n' > ssh; chmod +x ssh
cat > new.conf <<END
[barman]
barman_user = $(id -un)
barman_home = {dir}
log_file = {dir}/barman.log
path_prefix = {bin}
immediate_checkpoint = true
[main]
{server}
archiver = on
[streamed]
{server}
streaming_archiver = on
slot_name = barman
create_slot = auto
END
mv new.conf barman.conf"
        ),
    );
    let await_stored = |servers: &[&str], names: &[String]| {
        let stored = cluster.wait_until("Barman to have the segments", within(30), || {
            shell(&cluster, &format!("{barman} cron; {barman} archive-wal main || true"));
            let has = |server, name: &String| {
                home.path().join(format!("{server}/wals/{}/{name}", &name[..16])).exists()
            };
            let has_all = servers.iter().all(|server| names.iter().all(|name| has(server, name)));
            has_all.then_some(()).ok_or_else(|| fs::read_to_string(home.path().join("barman.log")).unwrap())
        });
        stored.unwrap();
    };
    await_stored(&["main"], &[switch_wal(old)]);
    eventually(&cluster, "Barman to stream", || {
        old.query_one("SELECT active FROM pg_replication_slots").unwrap() == "t"
    });
    let has_hint =
        || on(old, &["status", "--json"]).1.contains("streams WAL through the replication slot barman");
    eventually(&cluster, "a hint about Barman's slot", has_hint);

    let (new, missing) = fail_over_with_gap(&cluster, old, &home.path().join("outage"));
    fs::remove_file(home.path().join("outage")).unwrap();
    await_stored(&["main", "streamed"], &[&missing[..], &[switch_wal(new), switch_wal(new)]].concat());
    eventually(&cluster, "no gap to be reported", || !status_has(new, GAP));

    shell(&cluster, &format!("{barman} backup --wait main"));
    switch_wal(new);
    old.start_daemon().unwrap();
    support::wait_member(&cluster, (old, "node2"), "the primary", within(20), |m| m["role"] == "primary");
    let (code, text) =
        on(old, &["rejoin", "--rebuild", "--copy-command", &format!("{barman} recover main latest %d")]);
    assert!(code == 0 && text.contains("running the copy command"), "{text}");
    assert_eq!(
        old.query_one("SHOW archive_command").unwrap(),
        new.query_one("SHOW archive_command").unwrap()
    );
    support::wait_received(&cluster, new, old);
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn a_standby_neither_archives_nor_misses_the_files_of_an_abandoned_timeline() {
    let archive = archive();
    let cluster = healthy(archiving(support::quick_cluster().data(2).witness(1), archive.path()));
    let standby = cluster.node("node2");
    let (data, unfetched) = (standby.data_directory().unwrap(), standby.dir().join("log/unfetched-segment"));
    standby.stop_daemon().unwrap();
    // A drill leaves these files.
    for (file, text) in [
        (data.join("pgfo.archive.json"), r#"{"missing": ["00000003.history"]}"#),
        (data.join("pg_wal/00000003.history"), "1\t0/100000\tno recovery target specified\n"),
        (unfetched.clone(), "00000003000000000000000E"),
    ] {
        cluster.sandbox().write(&file, text).unwrap();
    }
    standby.start_daemon().unwrap();
    eventually(&cluster, "the files to be forgotten", || {
        pgfo_postgres::ArchiveGap::load(data).unwrap().missing.is_empty() && !unfetched.exists()
    });
    assert!(!archive.path().join("00000003.history").exists());
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_timeline_of_a_drill_in_the_archive_is_a_fault_until_it_is_removed() {
    let (archive, spare) = (archive(), archive());
    let builder = support::quick_cluster().data(2).witness(1).locations(&["a", "b", "a"]).networks();
    let cluster = healthy(archiving(builder.small_wal_segments(), archive.path()));
    let ([first, second], dir) =
        (["node1", "node2"].map(|name| cluster.node(name)), archive.path().display());
    support::expect(first, "location passive b --yes", 0);
    first.query("CREATE TABLE filler AS SELECT 1 AS id; GRANT SELECT ON filler TO pgfo").unwrap();
    let backups = ["first", "second"].map(|name| spare.path().join(name));
    let (program, from) = (cluster.sandbox().postgres().program("pg_basebackup"), first.conninfo().unwrap());
    for to in &backups {
        // The primary's address exists only in the cluster's networks, so the server runs the program.
        let command = format!("{} -N -c fast -d '{from}' -D {}", program.display(), to.display());
        first.query(&format!("COPY (SELECT WHERE false) TO PROGRAM $${command}$$")).unwrap();
    }
    first.query("INSERT INTO filler VALUES (2)").unwrap();
    support::wait_received(&cluster, first, second);
    cluster.isolate("node2").unwrap();
    eventually(&cluster, "the silence", || {
        status_has(first, "not-heard") && status_has(second, "if their location is lost")
    });
    support::expect(first, "location abandon b --yes", 0);
    support::expect(second, "location takeover b --yes", 0);
    await_archived(&cluster, second, &switch_wal(second));
    first.query("INSERT INTO filler VALUES (100)").unwrap();
    await_archived(&cluster, first, &switch_wal(first));

    let await_fault = |is_expected: bool| {
        let seen = || {
            let faults = first.status().map_err(|why| why.to_string())?.raw["faults"].to_string();
            (faults.contains("the WAL archive has timeline 2") == is_expected).then_some(()).ok_or(faults)
        };
        cluster.wait_until("the archive to be verified", within(100), seen).unwrap();
    };
    let (restore, rows) = (format!("cp {dir}/%f %p"), first.query_one(ROWS).unwrap());
    await_fault(true);
    assert_ne!(restored_rows(&cluster, &backups[0], &restore), rows);
    shell(&cluster, &format!("mv {dir}/00000002* {}", spare.path().display()));
    first.query("SELECT pg_reload_conf()").unwrap();
    await_fault(false);
    assert_eq!(restored_rows(&cluster, &backups[1], &restore), rows);
}
