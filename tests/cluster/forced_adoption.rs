//! `pgfo adopt --others-are-gone` and `--replace-history`, by the procedures of the runbook and the maintenance page.

use crate::support::{self, await_primary_above, within};
use pgfo_events::Decision;
use pgfo_lab::testbed::{Cluster, Node, StopMode};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Automatic rewinds are on, so that the tests show which data they leave alone.
const REWINDS: &str = "[rejoin]\nmode = \"rewind\"\n";
const CONFIGURATION: [&str; 4] = ["postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "pg_ident.conf"];

fn three() -> Cluster {
    let cluster = support::healthy(support::quick_cluster().data(3).toml(REWINDS));
    cluster.node("node1").query("CREATE TABLE notes (note text)").unwrap();
    note(&cluster, "first", &["node2", "node3"]);
    cluster
}

fn nodes(cluster: &Cluster) -> [&Node; 3] {
    ["node1", "node2", "node3"].map(|name| cluster.node(name))
}

/// Commits a row on node1, and waits until these standbys have received it.
fn note(cluster: &Cluster, text: &str, standbys: &[&str]) {
    let primary = cluster.node("node1");
    primary.query(&format!("INSERT INTO notes VALUES ('{text}')")).unwrap();
    standbys.iter().for_each(|name| support::wait_received(cluster, primary, cluster.node(name)));
}

fn await_notes(cluster: &Cluster, node: &Node, expected: &str) {
    let read = || match node.query_one("SELECT string_agg(note, ' ' ORDER BY note) FROM notes") {
        Ok(notes) if notes == expected => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until(&format!("{} to have {expected}", node.name()), within(20), read).unwrap();
}

fn run(node: &Node, arguments: &str) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    support::pgfo(node, &arguments.split(' ').chain(["--config", &config]).collect::<Vec<_>>())
}

fn done(node: &Node, arguments: &str) -> String {
    let (code, text) = run(node, arguments);
    assert_eq!(code, 0, "{arguments}: {text}\n{}", node.daemon_log_tail());
    text
}

fn refused(node: &Node, arguments: &str, says: &str) -> String {
    let (code, text) = run(node, arguments);
    assert!(code == 5 && text.contains(says), "{arguments}: {code}: {text}");
    text
}

/// Repeats a command until its output, without line breaks, contains `says`.
fn await_output(cluster: &Cluster, node: &Node, arguments: &str, says: &str) {
    let found = cluster.wait_until(&format!("`pgfo {arguments}` to say {says}"), within(20), || {
        let text = run(node, arguments).1.split_whitespace().collect::<Vec<_>>().join(" ");
        if text.contains(says) { Ok(()) } else { Err(text) }
    });
    found.unwrap();
}

fn await_success(cluster: &Cluster, node: &Node, arguments: &str) {
    let succeeded = cluster.wait_until(&format!("`pgfo {arguments}` to succeed"), within(30), || {
        match run(node, arguments) {
            (0, _) => Ok(()),
            (code, text) => Err(format!("{code}: {text}")),
        }
    });
    succeeded.unwrap();
}

/// Runs a program as the cluster's user, in the directory of `node`.
fn program(cluster: &Cluster, node: &Node, path: &Path, arguments: &[&str]) {
    let mut command = Command::new(path);
    let output =
        cluster.sandbox().user().apply(&mut command).args(arguments).current_dir(node.dir()).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{path:?} {arguments:?}: {output:?}");
}

fn copy(cluster: &Cluster, node: &Node, from: &Path, to: &Path) {
    program(cluster, node, Path::new("cp"), &["-a", from.to_str().unwrap(), to.to_str().unwrap()]);
}

/// Acknowledges the commits that the rejoins discarded, and waits until every member is healthy.
fn await_healthy(cluster: &Cluster) {
    for node in cluster.nodes() {
        done(node, "acknowledge");
        await_success(cluster, node, "status");
    }
}

/// Kills the primary's host, and returns its successor.
fn fail_over<'a>(cluster: &'a Cluster, primary: &Node) -> &'a Node {
    await_healthy(cluster);
    let before = primary.status().unwrap();
    primary.kill_node().unwrap();
    let after = await_primary_above(cluster, before.term.0, false, within(40));
    cluster.node(after.primary.as_deref().unwrap())
}

#[test]
fn a_standby_continues_alone_and_former_members_keep_their_data() {
    let cluster = three();
    let [one, two, three] = nodes(&cluster);
    refused(three, "adopt node3 --others-are-gone --yes --timeout 1s", "node1 runs a primary");
    refused(one, "adopt node1 --others-are-gone --yes --timeout 1s", "reaches a quorum");
    refused(one, "adopt node3 --others-are-gone --yes", "run the command on node3");
    let members: Value = serde_json::from_str(&done(three, "member list --json")).unwrap();

    three.stop_postgres(StopMode::Fast).unwrap();
    note(&cluster, "lost", &["node2"]);
    let written = one.query_one("SELECT pg_current_wal_lsn()::text").unwrap();
    let reported = |member: &Value| {
        let lsn = |text: &str| text.parse::<pgfo_events::Lsn>().unwrap();
        member["receive_lsn"].as_str().is_some_and(|seen| lsn(seen) >= lsn(&written))
    };
    support::wait_member(&cluster, (three, "node1"), "ahead", within(10), reported);
    [one, two].iter().for_each(|node| node.kill_node().unwrap());
    three.start_postgres().unwrap();

    let asked = refused(three, "adopt node3 --others-are-gone", "confirm with --yes");
    assert!(asked.contains("bytes of WAL behind") && asked.contains("removes node1 and node2"), "{asked}");
    assert!(done(three, "adopt node3 --dry-run").contains("bytes of WAL behind"));
    let dry: Value =
        serde_json::from_str(&done(three, "adopt node3 --others-are-gone --dry-run --json")).unwrap();
    assert!(dry["plan"]["missing_bytes"].as_u64() > Some(0), "{dry}");
    assert!(three.is_in_recovery().unwrap());
    done(three, "adopt node3 --others-are-gone --yes");
    three.query("INSERT INTO notes VALUES ('new')").unwrap();
    await_success(&cluster, three, "status");

    // Both return at once, and the former primary even starts without its guard.
    for node in [one, two] {
        node.start_postgres().unwrap();
        node.start_daemon().unwrap();
    }
    for node in [one, two] {
        await_output(&cluster, node, "status", "was removed from the cluster");
    }
    let fenced = || match cluster.writable_nodes().iter().map(|node| node.name()).collect::<Vec<_>>() {
        names if names == ["node3"] => Ok(()),
        names => Err(format!("{names:?}")),
    };
    cluster.wait_until("node3 to be the only primary", within(10), fenced).unwrap();
    await_success(&cluster, three, "status");

    let entry = &members["members"][1];
    let [address, conninfo] = ["address", "conninfo"].map(|key| entry[key].as_str().unwrap());
    let config = three.config_file().to_string_lossy().into_owned();
    let add = ["member", "add", "node2", "--address", address, "--conninfo", conninfo, "--config", &config];
    let mark = two.log_mark();
    assert_eq!(support::pgfo(three, &add).0, 0);
    await_output(&cluster, three, "status", "node2 has data from before the cluster's history was replaced");
    // An automatic rewind would have begun before node2 has stopped waiting and refuses to follow.
    let refuses = |line: &Value| line["kind"] == "follow refused";
    cluster.wait_log(two, mark, "that it does not follow", within(30), refuses).unwrap();
    await_notes(&cluster, two, "first lost");
    done(three, "rejoin node2 --rebuild");
    await_notes(&cluster, two, "first new");
    await_success(&cluster, three, "member set node2 votes=true");
    await_success(&cluster, three, "switchover --to node2");

    support::assert_same_contents(&cluster);
    support::finish(&cluster);
    let declared = |d: &Decision| matches!(d, Decision::OthersDeclaredGone { missing_bytes: Some(1..), .. });
    assert!(support::history::decisions(&cluster, "node3").iter().any(declared));
}

#[test]
fn a_fenced_primary_continues_alone() {
    let cluster = three();
    let [one, two, three] = nodes(&cluster);
    let postmaster = support::postmaster_pid(one);
    [two, three].iter().for_each(|node| node.kill_node().unwrap());
    support::await_end(&cluster, one, postmaster);
    done(one, "adopt node1 --others-are-gone --yes");
    one.query("INSERT INTO notes VALUES ('new')").unwrap();
    await_success(&cluster, one, "status");
    support::finish(&cluster);
}

#[test]
fn a_paused_primary_continues_alone_without_a_restart() {
    let cluster = three();
    let [one, two, three] = nodes(&cluster);
    done(one, "pause");
    let postmaster = support::postmaster_pid(one);
    [two, three].iter().for_each(|node| node.kill_node().unwrap());
    await_output(&cluster, one, "status", "--others-are-gone");
    done(one, "adopt node1 --others-are-gone --yes");
    await_success(&cluster, one, "status");
    assert!(support::is_run_by(one, postmaster));
    support::finish(&cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_major_upgrade_ends_with_a_failover() {
    let cluster = three();
    let [one, two, three] = nodes(&cluster);
    let (old, new) = (cluster.sandbox().postgres(), support::postgres(17));
    let [old_bin, new_bin] = [old.dir(), new.dir()].map(|dir| dir.to_str().unwrap());
    done(one, "pause --for 2h");
    for node in [one, two, three] {
        node.stop_postgres(StopMode::Fast).unwrap();
    }
    // Each member gets a new data directory with its own configuration. Only the primary's is upgraded.
    for node in [one, two, three] {
        node.stop_daemon().unwrap();
        let (data, before) = (node.data_directory().unwrap(), node.dir().join("data.old"));
        std::fs::rename(data, &before).unwrap();
        let [to, from] = [data, &before].map(|dir| dir.to_str().unwrap());
        let options = ["-D", to, "-U", "postgres", "--auth=trust", "-E", "UTF8", "--locale=C", "--no-sync"];
        program(&cluster, node, &new.program("initdb"), &options);
        if node.name() == "node1" {
            let options = ["-N", "-b", old_bin, "-B", new_bin, "-d", from, "-D", to, "-U", "postgres"];
            program(&cluster, node, &new.program("pg_upgrade"), &options);
        }
        CONFIGURATION.iter().for_each(|file| copy(&cluster, node, &before.join(file), data));
        let text = std::fs::read_to_string(node.config_file()).unwrap();
        std::fs::write(node.config_file(), text.replace(old_bin, new_bin)).unwrap();
        node.start_daemon().unwrap();
    }
    await_output(&cluster, one, "guard --dry-run", "may start as a primary");
    done(one, "postgres start");

    refused(one, "resume", "`pgfo adopt node1 --replace-history`");
    await_output(&cluster, two, "status", "the data of node1 was restored or upgraded");
    refused(two, "resume", "`pgfo adopt node1 --replace-history`");
    refused(one, "adopt node1", "--replace-history");
    refused(one, "adopt node1 --replace-history", "confirm with --yes");
    done(one, "adopt node1 --replace-history --yes");
    for name in ["node2", "node3"] {
        done(one, &format!("rejoin {name} --rebuild"));
    }
    note(&cluster, "upgraded", &["node2", "node3"]);
    let successor = fail_over(&cluster, one);
    assert!(successor.query_one("SHOW server_version").unwrap().starts_with("17"));
    await_notes(&cluster, successor, "first upgraded");
    support::assert_same_contents(&cluster);
    support::finish(&cluster);
}

/// Pauses the cluster, and restores node1 to the point between the rows `kept` and `mistake`. The standbys keep running.
fn restore_primary(cluster: &Cluster) {
    let one = cluster.node("node1");
    let (data, backup) = (one.data_directory().unwrap(), one.dir().join("backup"));
    let options = ["-D", backup.to_str().unwrap(), "-d", &one.conninfo().unwrap(), "-c", "fast", "--no-sync"];
    program(cluster, one, &cluster.sandbox().postgres().program("pg_basebackup"), &options);
    note(cluster, "kept", &[]);
    one.query("SELECT pg_create_restore_point('target')::text").unwrap();
    note(cluster, "mistake", &["node2", "node3"]);

    done(one, "pause");
    one.stop_postgres(StopMode::Fast).unwrap();
    let before = one.dir().join("data.old");
    std::fs::rename(data, &before).unwrap();
    std::fs::rename(&backup, data).unwrap();
    let settings = std::fs::read_to_string(data.join("postgresql.auto.conf")).unwrap();
    let recovery = format!(
        "{settings}restore_command = 'cp {}/pg_wal/%f %p'\nrecovery_target_name = 'target'\nrecovery_target_action = 'promote'\n",
        before.display()
    );
    std::fs::write(data.join("postgresql.auto.conf"), recovery).unwrap();
    cluster.sandbox().write(&data.join("recovery.signal"), "").unwrap();
    done(one, "postgres start");
    let promoted = || one.query("INSERT INTO notes VALUES ('restored')").map_err(|why| why.to_string());
    cluster.wait_until("the restore to end", within(30), promoted).unwrap();
    await_output(cluster, one, "status", "the data of node1 was restored or upgraded");
}

#[test]
fn a_point_in_time_restore_replaces_the_history() {
    let cluster = three();
    let [one, two, three] = nodes(&cluster);
    await_output(&cluster, one, "adopt node1 --replace-history --dry-run", "is the primary of term");
    restore_primary(&cluster);
    refused(one, "resume", "--replace-history");
    done(one, "adopt node1 --replace-history --yes");
    await_output(&cluster, one, "status", "node2 has data from before");

    // The standbys have more WAL, and neither takes over: the restored primary is started again and elected.
    let term = one.status().unwrap().term.0;
    one.kill_postmaster().unwrap();
    refused(two, "adopt node2", "--replace-history");
    assert_eq!(await_primary_above(&cluster, term, false, within(40)).primary.as_deref(), Some("node1"));
    await_output(&cluster, one, "adopt node1 --replace-history --dry-run", "is the primary of term");
    for standby in [two, three] {
        await_notes(&cluster, standby, "first kept mistake");
        done(standby, "rejoin --rebuild");
    }
    let successor = fail_over(&cluster, one);
    await_notes(&cluster, successor, "first kept restored");
    support::assert_same_contents(&cluster);

    let replace = format!("adopt {} --replace-history --yes", successor.name());
    await_output(&cluster, successor, &format!("{replace} --dry-run"), "the history was not replaced");
    refused(successor, &replace, "run `pgfo pause`");
    await_success(&cluster, successor, "pause");
    done(successor, &replace);
    support::finish(&cluster);
}

#[test]
fn restored_data_is_fenced_and_kept_when_the_pause_expires() {
    let cluster = three();
    let [one, two, three] = nodes(&cluster);
    restore_primary(&cluster);
    let term = one.status().unwrap().term.0;
    run(one, "pause --for 1s --timeout 1s");
    let status = await_primary_above(&cluster, term, false, within(40));
    await_notes(&cluster, cluster.node(status.primary.as_deref().unwrap()), "first kept mistake");
    await_notes(&cluster, one, "first kept restored");
    assert!(one.is_in_recovery().unwrap());

    // The operator still wants the restored data, which is on a member that is not the paused primary by now.
    refused(one, "adopt node1 --replace-history --yes --timeout 1s", "runs a primary");
    await_success(&cluster, one, "pause");
    [two, three].iter().for_each(|node| node.stop_postgres(StopMode::Fast).unwrap());
    await_success(&cluster, one, "adopt node1 --replace-history --yes");
    one.query("INSERT INTO notes VALUES ('second')").unwrap();
    for standby in [two, three] {
        // The daemon removes the new primary's divergence mark only at its next check. A base backup must not pass it on.
        std::fs::write(one.data_directory().unwrap().join("pg_logical/pgfo.diverged"), "").unwrap();
        done(standby, "rejoin --rebuild");
        await_notes(&cluster, standby, "first kept restored second");
    }
    await_healthy(&cluster);
    support::assert_same_contents(&cluster);
    support::finish(&cluster);
}

#[test]
fn members_whose_logs_are_lost_are_registered_again() {
    let cluster = three();
    let [one, two, three] = nodes(&cluster);
    [one, two].iter().for_each(|node| node.kill_node().unwrap());
    for node in [one, two] {
        std::fs::remove_dir_all(node.event_log().parent().unwrap()).unwrap();
        node.start_daemon().unwrap();
    }
    await_success(&cluster, three, "adopt node3 --replace-history --yes");
    for standby in [two, one] {
        await_success(&cluster, standby, "rejoin --rebuild");
    }
    await_notes(&cluster, fail_over(&cluster, three), "first");
    support::assert_same_contents(&cluster);
}
