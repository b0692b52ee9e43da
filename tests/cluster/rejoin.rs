//! `pgfo rejoin`: one command, on any member, rejoins a former primary as a standby.

use crate::support;

use pgfo_lab::testbed::{Builder, Cluster, Node, StopMode};
use rustix::process::Signal;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use support::rejoin::{ask_kept, past_the_fork, rejoin, said};
use support::{finish, healthy, wait_followed, within};

fn with_halts(builder: Builder) -> Cluster {
    healthy(builder.daemon_environment("PGFO_HALT", "@{dir}/halt"))
}

/// Halts the member's next rejoin before its rewind, until the returned file is removed.
fn hold_rewind(cluster: &Cluster, node: &Node) -> PathBuf {
    cluster.sandbox().write(&node.dir().join("halt"), "Step::Rewind").unwrap();
    node.dir().join("halt.pid")
}

/// Waits until one member shows that the rejoin of another is halted.
fn await_held(cluster: &Cluster, asked: &Node, name: &str) -> Result<(), String> {
    let seen = cluster.wait_until("the rejoin to be shown", within(20), || {
        let member = support::member_status(asked, name)?;
        let is_held =
            member["rejoin"]["step"] == "rewind" && cluster.node(name).dir().join("halt.pid").exists();
        if is_held { Ok(()) } else { Err(member.to_string()) }
    });
    seen.map_err(|why| why.to_string())
}

/// With the operator's own `synchronous_standby_names`, commits on the new primary wait for the former one and take every
/// connection. The status says so, and the rejoin ends the wait.
#[test]
fn a_rejoin_ends_a_wait_that_has_taken_every_connection() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1).setting("max_connections = 30"));
    let old = cluster.node("node1");
    support::least_privilege(old);
    support::wait_received(&cluster, old, cluster.node("node2"));
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    cluster
        .wait_until("node1 to run again", within(20), || old.query("SELECT 1").map_err(|e| e.to_string()))
        .unwrap();
    primary.query("ALTER SYSTEM SET synchronous_standby_names = '*'").unwrap();
    primary.query("SELECT pg_reload_conf()").unwrap();
    let commits_wait = |expected: bool| {
        let status = old.status().map_err(|e| e.to_string())?.raw;
        let is_said = status["faults"].to_string().contains("commits wait on node2");
        let is_right = is_said == expected && status["replication"]["commits_wait"] == expected;
        if is_right { Ok(()) } else { Err(status.to_string()) }
    };
    cluster.wait_until("the wait to be reported", within(20), || commits_wait(true)).unwrap();
    let clients: Vec<_> = std::iter::from_fn(|| primary.session().ok()).collect();
    let (code, lines) = rejoin(old, &[]);
    assert_eq!((code, &said(&lines, "plan")["method"]), (0, &"rewind".into()), "{lines:?}");
    cluster.wait_until("the wait to end", within(20), || commits_wait(false)).unwrap();
    drop(clients);
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// The command can rejoin a member from any other member, including a witness, and prints the same output as it would locally.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_rejoin_is_asked_for_and_watched_from_another_member() {
    let cluster = with_halts(support::quick_cluster().data(2).witness(1));
    let (old, witness) = (cluster.node("node1"), cluster.node("witness1"));
    for (name, code, why) in [
        ("node1", 5, "node1 is the primary"),
        ("witness1", 5, "no PostgreSQL"),
        ("node9", 2, "no member node9"),
    ] {
        let (found, lines) = rejoin(cluster.node("node2"), &[name]);
        let reported = said(&lines, "result")["why"].to_string();
        assert!(found == code && reported.contains(why), "{found}: {reported}");
    }
    let mark = old.log_mark();
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT generate_series(1, 3)");
    support::await_said(&cluster, old, mark, "cannot follow the primary");
    let named = cluster.wait_until("the witness to name the remedy", within(20), || {
        let complaints = witness.status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
        if complaints.contains("`pgfo rejoin node1`") { Ok(()) } else { Err(complaints) }
    });
    named.unwrap();
    let (code, lines) = rejoin(witness, &["node1", "--dry-run"]);
    assert_eq!((code, &said(&lines, "plan")["method"]), (0, &"rewind".into()), "{lines:?}");
    assert_eq!(old.query_one("SELECT count(*) FROM lost").unwrap(), "3", "a dry run changes nothing");

    assert_eq!(rejoin(witness, &["node1"]).0, 5, "a witness may not discard data");

    let halted = hold_rewind(&cluster, old);
    let (seen, (code, lines)) = std::thread::scope(|scope| {
        let asked = scope.spawn(|| rejoin(primary, &["node1"]));
        let seen = await_held(&cluster, primary, "node1");
        fs::remove_file(&halted).unwrap();
        (seen, asked.join().unwrap())
    });
    seen.unwrap();
    let result = said(&lines, "result");
    assert_eq!((code, &result["streams"]), (0, &true.into()), "{lines:?}");
    assert_eq!(result["loss"]["tables"][0]["name"], "public.lost");
    assert_eq!(said(&lines, "progress")["step"], "rewind");
    wait_followed(&cluster, primary, &["node1"], within(20));
    cluster.wait_healthy(within(40)).unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// R2: if the operator rejoins two members at once, only one PostgreSQL instance is stopped at a time.
#[test]
fn a_second_rejoin_waits_for_the_first() {
    let cluster = with_halts(support::quick_cluster().data(3).witness(2));
    let (old, other, primary) = (cluster.node("node1"), cluster.node("node2"), cluster.node("node3"));
    // node2 receives WAL that node3 does not. Both node1 and node2 are down during the election, because either would win it.
    primary.query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    primary.query("SELECT pg_reload_conf()").unwrap();
    cluster.wait_streaming(old, 1, within(10)).unwrap();
    old.query("CREATE TABLE lost AS SELECT 1").unwrap();
    support::wait_received(&cluster, old, other);
    [other, old].iter().for_each(|node| node.kill_node().unwrap());
    assert_eq!(cluster.wait_primary(Some("node1"), within(30)).unwrap().name(), "node3");
    for node in [old, other] {
        let mark = node.log_mark();
        node.start_daemon().unwrap();
        support::await_said(&cluster, node, mark, "cannot follow the primary");
    }

    let halted = hold_rewind(&cluster, old);
    let (seen, first, second) = std::thread::scope(|scope| {
        let first = scope.spawn(|| rejoin(old, &[]).0);
        let held = await_held(&cluster, other, "node1");
        let config = other.config_file();
        let mut second =
            other.spawn_pgfo(&["rejoin", "--json", "--config", &config.to_string_lossy()]).unwrap();
        let mut lines = BufReader::new(second.stdout.take().unwrap()).lines().map(Result::unwrap);
        let reported = lines.find(|line| line.contains("note") || line.contains("step"));
        let seen = (held, reported, other.query_one("SELECT count(*) FROM lost"));
        fs::remove_file(&halted).unwrap();
        lines.for_each(|line| println!("{line}"));
        (seen, first.join().unwrap(), second.wait().unwrap().code())
    });
    let (held, reported, rows) = seen;
    held.unwrap();
    assert!(
        reported.as_ref().is_some_and(|reported| reported.contains("waiting for the rejoin of node1")),
        "{reported:?}"
    );
    assert_eq!((rows.unwrap().as_str(), first, second), ("1", 0, Some(0)));
    wait_followed(&cluster, primary, &["node1", "node2"], within(20));
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// After many writes, a former primary that restarted as a standby has removed the WAL at which a rewind starts.
#[test]
fn wal_that_a_rewind_lacks_comes_from_the_primary() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1).setting("wal_keep_size = '256MB'"));
    let old = cluster.node("node1");
    old.query("CHECKPOINT").unwrap();
    let mut removed = Vec::new();
    for _ in 0..4 {
        let emit = "SELECT pg_walfile_name(pg_logical_emit_message(true, '', repeat('x', 100)))";
        removed.push(old.query_one(emit).unwrap());
        old.query("SELECT pg_switch_wal()").unwrap();
    }
    support::wait_received(&cluster, old, cluster.node("node2"));
    let mark = old.log_mark();
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    support::await_said(&cluster, old, mark, "cannot follow the primary");
    for name in &removed[..3] {
        fs::remove_file(old.data_directory().unwrap().join("pg_wal").join(name)).unwrap();
    }
    let (code, lines) = rejoin(old, &[]);
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"rewind".into()), "{lines:?}");
    wait_followed(&cluster, primary, &["node1"], within(20));
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// Moves a directory of a stopped instance and leaves a symbolic link, as for a separate disk.
fn move_out(from: &Path, to: &Path) {
    fs::rename(from, to).unwrap();
    symlink(to, from).unwrap();
}

/// Moves the configuration, the WAL and a tablespace of a stopped member out of its data directory, as packages and
/// administrators do.
fn lay_out(node: &Node) {
    let data = node.data_directory().unwrap();
    let place = |name: &str| node.dir().join(name);
    for entry in fs::read_dir(data.join("pg_tblspc")).unwrap() {
        move_out(&entry.unwrap().path(), &place("space"));
    }
    move_out(&data.join("pg_wal"), &place("wal"));
    fs::create_dir(place("etc")).unwrap();
    for file in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
        fs::rename(data.join(file), place("etc").join(file)).unwrap();
    }
    let file = place("etc/postgresql.conf");
    let text = fs::read_to_string(&file).unwrap()
        + &format!(
            "\ndata_directory = '{}'\nhba_file = '{1}/pg_hba.conf'\nident_file = '{1}/pg_ident.conf'\n",
            data.display(),
            place("etc").display()
        );
    fs::write(&file, text).unwrap();
    let options =
        format!("postgres \"-D\" \"{}\" \"-c\" \"config_file={}\"\n", data.display(), file.display());
    fs::write(data.join("postmaster.opts"), options).unwrap();
    for made in [place("etc"), data.join("pg_tblspc"), place("wal")] {
        let _same_owner =
            std::process::Command::new("chown").arg("-Rh").arg("--reference").arg(data).arg(made).status();
    }
}

/// Runs `pgfo rejoin`, and kills it with SIGKILL as soon as it prints one of the alternatives in `word`. Returns its exit code
/// and output.
pub(crate) fn killed_at(node: &Node, word: &str, more: &[&str]) -> (Option<i32>, String) {
    let config = node.config_file();
    let arguments = ["rejoin", "--json", "--config", &config.to_string_lossy()];
    let mut child = node.spawn_pgfo(&[&arguments, more].concat()).unwrap();
    let mut reported = String::new();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        reported += &(line.unwrap() + "\n");
        if reported.lines().last().is_some_and(|line| word.split('|').any(|word| line.contains(word))) {
            child.kill().unwrap();
            break;
        }
    }
    (child.wait().unwrap().code(), reported)
}

/// A rejoin that is killed while it moves the data leaves no data that could start as a primary. The status reports the interruption, and
/// the next run continues the rejoin. The WAL, a tablespace and the configuration are outside the data directory.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_killed_rejoin_keeps_the_layout_of_the_data() {
    let builder = support::quick_cluster().data(2).witness(1);
    let cluster = healthy(builder.setting("allow_in_place_tablespaces = on"));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    old.query("CREATE TABLESPACE space LOCATION ''").unwrap();
    old.query("CREATE TABLE spaced TABLESPACE space AS SELECT generate_series(1, 1000) AS id").unwrap();
    cluster.wait_streaming(old, 1, within(10)).unwrap();
    support::wait_received(&cluster, old, new);
    new.stop_postgres(StopMode::Fast).unwrap();
    for entry in fs::read_dir(new.data_directory().unwrap().join("pg_tblspc")).unwrap() {
        move_out(&entry.unwrap().path(), &new.dir().join("space"));
    }
    new.start_postgres().unwrap();
    cluster.wait_healthy(within(40)).unwrap();
    let primary =
        past_the_fork(&cluster, "UPDATE spaced SET id = -id; TRUNCATE spaced; CREATE TABLE lost AS SELECT 1");
    cluster
        .wait_until("the old one to be read-only", within(20), || match old.is_in_recovery() {
            Ok(true) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .unwrap();
    old.stop_postgres(StopMode::Immediate).unwrap();
    lay_out(old);
    let data = old.data_directory().unwrap();
    for step in ["\"rewind\"}", "progress", "put-back"] {
        let (code, reported) = killed_at(old, step, &[]);
        assert_eq!(code, None, "it did not get to {step}: {reported}");
        assert!(data.join("standby.signal").exists(), "{step}");
        let whole = data.join("PG_VERSION").exists();
        println!("killed at {step}; whole: {whole}");
        if !whole {
            let config = old.config_file();
            let (code, said) = support::pgfo(old, &["guard", "--config", &config.to_string_lossy()]);
            assert!(code != 0 && said.contains("run `pgfo rejoin`"), "{code}: {said}");
            let status = old.status().unwrap();
            assert!(
                status.raw["complaints"].to_string().contains("a rejoin was interrupted"),
                "{:#}",
                status.raw
            );
        }
    }
    let (code, lines) = rejoin(old, &[]);
    assert_eq!(code, 0, "{lines:?}");
    wait_followed(&cluster, primary, &["node1"], within(20));
    assert_eq!(old.query_one("SELECT count(*) FROM spaced WHERE id > 0").unwrap(), "1000");
    assert!(data.join("pg_wal").is_symlink() && !data.join("postgresql.conf").exists());
    cluster.wait_healthy(within(40)).unwrap();

    // A rebuild finds the disks of the WAL and of the tablespace, although the links are lost with the data.
    let is_recorded = || fs::metadata(old.dir().join("log/places.json")).map_err(|why| why.to_string());
    cluster.wait_until("the places to be recorded", within(20), is_recorded).unwrap();
    let oid = old.query_one("SELECT oid FROM pg_tablespace WHERE spcname = 'space'").unwrap();
    let config = old.config_file();
    assert_eq!(support::pgfo(old, &["postgres", "stop", "--config", &config.to_string_lossy()]).0, 0);
    for name in ["pg_wal", "pg_tblspc", "base", "global"] {
        fs::remove_dir_all(data.join(name)).unwrap();
    }
    let (code, lines) = rejoin(old, &["--rebuild"]);
    assert_eq!(code, 0, "{lines:?}");
    for (link, disk) in [("pg_wal".to_owned(), "wal"), (format!("pg_tblspc/{oid}"), "space")] {
        assert_eq!(fs::read_link(data.join(link)).unwrap().parent(), Some(old.dir().join(disk).as_path()));
    }
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// A rejoin that is interrupted by a power failure continues automatically, although the data directory contains only the
/// configuration when the daemon starts.
#[test]
fn a_rejoin_goes_on_by_itself_after_a_power_cut() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let (old, witness) = (cluster.node("node1"), cluster.node("witness1"));
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    let (code, reported) = killed_at(old, "progress", &[]);
    let data = old.data_directory().unwrap();
    assert!(
        code.is_none() && !data.join("PG_VERSION").exists() && data.join("postgresql.conf").exists(),
        "{reported}"
    );
    old.kill_node().unwrap();
    old.start_daemon().unwrap();
    let reported = cluster.wait_until("the witness to tell what is left to do", within(30), || {
        let complaints = witness.status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
        if complaints.contains("node1: the rejoin was aborted (rewinding)") {
            Ok(())
        } else {
            Err(complaints)
        }
    });
    reported.unwrap();
    let (code, lines) = rejoin(witness, &["node1", "--dry-run"]);
    assert!(code == 0 && said(&lines, "note").to_string().contains("would continue"), "{lines:?}");
    old.kill_daemon().unwrap();
    let config = fs::read_to_string(old.config_file()).unwrap();
    fs::write(
        old.config_file(),
        config + "\n[rejoin]\nmode = \"rewind\"\n[config]\nmay_differ = [\"rejoin.mode\"]\n",
    )
    .unwrap();
    old.start_daemon().unwrap();
    wait_followed(&cluster, primary, &["node1"], within(60));
    cluster.wait_healthy(within(40)).unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// The daemon has decided to start the former primary, but its postmaster appears only after `pgfo rejoin` was called. Like a
/// systemd unit, the start command runs `pgfo guard`.
#[test]
fn a_rejoin_waits_for_a_start_that_is_in_progress() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let old = cluster.node("node1");
    let (waiting, gate) = (old.dir().join("waiting"), old.dir().join("gate"));
    let start = format!(
        "[postgres]\nstart_command = 'touch {}; for i in $(seq 1200); do test -e {} && break; sleep 0.05; done; \
         {} guard --config {} && %b/pg_ctl start -D %d -w -s -l %d/start.log -o %o'\n",
        waiting.display(),
        gate.display(),
        fs::read_link(format!("/proc/{}/exe", old.daemon_pid().unwrap())).unwrap().display(),
        old.config_file().display()
    );
    let config = fs::read_to_string(old.config_file()).unwrap();
    fs::write(old.config_file(), config.replace("[postgres]\n", &start)).unwrap();
    old.stop_daemon().unwrap();
    old.start_daemon().unwrap();
    cluster.wait_healthy(within(40)).unwrap();
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    let is_waiting = || waiting.exists().then_some(()).ok_or_else(String::new);
    cluster.wait_until("the start command to run", within(30), is_waiting).unwrap();

    let config = old.config_file();
    let child = old.spawn_pgfo(&["rejoin", "--json", "--config", &config.to_string_lossy()]).unwrap();
    let blocked = format!("-> FLOCK ADVISORY WRITE {} ", child.id());
    let is_blocked = || {
        let locks =
            fs::read_to_string("/proc/locks").unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        locks.contains(&blocked).then_some(()).ok_or(locks)
    };
    cluster.wait_until("the rejoin to wait for the start", within(30), is_blocked).unwrap();
    fs::write(gate, "").unwrap();
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains(r#"{"step":"stop"}"#), "{text}");
    wait_followed(&cluster, primary, &["node1"], within(20));
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// Configures the cluster to archive its WAL and to retain none for standbys.
fn archiving(builder: Builder, archive: &Path) -> Builder {
    // PostgreSQL runs `restore_command` in the data directory, so it may name files there.
    let archive = archive.display();
    builder
        .setting("wal_keep_size = 0")
        .setting("archive_mode = on")
        .setting(format!("archive_command = 'cp %p {archive}/%f'"))
        .setting(format!("restore_command = 'test -f postgresql.auto.conf && cp {archive}/%f %p'"))
}

/// WAL that the new primary has recycled is restored from the archive.
#[test]
fn wal_that_the_new_primary_lacks_comes_from_the_archive() {
    let archive = tempfile::tempdir().unwrap();
    fs::set_permissions(archive.path(), std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
    let cluster = healthy(archiving(support::quick_cluster().data(2).witness(1), archive.path()));
    let old = cluster.node("node1");
    let primary = past_the_fork(&cluster, "CREATE TABLE lost AS SELECT 1");
    let fork = primary.query_one("SELECT pg_walfile_name(pg_current_wal_lsn())").unwrap();
    for _ in 0..4 {
        primary.query("CREATE TABLE IF NOT EXISTS more (id int)").unwrap();
        primary.query("INSERT INTO more VALUES (1)").unwrap();
        primary.query("SELECT pg_switch_wal()").unwrap();
    }
    let gone = cluster.wait_until("the fork's WAL to be recycled", within(30), || {
        primary.query("CHECKPOINT").map_err(|e| e.to_string())?;
        match primary.data_directory().unwrap().join("pg_wal").join(&fork).exists() {
            true => Err(fork.clone()),
            false => Ok(()),
        }
    });
    gone.unwrap();
    let (code, lines) = rejoin(old, &[]);
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"rewind".into()), "{lines:?}");
    wait_followed(&cluster, primary, &["node1"], within(20));
    assert_eq!(old.query_one("SELECT count(*) FROM more").unwrap(), "4");
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// R3: the event log of the standby records that it was promoted while the primary was running, with the same timeline ID as
/// the next primary. After a rejoin, the standby is electable again.
#[test]
fn a_standby_that_was_promoted_by_hand_may_be_elected_after_its_rejoin() {
    let cluster = healthy(support::quick_cluster().data(3));
    let (first, stray) = (cluster.node("node1"), cluster.node("node3"));
    let mark = stray.log_mark();
    // The fence may end the session.
    let _promoted = stray.query("SELECT pg_promote()");
    support::await_said(&cluster, stray, mark, "without a valid lease");
    first.kill_postmaster().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(primary.name(), "node2");
    for node in [stray, first] {
        await_notified_of(&cluster, node, primary);
        let (code, lines) = rejoin(node, &["--rebuild"]);
        assert_eq!(code, 0, "{lines:?}");
    }
    let electable = cluster.wait_until("node3 to be electable", within(10), || {
        let member = support::member_status(primary, "node3")?;
        if member["electable"] == true { Ok(()) } else { Err(member.to_string()) }
    });
    electable.unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// With archiving, a promotion renames the segment that has the last common checkpoint.
#[test]
fn a_member_whose_promotion_was_abandoned_is_rewound_with_archiving_on() {
    let builder = support::quick_cluster().data(3).setting("archive_mode = on");
    let cluster = healthy(builder.setting("archive_command = 'true'"));
    let (primary, stray) = (cluster.node("node1"), cluster.node("node3"));
    primary.query("CHECKPOINT").unwrap();
    support::wait_received(&cluster, primary, stray);
    stray.stop_daemon().unwrap();
    stray.query("SELECT pg_promote()").unwrap();
    stray.query("CHECKPOINT").unwrap();
    stray.start_daemon().unwrap();
    await_notified_of(&cluster, stray, primary);
    let is_read_only = || matches!(stray.is_in_recovery(), Ok(true));
    crate::histories::eventually(&cluster, "node3 to be fenced and started again", is_read_only);
    let (code, lines) = rejoin(stray, &[]);
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"rewind".into()), "{lines:?}");
    wait_followed(&cluster, primary, &["node3"], within(20));
    support::assert_same_contents(&cluster);
}

/// Kills node1, promotes it manually after the failover, and writes `rows` rows there. Returns the elected primary.
fn diverge_on_same_timeline(cluster: &Cluster, rows: u32) -> &Node {
    let old = cluster.node("node1");
    old.query("CREATE TABLE common AS SELECT 1 AS id").unwrap();
    support::wait_received(cluster, old, cluster.node("node2"));
    old.kill_node().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    // No daemon is running to prevent this.
    fs::write(old.data_directory().unwrap().join("standby.signal"), "").unwrap();
    old.start_postgres().unwrap();
    old.query("SELECT pg_promote()").unwrap();
    assert_eq!(old.timeline().unwrap(), primary.timeline().unwrap());
    old.query(&format!("CREATE TABLE twins AS SELECT generate_series(1, {rows}) AS id")).unwrap();
    primary
}

pub(crate) fn await_notified_of(cluster: &Cluster, node: &Node, primary: &Node) {
    let knows = cluster.wait_until("its daemon to know the primary", within(20), || {
        let status = node.status().map_err(|e| e.to_string())?;
        status
            .primary
            .filter(|name| name == primary.name())
            .map(drop)
            .ok_or_else(|| format!("{:#}", status.raw))
    });
    knows.unwrap();
}

/// R3: a diverged standby with the same timeline ID shows "streaming" if an operator points it at the primary, and the
/// primary's WAL overwrites its own.
#[test]
fn a_diverged_standby_with_the_same_timeline_id_that_streams_is_not_taken_for_rejoined() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let (old, primary) = (cluster.node("node1"), diverge_on_same_timeline(&cluster, 50_000));
    let upstream = format!("host=127.0.0.1 port={} user=pgfo", primary.postgres_port().unwrap());
    old.query(&format!("ALTER SYSTEM SET primary_conninfo = '{upstream}'")).unwrap();
    old.query("CHECKPOINT").unwrap();
    // A clean shutdown may start a new segment.
    old.kill_postmaster().unwrap();
    fs::write(old.data_directory().unwrap().join("standby.signal"), "").unwrap();
    primary.query("CREATE TABLE more AS SELECT generate_series(1, 1000) AS id").unwrap();
    old.start_postgres().unwrap();
    cluster.wait_streaming(primary, 1, within(20)).unwrap();
    old.start_daemon().unwrap();
    await_notified_of(&cluster, old, primary);
    let (code, lines) = rejoin(old, &[]);
    let why = said(&lines, "result")["why"].to_string();
    assert!(code == 5 && why.contains("the same timeline ID"), "{code}: {lines:?}");
    finish(&cluster);
}

/// A member that was promoted manually, and so chose the same timeline ID as the new primary, is not mistaken for a follower.
/// It gets a new base backup on request, and its old data remains readable.
#[test]
fn a_diverged_standby_with_the_new_primarys_timeline_id_is_rebuilt() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let (old, primary) = (cluster.node("node1"), diverge_on_same_timeline(&cluster, 7));
    let data = old.data_directory().unwrap();
    old.stop_postgres(StopMode::Fast).unwrap();
    old.start_daemon().unwrap();
    await_notified_of(&cluster, old, primary);
    let (code, lines) = rejoin(old, &["--dry-run"]);
    assert_eq!((code, &said(&lines, "plan")["method"]), (0, &"rewind".into()), "{lines:?}");
    let (code, lines) = rejoin(old, &["--rebuild"]);
    let result = said(&lines, "result");
    assert_eq!((code, &result["method"]), (0, &"base-backup".into()), "{lines:?}");
    wait_followed(&cluster, primary, &["node1"], within(20));
    assert_eq!(ask_kept(&cluster, result, "SELECT count(*) FROM twins"), "7");

    // A rebuild also works after the loss of a disk.
    old.stop_postgres(StopMode::Fast).unwrap();
    support::remove_entries(data);
    // The operator deletes the files that a killed rejoin left behind.
    let (code, reported) = killed_at(old, "put-back", &["--rebuild"]);
    assert_eq!(code, None, "{reported}");
    let room = std::path::PathBuf::from(format!("{}.pgfo", data.display()));
    assert!(room.join("new/base").exists() || data.join("base").exists());
    support::remove_entries(data);
    fs::remove_dir_all(&room).unwrap();
    let (code, lines) = rejoin(old, &["--rebuild"]);
    assert_eq!(code, 0, "{lines:?}");
    wait_followed(&cluster, primary, &["node1"], within(20));
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// The primary keeps far less WAL than it writes during the backup.
#[test]
fn a_slow_base_backup_survives_the_wal_that_is_written_meanwhile() {
    let builder = support::quick_cluster().data(2).witness(1).small_wal_segments();
    let cluster = healthy(builder.setting("wal_keep_size = 0"));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    primary.query(support::rejoin::ACCOUNTS).unwrap();
    let (code, lines) = rejoin(standby, &["--rebuild", "--max-rate", "16kB"]);
    assert_eq!((code, lines.len()), (2, 0));
    let await_row = |what: &str, sql: &str| {
        let row =
            || Some(primary.query_one(sql).unwrap()).filter(|it| !it.is_empty()).ok_or("no row".to_owned());
        cluster.wait_until(what, within(60), row).unwrap()
    };
    let (code, lines) = std::thread::scope(|scope| {
        let rebuild = scope.spawn(|| rejoin(standby, &["--rebuild", "--max-rate", "4MB"]));
        // The backup stands still while its WAL stream continues, so it cannot end before the slot has moved.
        let copying = "SELECT pid FROM pg_stat_progress_basebackup WHERE backup_streamed > 0";
        let sender = await_row("the backup to begin", copying).parse().unwrap();
        support::signal(sender, Signal::STOP);
        for _ in 0..3 {
            primary.query(&support::rejoin::assign(1, "busy")).unwrap();
            let switched = primary.query_one("SELECT pg_switch_wal()").unwrap();
            primary.query("CHECKPOINT").unwrap();
            let followed = format!(
                "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'pgfo_rejoin_node2' AND restart_lsn >= '{switched}'"
            );
            await_row("the slot to follow the backup", &followed);
        }
        support::signal(sender, Signal::CONT);
        rebuild.join().unwrap()
    });
    assert_eq!((code, &said(&lines, "result")["method"]), (0, &"base-backup".into()), "{lines:?}");
    assert!(said(&lines, "plan")["copy_s"].as_u64() >= Some(5), "the plan allows for the limit: {lines:?}");
    support::rejoin::assert_same_accounts(&cluster, primary, standby);
    finish(&cluster);
}
