//! Failovers with user-defined commands. pgfo verifies the result of each command against the state of PostgreSQL. If a
//! promotion fails, hangs or is killed, the next member is promoted. A promotion that succeeds too late never creates a second
//! primary.

use crate::support;

use pgfo_lab::testbed::{Client, ClientOptions, Cluster, Node};
use support::{await_primary_above, await_said, finish, is_run_by, postmaster_pid, wait_received, within};

/// The commands are scripts in the node's directory, so that each member has its own.
const PROMOTE: &str = "[failover]\nmode = \"automatic\"\npromote_timeout = \"6s\"\n\
    promote_command = 'sh \"$PGDATA/../promote\" %n %a %d'\n";
const FOLLOW: &str = "[failover]\nmode = \"automatic\"\n\
    follow_command = 'sh \"$PGDATA/../follow\" %n %a %c'\n\
    validation_command = 'sh \"$PGDATA/../validate\" %a %v %u %t'\nvalidation_timeout = \"5s\"\n";

fn script(node: &Node, name: &str, text: &str) {
    std::fs::write(node.dir().join(name), text).unwrap();
}

fn pg_ctl_promote(cluster: &Cluster) -> String {
    format!("{}/pg_ctl promote --wait --pgdata \"$PGDATA\"", cluster.sandbox().postgres().dir().display())
}

#[test]
fn the_next_member_is_promoted_when_a_promotion_fails() {
    let builder = support::quick_cluster().data(5).setting("recovery_end_command = 'sleep 1'");
    let settings = format!("{PROMOTE}validation_command = 'cd \"$PGDATA/..\" && sh validate'\n");
    let cluster = builder.toml(&settings).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    assert_eq!(before.primary.as_deref(), Some("node1"));
    // On a slow machine, the members run in any order, and a fenced one may be back before all have been tried. The vetoes allow
    // each failing command one attempt, and put node5 last.
    script(cluster.node("node1"), "validate", "false\n");
    for name in ["node2", "node3", "node4"] {
        script(cluster.node(name), "validate", "test ! -e tried\n");
    }
    script(cluster.node("node5"), "validate", "ls ../node2/tried ../node3/tried ../node4/tried\n");
    let fails = |name, how: &str| {
        script(cluster.node(name), "promote", &format!("touch \"$PGDATA/../tried\"\n{how}\n"))
    };
    // The first command reports a failure although PostgreSQL has started a new timeline.
    let begins = "until [ -e \"$PGDATA/pg_wal/00000002.history\" ]; do sleep 0.02; done; exit 1";
    fails("node2", &format!("{}\n{begins}", pg_ctl_promote(&cluster).replace("--wait", "--no-wait")));
    fails("node3", "sleep 600");
    fails("node4", "kill -KILL $$");
    let works = format!("echo \"$@\" > \"$PGDATA/../promote.arguments\"\n{}\n", pg_ctl_promote(&cluster));
    script(cluster.node("node5"), "promote", &works);
    let client = Client::start(&cluster, ClientOptions::default()).unwrap();
    client.wait_acks(50, within(20)).unwrap();
    let mark = cluster.node("node2").log_mark();

    // Stop writes first, because a commit in progress during the kill would reach only some standbys.
    let primary = cluster.node("node1");
    primary.query("ALTER SYSTEM SET default_transaction_read_only = on").unwrap();
    primary.query("SELECT pg_reload_conf()").unwrap();
    let refuses = || match primary.query_one("SHOW default_transaction_read_only") {
        Ok(on) if on == "on" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("the primary to refuse writes", within(10), refuses).unwrap();
    for standby in ["node2", "node3", "node4", "node5"] {
        wait_received(&cluster, primary, cluster.node(standby));
    }
    let postmasters = ["node2", "node3", "node4"].map(|name| (name, postmaster_pid(cluster.node(name))));
    primary.kill_postmaster().unwrap();
    let after = await_primary_above(&cluster, before.term.0 + 3, false, within(90));
    assert_eq!(after.primary.as_deref(), Some("node5"));
    client.wait_acks(50, within(20)).unwrap();
    for (name, postmaster) in postmasters {
        let node = cluster.node(name);
        assert!(!matches!(node.is_in_recovery(), Ok(false)), "{name} is writable");
        // A promotion with an unknown outcome is fenced, so that it cannot complete later.
        assert!(!is_run_by(node, postmaster), "{name} was not fenced");
        assert!(node.data_directory().unwrap().join("standby.signal").exists(), "{name} is not sealed");
    }
    await_said(&cluster, cluster.node("node2"), mark, "promote_command exited with 1");
    // After the fence, only unchanged data proves that the promotion has failed.
    let failed = |name| {
        let log = std::fs::read_to_string(cluster.node(name).daemon_log()).unwrap();
        log.contains("\"promotion failed\"")
    };
    assert_eq!((failed("node2"), failed("node4")), (false, true));
    let node5 = cluster.node("node5");
    // After the restart, node2 has no WAL past the fork point, but it is on a timeline of its own.
    cluster.node("node2").start_postgres().unwrap();
    let refused = cluster.wait_until("node2 to be told as diverged", within(20), || {
        let said = node5.status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
        if said.contains("node2 cannot follow node5: ") { Ok(()) } else { Err(said) }
    });
    refused.unwrap();
    let given = std::fs::read_to_string(node5.dir().join("promote.arguments")).unwrap();
    assert_eq!(given.trim(), format!("5 node5 {}", node5.data_directory().unwrap().display()));
    assert!(client.split_brain(node5).unwrap().is_empty());
    drop(client);
    finish(cluster);
}

/// A promoted instance is not stopped if its daemon dies before it can report the promotion. The validation command does not
/// run again.
#[test]
fn a_promotion_outlives_the_daemon_that_ordered_it() {
    outlives("test -e \"$PGDATA/standby.signal\"", false);
}

/// The instance is not stopped if it becomes writable while the validation command runs.
#[test]
fn a_promotion_outlives_a_veto_that_comes_too_late() {
    outlives("sleep 3; test -e \"$PGDATA/standby.signal\"", true);
}

/// The instance is not stopped if it was still in recovery when the validation command ran.
#[test]
fn a_promotion_outlives_a_veto_while_recovery_ends() {
    outlives("test -e \"$PGDATA/standby.signal\"", true);
}

/// Kills the daemon during a promotion. With `early`, it restarts before recovery ends, otherwise after the first write.
fn outlives(validate: &str, early: bool) {
    // The lease has to outlast the daemon's absence, because the guard stops PostgreSQL otherwise.
    let toml = format!(
        "[lease]\nduration = '20s'\n[failover]\nmode = 'automatic'\nvalidation_command = '{validate}'\n"
    );
    let builder = support::cluster_with_daemons().data(2).witness(1).toml(&toml);
    let cluster = support::healthy(builder.setting("recovery_end_command = 'sleep 2'"));
    let new = cluster.node("node2");
    let mark = new.log_mark();
    cluster.node("node1").kill_postmaster().unwrap();
    let seen = |what: &str, done: &dyn Fn() -> bool| {
        cluster.wait_until(what, within(20), || done().then_some(()).ok_or("not yet".to_owned())).unwrap();
    };
    let history = new.data_directory().unwrap().join("pg_wal/00000002.history");
    let order = cluster.wait_log(new, mark, "the order", within(20), |it| it["kind"] == "promotion ordered");
    let term = order.unwrap()["term"].as_u64().unwrap();
    seen("the new timeline", &|| history.exists());
    new.kill_daemon().unwrap();
    let postmaster = support::postmaster_pid(new);
    if early {
        new.start_daemon().unwrap();
    }
    seen("the end of recovery", &|| matches!(new.is_in_recovery(), Ok(false)));
    new.query("CREATE TABLE acknowledged AS SELECT 1").unwrap();
    if !early {
        new.start_daemon().unwrap();
    }

    let after = await_primary_above(&cluster, term - 1, false, within(20));
    assert_eq!((after.primary.as_deref(), after.term.0), (Some("node2"), term));
    assert_eq!(support::postmaster_pid(new), postmaster);
    assert_eq!(new.query_one("SELECT count(*) FROM acknowledged").unwrap(), "1");
    finish(cluster);
}

/// A validation command that hangs counts as a veto. PostgreSQL keeps running, and the only standby is promoted once the
/// command is fixed.
#[test]
fn a_promotion_that_a_command_held_up_may_be_tried_again() {
    let validate = "[failover]\nmode = \"automatic\"\npromote_timeout = \"3s\"\n\
        validation_command = 'sh \"$PGDATA/../validate\"'\n";
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1).toml(validate));
    let (before, standby) = (cluster.wait_healthy(within(20)).unwrap(), cluster.node("node2"));
    script(standby, "validate", "sleep 600\n");
    let mark = standby.log_mark();
    cluster.node("node1").kill_postmaster().unwrap();
    let postmaster = support::postmaster_pid(standby);
    await_said(&cluster, standby, mark, "validation_command timed out and was killed");
    script(standby, "validate", "exit 0\n");
    let after = await_primary_above(&cluster, before.term.0 + 1, false, within(30));
    assert_eq!(after.primary.as_deref(), Some("node2"));
    assert_eq!(support::postmaster_pid(standby), postmaster);
    finish(cluster);
}

/// A promotion that never reached PostgreSQL does not change its data. The only standby can therefore still be promoted after
/// it was fenced while a command delayed its promotion.
#[test]
fn a_fence_before_the_promotion_leaves_the_data_where_it_is() {
    let validate = "[failover]\nmode = \"automatic\"\nvalidation_command = 'sh \"$PGDATA/../validate\"'\n";
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1).toml(validate));
    let (before, standby) = (cluster.wait_healthy(within(20)).unwrap(), cluster.node("node2"));
    script(standby, "validate", "sleep 600\n");
    let mark = standby.log_mark();
    cluster.node("node1").kill_postmaster().unwrap();
    await_said(&cluster, standby, mark, "promotion ordered");
    // Without the other daemons, the lease is not renewed.
    for other in cluster.nodes().iter().filter(|node| node.name() != "node2") {
        other.kill_daemon().unwrap();
    }
    await_said(&cluster, standby, mark, "PostgreSQL was stopped before it left recovery");
    script(standby, "validate", "exit 0\n");
    cluster.start_daemons().unwrap();
    standby.start_postgres().unwrap();
    let after = await_primary_above(&cluster, before.term.0 + 1, false, within(30));
    assert_eq!(after.primary.as_deref(), Some("node2"));
    finish(cluster);
}

/// A query on the standby that blocks replay does not delay the promotion, with or without `promote_command`, and regardless of
/// `max_standby_streaming_delay`.
#[test]
fn a_report_on_the_standby_does_not_hold_up_its_promotion() {
    let builder = support::quick_cluster().data(2).witness(1).setting("max_standby_streaming_delay = -1");
    let cluster = support::healthy(builder.toml(PROMOTE));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    script(standby, "promote", &pg_ctl_promote(&cluster));
    primary.query("CREATE TABLE t AS SELECT 1").unwrap();
    let wait_for = |what: &str, sql: &str| {
        let seen = cluster.wait_until(what, within(20), || match standby.query_one(sql) {
            Ok(found) if found == "1" => Ok(()),
            other => Err(format!("{other:?}")),
        });
        seen.unwrap();
    };
    wait_for("the table to arrive", "SELECT count(*) FROM pg_class WHERE relname = 't'");
    let mut report = standby.session().unwrap();
    let a_moment = std::time::Duration::from_secs(5);
    report.query("BEGIN", a_moment).unwrap();
    report.query("SELECT * FROM t", a_moment).unwrap();
    primary.query("TRUNCATE t").unwrap();
    let waits =
        "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event_type = 'Lock'";
    wait_for("replay to wait for the report", waits);

    let mark = standby.log_mark();
    primary.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    assert_eq!(new.query_one("SELECT count(*) FROM t").unwrap(), "0");
    await_said(&cluster, standby, mark, "terminated the sessions that were blocking it");
    drop(report);
    finish(cluster);
}

#[test]
fn a_promotion_after_its_deadline_makes_no_second_primary() {
    let cluster = support::quick_cluster().data(3).toml(PROMOTE).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let promote = pg_ctl_promote(&cluster);
    let (late, next) = (cluster.node("node2"), cluster.node("node3"));
    // The command reports a failure, but leaves a detached process that promotes PostgreSQL one second after the deadline.
    let promote_late = pg_ctl_promote(&cluster).replace("--wait", "--no-wait");
    // A starting postmaster deletes the signal file of a promotion.
    let has_started = r#"grep -q -e ^ready -e ^standby "$PGDATA/postmaster.pid""#;
    let slow = format!(
        "setsid sh -c 'sleep 7; until {has_started} && {promote_late}; do sleep 0.1; done' >/dev/null 2>&1 &\nexit 1\n"
    );
    script(late, "promote", &slow);
    script(next, "promote", &promote);
    let mark = late.log_mark();
    cluster.node("node1").kill_postmaster().unwrap();
    let after = await_primary_above(&cluster, before.term.0 + 1, false, within(60));
    assert_eq!(after.primary.as_deref(), Some("node3"));

    // node2 was fenced and restarted read-only. It has no lease when the detached process promotes it, so it is fenced again.
    await_said(&cluster, late, mark, "without a valid lease");
    let sealed = || match late.is_in_recovery() {
        Ok(true) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("it to be a standby again", within(30), sealed).unwrap();
    let writable: Vec<&str> = cluster.writable_nodes().iter().map(|n| n.name()).collect();
    assert_eq!(writable, ["node3"]);
    finish(cluster);
}

#[test]
fn a_vetoed_member_follows_the_next_one_by_command() {
    let cluster =
        support::quick_cluster().data(3).setting("restore_command = 'false'").toml(FOLLOW).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let bin = cluster.sandbox().postgres().dir().display().to_string();
    for node in cluster.data_nodes() {
        // The first candidate depends on the machine's load. The script vetoes that candidate on every attempt.
        script(
            node,
            "validate",
            "echo \"$@\" > \"$PGDATA/../validate.arguments\"\n\
             (set -C; echo \"$PGFO_MEMBER\" > \"$PGDATA/../../vetoed\") 2> /dev/null\n\
             test \"$(cat \"$PGDATA/../../vetoed\")\" != \"$PGFO_MEMBER\"\n",
        );
        let follow = format!(
            "echo \"$@\" >> \"$PGDATA/../follow.arguments\"\n\
             {bin}/psql -X -q -h \"$PGDATA/../run\" -p {} -U postgres -d postgres \
             -c \"ALTER SYSTEM SET primary_conninfo = '$3 application_name=$PGFO_MEMBER'\" \
             -c 'SELECT pg_reload_conf()'\n",
            node.postgres_port().unwrap()
        );
        script(node, "follow", &follow);
    }
    let marks: Vec<_> = cluster.nodes().iter().map(Node::log_mark).collect();
    cluster.node("node1").kill_postmaster().unwrap();
    let after = await_primary_above(&cluster, before.term.0, false, within(60));
    let named = std::fs::read_to_string(cluster.node("node1").dir().join("../vetoed")).unwrap();
    let (vetoed, promoted, number) = match named.trim() {
        "node2" => (cluster.node("node2"), cluster.node("node3"), 3),
        other => (cluster.node(other), cluster.node("node2"), 2),
    };
    assert_eq!(after.primary.as_deref(), Some(promoted.name()));
    let mark = marks[4 - number];
    await_said(&cluster, vetoed, mark, "validation_command exited with 1");
    assert!(vetoed.is_postgres_running(), "a veto stops nothing");
    // The former primary stays down, so only the vetoed member follows.
    support::await_follower(&cluster, vetoed, mark, after.term.0);
    cluster.wait_streaming(promoted, 1, within(30)).unwrap();
    let asked = std::fs::read_to_string(promoted.dir().join("validate.arguments")).unwrap();
    assert_eq!(
        asked.trim(),
        format!("{} 3 2 3", promoted.name()),
        "its name, who can be heard, the standbys, all members"
    );
    let given = std::fs::read_to_string(vetoed.dir().join("follow.arguments")).unwrap();
    assert!(given.starts_with(&format!("{number} {} ", promoted.name())), "{given}");
    let port = promoted.postgres_port().unwrap();
    assert!(given.contains(&format!("port={port}")), "{given}");
    // The settings that the freeze changed are restored.
    for node in [vetoed, promoted] {
        cluster
            .wait_until("the settings to be put back", within(20), || {
                let restore = node.query_one("SHOW restore_command").map_err(|e| e.to_string())?;
                let retry = node.query_one("SHOW wal_retrieve_retry_interval").map_err(|e| e.to_string())?;
                if (restore.as_str(), retry.as_str()) == ("false", "5s") {
                    Ok(())
                } else {
                    Err(format!("{restore} {retry}"))
                }
            })
            .unwrap();
        assert!(!node.dir().join("log/upstream.saved").exists());
    }
    finish(cluster);
}
