//! `pgfo check`, run by a monitoring user: planned work is OK throughout, and faults are not.

use crate::support::{self, http, within};
use pgfo_lab::testbed::{Cluster, Node, StopMode};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// A user without privileges.
const MONITOR: u32 = 65_534;

fn socket(node: &Node) -> PathBuf {
    node.dir().join("run-check/check.sock")
}

/// Runs the check, as another user if the tests run as root.
fn check(node: &Node) -> (i32, String) {
    let mut command = Command::new(node.dir().with_file_name("check_pgfo"));
    if rustix::process::geteuid().is_root() {
        command.uid(MONITOR).gid(MONITOR);
    }
    let output = command.args(["check", "-t", "60", "--socket"]).arg(socket(node)).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn await_check(cluster: &Cluster, node: &Node, code: i32, words: &str) {
    let found = cluster.wait_until(words, within(30), || match check(node) {
        (exit, text) if exit == code && text.contains(words) => Ok(()),
        (exit, text) => Err(format!("{exit}: {text}")),
    });
    found.unwrap();
}

fn run(node: &Node, arguments: &[&str]) {
    let config = node.config_file().to_string_lossy().into_owned();
    let (code, text) = support::pgfo(node, &[arguments, &["--config", &config]].concat());
    assert_eq!(code, 0, "{text}");
}

/// Asserts that every check on `watchers` is OK until the work has ended, and that one of them names it.
fn stays_ok(cluster: &Cluster, watchers: &[&Node], words: &str, work: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let (working, mut was_named) = (scope.spawn(work), false);
        let ended = cluster.wait_until("the planned work to end", within(30), || {
            let mut is_over = working.is_finished();
            for (code, text) in watchers.iter().map(|node| check(node)) {
                assert_eq!(code, 0, "{words}: {text}");
                was_named |= text.contains(words);
                is_over &= text.contains("planned_work=0");
            }
            std::thread::sleep(Duration::from_millis(100));
            if is_over { Ok(()) } else { Err("it continues".to_owned()) }
        });
        ended.unwrap();
        assert!(was_named, "no check said: {words}");
    });
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn planned_work_pages_no_operator_but_faults_do() {
    // Every check must be OK, so the probes keep their default timeout. A busy machine can exceed a shorter one.
    let cluster = &support::healthy(support::cluster_with_daemons().data(3).http());
    let [one, two, three] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    // The monitoring user may not enter the build directory. It may pass through the test's directories, as through /run.
    std::fs::copy(env!("CARGO_BIN_EXE_pgfo"), one.dir().with_file_name("check_pgfo")).unwrap();
    let all = [one, two, three];
    for node in all {
        for directory in node.dir().ancestors().take(2) {
            std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o711)).unwrap();
        }
        await_check(cluster, node, 0, "a failover would promote node2");
    }
    let idle: Vec<UnixStream> = (0..100).map(|_| UnixStream::connect(socket(one)).unwrap()).collect();
    assert!(one.status().is_ok() && check(one).0 == 0);
    drop(idle);

    stays_ok(cluster, &all, "PostgreSQL is restarting on node3", || run(one, &["restart", "node3"]));
    stays_ok(cluster, &all, "a switchover is in progress", || run(three, &["switchover"]));
    assert!(check(one).1.contains("primary node2"), "the predicted successor took over");
    stays_ok(cluster, &[one, three], "the daemon of node2 is restarting", || {
        two.stop_daemon().unwrap();
        let metrics = http::wait_status(cluster, two, "/metrics", 200).body;
        assert!(metrics.contains("pgfo_primary{scope=\"demo\",name=\"node2\"} 1\n"), "{metrics}");
        assert!(metrics.contains("pgfo_daemon_up{scope=\"demo\",name=\"node2\"} 0\n"), "{metrics}");
        two.start_daemon().unwrap();
        assert_eq!(check(two).0, 0, "{}", check(two).1);
    });

    run(one, &["pause", "--reason", "kernel | upgrade"]);
    await_check(cluster, one, 0, "(kernel / upgrade); no automatic failover is possible");
    two.stop_postgres(StopMode::Fast).unwrap();
    await_check(cluster, one, 0, "PostgreSQL was stopped on node2");
    two.start_postgres().unwrap();
    cluster.wait_streaming(two, 2, within(20)).unwrap();
    await_check(cluster, one, 0, "planned_work=1");
    two.kill_postmaster().unwrap();
    await_check(cluster, one, 2, "node2, is down");
    run(one, &["resume"]);

    // Only the checks of a refresh find this obstacle, and nothing here runs `pgfo status`.
    let primary = cluster.wait_primary(Some("node2"), within(30)).unwrap();
    let standby = if primary.name() == "node1" { three } else { one };
    support::wait_followed(cluster, primary, &[standby.name()], within(30));
    support::restart_with_target(cluster, primary, standby);
    await_check(cluster, primary, 1, &format!("{} cannot be promoted", standby.name()));
    standby.kill_node().unwrap();
    await_check(cluster, primary, 2, "1 of 3 voters could vote, and 2 are needed");
    support::finish(cluster);
}

#[test]
fn the_alert_rules_pass_their_tests() {
    for arguments in [["test", "rules", "alerts_test.yml"], ["check", "config", "prometheus.yml"]] {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/prometheus");
        let output = Command::new("promtool")
            .args(arguments)
            .current_dir(directory)
            .output()
            .expect("run `make setup`");
        assert!(
            output.status.success(),
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
}
